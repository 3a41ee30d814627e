//! Parses a DNS query from a container and decides how to handle it, without I/O. Queries are untrusted.

use super::names::{Lookup, Names};
use gantry_model::id::SandboxId;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use std::net::{IpAddr, Ipv6Addr};

/// Record TTL in seconds, kept short because container and service addresses change.
const TTL: u32 = 1;

/// The transport that a query arrived on, which limits the size of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryTransport {
    /// 512 bytes, or up to 4096 with EDNS (RFC 6891).
    Udp,
    /// 65,535 bytes.
    Tcp,
}

/// How to handle a query.
#[derive(Debug)]
pub enum Action {
    /// Send this response.
    Respond(Vec<u8>),
    /// Forward the query to the upstream servers.
    Forward {
        /// The response to send if no server responds.
        fallback: Vec<u8>,
    },
}

/// Decides how to handle a message from `sandbox`. Returns `None` if the message should be ignored.
pub fn resolve(
    names: &mut Names,
    sandbox: &SandboxId,
    bytes: &[u8],
    transport: QueryTransport,
) -> Option<Action> {
    let Ok(question) = Message::from_vec(bytes) else {
        let id = u16::from_be_bytes(*bytes.first_chunk()?);
        return Message::error_msg(id, OpCode::Query, ResponseCode::FormErr)
            .to_vec()
            .ok()
            .map(Action::Respond);
    };
    if question.metadata.message_type != MessageType::Query {
        return None;
    }
    let response = |code, records| encode(&reply(&question, code, records), transport);
    let [query] = question.queries.as_slice() else {
        return response(ResponseCode::FormErr, vec![]).map(Action::Respond);
    };
    if question.metadata.op_code != OpCode::Query {
        return response(ResponseCode::NotImp, vec![]).map(Action::Respond);
    }
    Some(match local_records(names, sandbox, query) {
        Some(records) => Action::Respond(response(ResponseCode::NoError, records)?),
        None => Action::Forward { fallback: response(ResponseCode::ServFail, vec![])? },
    })
}

/// Answers a query from local records, or returns `None` if the name is unknown.
fn local_records(names: &mut Names, sandbox: &SandboxId, query: &Query) -> Option<Vec<Record>> {
    if query.query_class() != DNSClass::IN {
        return None;
    }
    let name = query.name();
    if query.query_type() == RecordType::PTR {
        let address = arpa_address(name)?;
        let target = names.reverse(sandbox, address)?;
        let target = Name::from_ascii(format!("{target}.")).ok()?;
        return Some(vec![Record::from_rdata(name.clone(), TTL, RData::PTR(PTR(target)))]);
    }
    match names.lookup(sandbox, &name.to_ascii()) {
        Lookup::Unknown => None,
        // A known name with no records of this type gets an empty response, so that, for example, an AAAA
        // query for `web` is not forwarded upstream.
        Lookup::Addresses(addresses) => {
            let asked = query.query_type();
            let data = addresses.into_iter().filter_map(|address| match address {
                IpAddr::V4(ip) if matches!(asked, RecordType::A | RecordType::ANY) => Some(RData::A(A(ip))),
                IpAddr::V6(ip) if matches!(asked, RecordType::AAAA | RecordType::ANY) => {
                    Some(RData::AAAA(AAAA(ip)))
                }
                _ => None,
            });
            Some(data.map(|data| Record::from_rdata(name.clone(), TTL, data)).collect())
        }
    }
}

/// Parses a reverse lookup name under `in-addr.arpa` (RFC 1035, section 3.5) or `ip6.arpa` (RFC 3596, section
/// 2.5).
fn arpa_address(name: &Name) -> Option<IpAddr> {
    let text = name.to_ascii().to_ascii_lowercase();
    let text = text.trim_end_matches('.');
    if let Some(digits) = text.strip_suffix(".ip6.arpa") {
        let mut digits = digits.split('.').rev().map(|digit| match digit.len() {
            1 => u128::from_str_radix(digit, 16).ok(),
            _ => None,
        });
        let bits = (0..32).try_fold(0, |bits, _| Some(bits << 4 | digits.next()??))?;
        return digits.next().is_none().then(|| Ipv6Addr::from_bits(bits).into());
    }
    let mut parts = text.strip_suffix(".in-addr.arpa")?.split('.').rev();
    let mut octets = [0; 4];
    for octet in &mut octets {
        *octet = parts.next()?.parse().ok()?;
    }
    parts.next().is_none().then(|| IpAddr::from(octets))
}

