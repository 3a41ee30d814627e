//! The DNS server, which answers queries for known names and forwards the rest upstream.

use super::names::{Lookup, Names};
use super::protocol::{SandboxNames, Zone, ZoneChange};
use gantry_model::id::{NetworkId, SandboxId};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use parking_lot::Mutex;
use rustix::fd::OwnedFd;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// Record TTL in seconds, kept short because container and service addresses change.
const TTL: u32 = 1;
/// Timeout for one upstream server before trying the next.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout after which an idle TCP connection is closed.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of queries that the resolver handles concurrently for one sandbox. Additional queries wait
/// in the socket buffer. If that buffer is full, the kernel drops new UDP queries.
const QUERY_CONCURRENCY: usize = 256;

/// The resolver's state.
#[derive(Debug)]
pub(super) struct Server {
    names: Arc<Mutex<Names>>,
    serving: Mutex<HashMap<SandboxId, CancellationToken>>,
    handle: Handle,
}

impl Server {
    pub fn new(handle: Handle) -> Self {
        Self { names: Arc::default(), serving: Mutex::default(), handle }
    }

    pub fn sandboxes(&self) -> Vec<SandboxId> {
        self.serving.lock().keys().cloned().collect()
    }

    pub fn serves_nobody(&self) -> bool {
        self.serving.lock().is_empty()
    }

    pub fn set_cluster(&self, zones: BTreeMap<NetworkId, Zone>) {
        self.names.lock().set_cluster(zones);
    }

    pub fn change_cluster(&self, changes: BTreeMap<NetworkId, Option<ZoneChange>>) {
        self.names.lock().change_cluster(changes);
    }

    pub fn remove(&self, id: &SandboxId) {
        if let Some(token) = self.serving.lock().remove(id) {
            token.cancel();
        }
        self.names.lock().remove(id);
    }

    pub fn add(&self, sandbox: SandboxNames, fds: Vec<OwnedFd>) -> io::Result<()> {
        let id = sandbox.id.clone();
        self.names.lock().add(sandbox);
        let mut fds = fds.into_iter();
        let (Some(udp), Some(tcp)) = (fds.next(), fds.next()) else { return Ok(()) };
        let _runtime = self.handle.enter();
        let udp = std::net::UdpSocket::from(udp);
        udp.set_nonblocking(true)?;
        let udp = Arc::new(UdpSocket::from_std(udp)?);
        let tcp = std::net::TcpListener::from(tcp);
        tcp.set_nonblocking(true)?;
        let tcp = TcpListener::from_std(tcp)?;
        let token = CancellationToken::new();
        if let Some(old) = self.serving.lock().insert(id.clone(), token.clone()) {
            old.cancel();
        }
        let asked = QueryContext {
            id,
            names: self.names.clone(),
            slots: Arc::new(Semaphore::new(QUERY_CONCURRENCY)),
        };
        self.handle.spawn(serve_udp(udp, asked.clone(), token.clone()));
        self.handle.spawn(serve_tcp(tcp, asked, token));
        Ok(())
    }
}

/// State shared by the tasks that serve one sandbox.
#[derive(Clone)]
struct QueryContext {
    id: SandboxId,
    names: Arc<Mutex<Names>>,
    slots: Arc<Semaphore>,
}

async fn serve_udp(socket: Arc<UdpSocket>, asked: QueryContext, token: CancellationToken) {
    let mut buffer = vec![0; 65_535];
    loop {
        let received = tokio::select! {
            () = token.cancelled() => return,
            received = socket.recv_from(&mut buffer) => received,
        };
        // This is an ICMP error caused by an earlier response. The socket is still usable.
        let Ok((len, from)) = received else { continue };
        let Ok(slot) = asked.slots.clone().acquire_owned().await else { return };
        let (question, asked, socket, token) =
            (buffer[..len].to_vec(), asked.clone(), socket.clone(), token.clone());
        tokio::spawn(async move {
            let _slot = slot;
            tokio::select! {
                () = token.cancelled() => {}
                answer = asked.answer(&question, QueryTransport::Udp) => if let Some(answer) = answer {
                    // Ignore errors, since the client may be gone.
                    let _ = socket.send_to(&answer, from).await;
                }
            }
        });
    }
}

async fn serve_tcp(listener: TcpListener, asked: QueryContext, token: CancellationToken) {
    loop {
        let accepted = tokio::select! {
            () = token.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, _)) = accepted else {
            // Probably out of file descriptors. Back off until some are closed.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(slot) = asked.slots.clone().acquire_owned().await else { return };
        let (asked, token) = (asked.clone(), token.clone());
        tokio::spawn(async move {
            let _slot = slot;
            tokio::select! {
                () = token.cancelled() => {}
                // On error, just close the connection.
                _ = talk_tcp(stream, &asked) => {}
            }
        });
    }
}

async fn talk_tcp(mut stream: TcpStream, asked: &QueryContext) -> io::Result<()> {
    loop {
        let question = tokio::time::timeout(TCP_IDLE_TIMEOUT, read_tcp(&mut stream)).await??;
        let Some(answer) = asked.answer(&question, QueryTransport::Tcp).await else { return Ok(()) };
        tokio::time::timeout(TCP_IDLE_TIMEOUT, write_tcp(&mut stream, &answer)).await??;
    }
}

