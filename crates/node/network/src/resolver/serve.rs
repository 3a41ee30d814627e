//! The DNS server, which answers queries for known names and forwards the rest upstream.

use super::names::Names;
use super::protocol::{SandboxNames, Zone, ZoneChange};
use super::query::{self, Action, QueryTransport};
use gantry_model::id::{NetworkId, SandboxId};
use parking_lot::Mutex;
use rustix::fd::OwnedFd;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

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

impl QueryContext {
    /// Builds the response to a query, or returns `None` if the message should be ignored.
    async fn answer(&self, bytes: &[u8], transport: QueryTransport) -> Option<Vec<u8>> {
        let fallback = match query::resolve(&mut self.names.lock(), &self.id, bytes, transport)? {
            Action::Respond(response) => return Some(response),
            Action::Forward { fallback } => fallback,
        };
        let address = |sandbox: &SandboxNames, ip: &IpAddr| match (ip, sandbox.zones.get(ip)) {
            (IpAddr::V6(ip), Some(zone)) => Some(SocketAddrV6::new(*ip, 53, 0, scope_id(zone)?).into()),
            _ => Some(SocketAddr::new(*ip, 53)),
        };
        let servers: Vec<SocketAddr> = {
            let names = self.names.lock();
            let sandbox = names.sandbox(&self.id);
            sandbox.iter().flat_map(|it| it.servers.iter().filter_map(|ip| address(it, ip))).collect()
        };
        Some(forward(bytes, &servers, transport).await.unwrap_or(fallback))
    }
}

/// Resolves a zone ID. Names are looked up for each query, because a recreated interface has a new index.
fn scope_id(zone: &str) -> Option<u32> {
    let by_name = || {
        rustix::net::netdevice::name_to_index(std::os::unix::net::UnixDatagram::unbound().ok()?, zone).ok()
    };
    zone.parse().ok().or_else(by_name)
}

/// Forwards a query to each upstream server in turn until one responds. The query is sent unchanged, except
/// that its ID is randomized to resist spoofing.
async fn forward(question: &[u8], servers: &[SocketAddr], transport: QueryTransport) -> Option<Vec<u8>> {
    for &address in servers {
        let mut sent = question.to_vec();
        let mut number = [0; 2];
        getrandom::fill(&mut number).ok()?;
        sent.get_mut(..2)?.copy_from_slice(&number);
        let asked = async {
            match transport {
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