fn reply(question: &Message, code: ResponseCode, answers: Vec<Record>) -> Message {
    let mut reply = Message::response(question.metadata.id, question.metadata.op_code);
    reply.metadata.response_code = code;
    reply.metadata.recursion_desired = question.metadata.recursion_desired;
    reply.metadata.recursion_available = true;
    // Several questions are an error (RFC 9619), and repeating them could exceed the size limit for UDP.
    if let [query] = question.queries.as_slice() {
        reply.queries.push(query.clone());
    }
    reply.answers = answers;
    if let Some(asked) = &question.edns {
        let mut edns = Edns::new();
        edns.set_max_payload(asked.max_payload().max(512));
        edns.set_version(0);
        reply.edns = Some(edns);
    }
    reply
}

/// Encodes a response. If it is too large for the transport, excess records are dropped and the TC bit is
/// set.
fn encode(message: &Message, transport: QueryTransport) -> Option<Vec<u8>> {
    let limit = match (transport, &message.edns) {
        (QueryTransport::Tcp, _) => usize::from(u16::MAX),
        (QueryTransport::Udp, Some(edns)) => usize::from(edns.max_payload()).clamp(512, 4096),
        (QueryTransport::Udp, None) => 512,
    };
    let bytes = message.to_vec().ok()?;
    if bytes.len() <= limit {
        return Some(bytes);
    }
    let mut short = message.clone();
    short.metadata.truncation = true;
    // With a compressed name an A record takes 16 bytes and an AAAA record 28.
    let each = if message.answers.iter().any(|r| r.record_type() == RecordType::AAAA) { 28 } else { 16 };
    let rest = bytes.len().saturating_sub(message.answers.len() * each);
    short.answers.truncate(limit.saturating_sub(rest) / each);
    short.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn question(name: &str, kind: RecordType) -> Message {
        let mut message = Message::query();
        message.add_query(Query::query(Name::from_ascii(name).expect("name"), kind));
        message
    }

    #[test]
    fn reverse_names_are_read() {
        let read = |text: &str| arpa_address(&Name::from_ascii(text).expect("name")).map(|ip| ip.to_string());
        assert_eq!(read("5.1.0.10.in-addr.arpa."), Some("10.0.1.5".into()));
        let zeros = "0.".repeat(26);
        assert_eq!(read(&format!("b.2.{zeros}0.0.D.f.ip6.arpa.")), Some("fd00::2b".into()));
        for bad in [
            "1.0.10.in-addr.arpa.",
            "1.2.3.4.5.in-addr.arpa.",
            "x.1.0.10.in-addr.arpa.",
            "a.example.",
            &format!("1.b.2.{zeros}0.0.d.f.ip6.arpa."),
            &format!("2.{zeros}0.0.d.f.ip6.arpa."),
            &format!("bb.2.{zeros}0.0.d.f.ip6.arpa."),
        ] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_long_answer_over_udp_is_cut_and_marked() {
        let datas: [fn(u8) -> RData; 2] = [
            |n| RData::A(A(Ipv4Addr::new(10, 0, 0, n))),
            |n| RData::AAAA(AAAA(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, n.into()))),
        ];
        for (data, least) in datas.into_iter().zip([20, 15]) {
            let question = question("tasks.web.", RecordType::ANY);
            let name = question.queries[0].name().clone();
            let records = (0..100).map(|n| Record::from_rdata(name.clone(), TTL, data(n))).collect();
            let reply = reply(&question, ResponseCode::NoError, records);
            let udp = encode(&reply, QueryTransport::Udp).expect("encode");
            assert!(udp.len() <= 512, "{}", udp.len());
            let read = Message::from_vec(&udp).expect("read");
            assert!(read.metadata.truncation && read.answers.len() > least, "{}", read.answers.len());
            let tcp = Message::from_vec(&encode(&reply, QueryTransport::Tcp).expect("encode")).expect("read");
            assert!(!tcp.metadata.truncation && tcp.answers.len() == 100);
        }
    }

    #[test]
    fn the_response_to_many_questions_fits_a_datagram() {
        let mut message = question("web.", RecordType::A);
        message.queries = vec![message.queries[0].clone(); 100];
        let bytes = message.to_vec().expect("encode");
        let action = resolve(&mut Names::default(), &SandboxId::default(), &bytes, QueryTransport::Udp);
        let Some(Action::Respond(response)) = action else { panic!("{action:?}") };
        assert!(response.len() <= 512, "{}", response.len());
        assert_eq!(Message::from_vec(&response).expect("read").metadata.response_code, ResponseCode::FormErr);
    }
}
