//! DNS faults, injected by rewriting incoming responses. Packets are untrusted input.

use gantry_linux::nfqueue::Verdict;
use gantry_model::fault::DnsAnswer;
use hickory_proto::op::{Message, MessageType, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA};
use hickory_proto::rr::{RData, Record, RecordType};
use std::net::IpAddr;

const UDP: u8 = 17;
const UDP_HEADER: usize = 8;

/// Decides what to do with an IP packet that carries a DNS response. Returns `None` if the packet is not a
/// DNS response or if the queried name does not match `names`. If `names` is empty, every name matches.
pub fn verdict(packet: &[u8], wrong: Option<DnsAnswer>, names: &[String]) -> Option<Verdict> {
    let header = match packet.first()? >> 4 {
        4 => usize::from(packet[0] & 15).max(5) * 4,
        _ => (*packet.get(6)? == UDP).then_some(40)?,
    };
    let mut message = Message::from_vec(packet.get(header + UDP_HEADER..)?).ok()?;
    let query =
        message.queries.first().filter(|_| message.metadata.message_type == MessageType::Response)?.clone();
    let name = query.name().to_ascii().to_ascii_lowercase();
    let name = name.trim_end_matches('.');
    let fits =
        |wanted: &String| wanted.strip_prefix('*').map_or(wanted == name, |domain| name.ends_with(domain));
    if !names.is_empty() && !names.iter().any(fits) {
        return None;
    }
    let (code, data) = match (wrong, query.query_type()) {
        (None, _) => return Some(Verdict::Accept),
        (Some(DnsAnswer::Timeout), _) => return Some(Verdict::Drop),
        (Some(DnsAnswer::NoSuchName), _) => (ResponseCode::NXDomain, None),
        (Some(DnsAnswer::ServerFailure), _) => (ResponseCode::ServFail, None),
        (Some(DnsAnswer::Address(IpAddr::V4(ip))), RecordType::A) => {
            (ResponseCode::NoError, Some(RData::A(A(ip))))
        }
        (Some(DnsAnswer::Address(IpAddr::V6(ip))), RecordType::AAAA) => {
            (ResponseCode::NoError, Some(RData::AAAA(AAAA(ip))))
        }
        (Some(DnsAnswer::Address(_)), _) => (ResponseCode::NoError, None),
    };
    (message.metadata.response_code, message.metadata.truncation) = (code, false);
    // The response must not stay cached after the fault ends. Records get a TTL of 0, and negative responses
    // without an SOA record are not cached (RFC 2308, section 5).
    message.answers =
        data.map(|data| Record::from_rdata(query.name().clone(), 0, data)).into_iter().collect();
    (message.authorities, message.additionals) = (Vec::new(), Vec::new());
    with_payload(&packet[..header + UDP_HEADER], &message.to_vec().ok()?).map(Verdict::Replace)
}

/// Builds a packet from IP and UDP headers and a new payload, updating lengths and checksums (RFC 791, 768,
/// 8200).
fn with_payload(headers: &[u8], payload: &[u8]) -> Option<Vec<u8>> {
    let mut packet = [headers, payload].concat();
    let udp = headers.len() - UDP_HEADER;
    let (whole, length) = (u16::try_from(packet.len()).ok()?, u16::try_from(packet.len() - udp).ok()?);
    let put =
        |packet: &mut [u8], at: usize, value: u16| packet[at..at + 2].copy_from_slice(&value.to_be_bytes());
    let addresses = if packet[0] >> 4 == 4 {
        put(&mut packet, 2, whole);
        put(&mut packet, 10, 0);
        let sum = checksum(&packet[..udp]);
        put(&mut packet, 10, sum);
        12..20
    } else {
        put(&mut packet, 4, length);
        8..40
    };
    put(&mut packet, udp + 4, length);
    put(&mut packet, udp + 6, 0);
    let sum = checksum(&[&packet[addresses], &[0, UDP], &length.to_be_bytes(), &packet[udp..]].concat());
    put(&mut packet, udp + 6, if sum == 0 { u16::MAX } else { sum });
    Some(packet)
}

/// Computes the Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> u16 {
    let word = |pair: &[u8]| u32::from(pair[0]) << 8 | u32::from(pair.get(1).copied().unwrap_or(0));
    let fold = |sum: u32| (sum & 0xffff) + (sum >> 16);
    !(bytes.chunks(2).fold(0, |sum, pair| fold(sum + word(pair))) as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an IPv4 packet with an empty DNS response for `db.shop`.
    fn answer() -> Vec<u8> {
        let headers = [
            [0x45, 0, 0, 0, 0, 0, 0, 0, 64, UDP, 0, 0, 127, 0],
            [0, 11, 127, 0, 0, 1, 0, 53, 9, 9, 0, 0, 0, 0],
        ];
        with_payload(headers.as_flattened(), b"id\x81\x80\0\x01\0\0\0\0\0\0\x02DB\x04shop\0\0\x01\0\x01")
            .unwrap()
    }

    #[test]
    fn only_the_named_answers_are_touched() {
        for (name, fits) in
            [("db.shop", true), ("*.shop", true), ("shop", false), ("*.db.shop", false), ("b.shop", false)]
        {
            assert_eq!(
                verdict(&answer(), Some(DnsAnswer::Timeout), &[name.to_owned()]).is_some(),
                fits,
                "{name}"
            );
        }
    }

    #[test]
    fn a_packet_that_is_cut_off_goes_on_as_it_is() {
        let whole = answer();
        assert!(
            (0..whole.len())
                .all(|length| verdict(&whole[..length], Some(DnsAnswer::NoSuchName), &[]).is_none())
        );
    }
}