async fn read_tcp(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let len = stream.read_u16().await?;
    let mut message = vec![0; usize::from(len)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_tcp(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let len = u16::try_from(message.len()).map_err(|_| io::Error::other("DNS message too long"))?;
    let mut bytes = len.to_be_bytes().to_vec();
    bytes.extend_from_slice(message);
    stream.write_all(&bytes).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum QueryTransport {
    Udp,
    Tcp,
}

impl QueryContext {
    /// Builds the response to a query, or returns `None` if the message should be ignored.
    async fn answer(&self, bytes: &[u8], carrier: QueryTransport) -> Option<Vec<u8>> {
        let Ok(question) = Message::from_vec(bytes) else {
            let id = u16::from_be_bytes([*bytes.first()?, *bytes.get(1)?]);
            return Message::error_msg(id, OpCode::Query, ResponseCode::FormErr).to_vec().ok();
        };
        if question.metadata.message_type != MessageType::Query {
            return None;
        }
        let [query] = question.queries.as_slice() else {
            return encode(&reply(&question, ResponseCode::FormErr, vec![]), carrier);
        };
        if question.metadata.op_code != OpCode::Query {
            return encode(&reply(&question, ResponseCode::NotImp, vec![]), carrier);
        }
        if let Some(records) = self.own(query) {
            return encode(&reply(&question, ResponseCode::NoError, records), carrier);
        }
        let servers =
            self.names.lock().sandbox(&self.id).map(|sandbox| sandbox.servers.clone()).unwrap_or_default();
        match forward(bytes, &servers, carrier).await {
            Some(answer) => Some(answer),
            None => encode(&reply(&question, ResponseCode::ServFail, vec![]), carrier),
        }
    }

    /// Answers a query from local records, or returns `None` if the name is unknown.
    fn own(&self, query: &Query) -> Option<Vec<Record>> {
        if query.query_class() != DNSClass::IN {
            return None;
        }
        let name = query.name();
        if query.query_type() == RecordType::PTR {
            let address = arpa_address(name)?;
            let target = self.names.lock().reverse(&self.id, address)?;
            let target = Name::from_ascii(format!("{target}.")).ok()?;
            return Some(vec![Record::from_rdata(name.clone(), TTL, RData::PTR(PTR(target)))]);
        }
        match self.names.lock().lookup(&self.id, &name.to_ascii()) {
            Lookup::Unknown => None,
            // A known name with no records of this type gets an empty response, so that, for example, an AAAA
            // query for `web` is not forwarded upstream.
            Lookup::Addresses(addresses) => {
                let asked = query.query_type();
                let data = addresses.into_iter().filter_map(|address| match address {
                    IpAddr::V4(ip) if matches!(asked, RecordType::A | RecordType::ANY) => {
                        Some(RData::A(A(ip)))
                    }
                    IpAddr::V6(ip) if matches!(asked, RecordType::AAAA | RecordType::ANY) => {
                        Some(RData::AAAA(AAAA(ip)))
                    }
                    _ => None,
                });
                Some(data.map(|data| Record::from_rdata(name.clone(), TTL, data)).collect())
            }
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
    reply.queries.clone_from(&question.queries);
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
fn encode(message: &Message, carrier: QueryTransport) -> Option<Vec<u8>> {
    let limit = match (carrier, &message.edns) {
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

/// Forwards a query to each upstream server in turn until one responds. The query is sent unchanged, except
/// that its ID is randomized to resist spoofing.
async fn forward(question: &[u8], servers: &[IpAddr], carrier: QueryTransport) -> Option<Vec<u8>> {
    for server in servers {
        let mut sent = question.to_vec();
        let mut number = [0; 2];
        getrandom::fill(&mut number).ok()?;
        sent.get_mut(..2)?.copy_from_slice(&number);
        let address = SocketAddr::new(*server, 53);
        let asked = async {
            match carrier {
                QueryTransport::Udp => ask_udp(&sent, address).await,
                QueryTransport::Tcp => ask_tcp(&sent, address).await,
            }
        };
        match tokio::time::timeout(SERVER_TIMEOUT, asked).await {
            Ok(Ok(mut answer)) => {
                answer.get_mut(..2)?.copy_from_slice(question.get(..2)?);
                return Some(answer);
            }
            Ok(Err(error)) => tracing::debug!(%address, %error, "upstream DNS query failed"),
            Err(_) => tracing::debug!(%address, "upstream DNS query timed out"),
        }
    }
    None
}

async fn ask_udp(question: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let any: SocketAddr =
        if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut buffer = vec![0; 65_535];
    loop {
        let len = socket.recv(&mut buffer).await?;
        if is_answer(question, &buffer[..len]) {
            buffer.truncate(len);
            return Ok(buffer);
        }
    }
}

async fn ask_tcp(question: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write_tcp(&mut stream, question).await?;
    let answer = read_tcp(&mut stream).await?;
    if is_answer(question, &answer) {
        Ok(answer)
    } else {
        Err(io::Error::other("the response does not match the query"))
    }
}

/// Returns whether `answer` is a response with the same ID as `question`.
fn is_answer(question: &[u8], answer: &[u8]) -> bool {
    answer.len() >= 12 && answer[..2] == question[..2] && answer[2] & 0x80 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
