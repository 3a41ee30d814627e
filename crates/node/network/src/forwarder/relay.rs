//! The forwarder process, which relays TCP connections and UDP datagrams.

use super::{Forward, IDENTITY, RemoteError, Reply, Request};
use gantry_helper::Service;
use gantry_linux::datagram;
use gantry_model::overlay::Transport;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::process::ExitCode;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// Maximum number of UDP senders per port. A new sender evicts the least recently active one.
const MAX_UDP_SENDERS: usize = 1024;
/// How long a UDP flow is kept after the container's last reply.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_DATAGRAM_LEN: usize = 65_535;

/// An error from adding a port.
#[derive(Debug, thiserror::Error)]
enum AddError {
    #[error("no socket was attached to the request")]
    NoSocket,
    #[error("failed to listen on {address}")]
    Serve { address: SocketAddr, source: io::Error },
}

impl From<AddError> for RemoteError {
    fn from(error: AddError) -> Self {
        Self { message: crate::chain(&error) }
    }
}

struct Relay {
    runtime: Handle,
    ports: Mutex<BTreeMap<Forward, JoinHandle<()>>>,
}

/// Runs the forwarder. `args` are the arguments after the command's name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gantry forwarder: {}", crate::chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn run(args: impl Iterator<Item = OsString>) -> io::Result<()> {
    let dir = gantry_helper::prepare(args).ok_or_else(|| io::Error::other("usage: forwarder --dir DIR"))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let relay = Arc::new(Relay { runtime: runtime.handle().clone(), ports: Mutex::default() });
    let serving = gantry_helper::serve(IDENTITY, &dir, relay).map_err(io::Error::other)?;
    Ok(runtime.block_on(runtime.spawn_blocking(|| serving.until_unneeded()))?)
}

impl Service for Relay {
    type Request = Request;
    type Reply = Reply;

    fn answer(&self, request: Request, mut fds: Vec<OwnedFd>) -> Reply {
        let mut ports = self.ports.lock();
        match request {
            Request::Keep(wanted) => {
                let wanted: BTreeSet<Forward> = wanted.into_iter().collect();
                for (_, task) in ports.extract_if(.., |forward, _| !wanted.contains(forward)) {
                    task.abort();
                    // Wait for the task so that the port is free when the daemon gets the reply. The result
                    // is just the cancellation error.
                    let _ = self.runtime.block_on(task);
                }
                Ok(wanted.into_iter().filter(|forward| !ports.contains_key(forward)).collect())
            }
            Request::List => Ok(ports.keys().copied().collect()),
            Request::Add(forward) => {
                let socket = fds.pop().ok_or(AddError::NoSocket)?;
                let task = self
                    .begin(forward, socket)
                    .map_err(|source| AddError::Serve { address: forward.from, source })?;
                ports.insert(forward, task);
                Ok(Vec::new())
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.ports.lock().is_empty()
    }
}

impl Relay {
    fn begin(&self, forward: Forward, socket: OwnedFd) -> io::Result<JoinHandle<()>> {
        let _inside = self.runtime.enter();
        rustix::io::ioctl_fionbio(&socket, true)?;
        if forward.protocol == Transport::Udp {
            datagram::enable_pktinfo(socket.as_fd())?;
            return Ok(tokio::spawn(datagrams(UdpSocket::from_std(socket.into())?, forward.to)));
        }
        // The kernel caps the backlog at its own limit.
        rustix::net::listen(&socket, i32::MAX)?;
        Ok(tokio::spawn(connections(TcpListener::from_std(socket.into())?, forward.to)))
    }
}

async fn connections(listener: TcpListener, to: SocketAddr) {
    // Dropping the set closes the connections when the port is removed.
    let mut open = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(open.spawn(copy(client, to))),
            // Out of file descriptors. Back off until other connections close.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
        while open.try_join_next().is_some() {}
    }
}

/// Relays a connection to `to`. On error, the client's connection is closed.
async fn copy(mut client: TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    rustix::net::sockopt::set_socket_keepalive(&client, true)?;
    tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, 32 << 10, 32 << 10).await.map(drop)
}

/// The key of a UDP flow: the sender's address, and the host address that the sender targeted. The sender
/// only accepts replies that come from that host address.
type FlowKey = (SocketAddr, Option<IpAddr>);

/// A UDP flow. Each flow has its own socket inside the namespace, so that replies can be matched to the
/// sender.
struct Sender {
    inside: Arc<UdpSocket>,
    answering: AbortHandle,
    heard: Instant,
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.answering.abort();
    }
}

async fn datagrams(port: UdpSocket, to: SocketAddr) {
    let (port, mut buffer) = (Arc::new(port), vec![0; MAX_DATAGRAM_LEN]);
    let mut senders: HashMap<FlowKey, Sender> = HashMap::new();
    loop {
        let Ok(asked) = port.async_io(Interest::READABLE, || datagram::destination(port.as_fd())).await
        else {
            continue;
        };
        let Ok((length, from)) = port.try_recv_from(&mut buffer) else { continue };
        let way = (from, asked);
        if senders.get(&way).is_none_or(|sender| sender.answering.is_finished()) {
            evict_senders(&mut senders);
            let Ok(inside) = connected(to).await.map(Arc::new) else { continue };
            let answering =
                tokio::spawn(answers(Arc::clone(&inside), Arc::downgrade(&port), way)).abort_handle();
            senders.insert(way, Sender { inside, answering, heard: Instant::now() });
        }
        if let Some(sender) = senders.get_mut(&way) {
            sender.heard = Instant::now();
            // UDP delivery is best effort.
            let _ = sender.inside.send(&buffer[..length]).await;
        }
    }
}

/// Removes finished UDP senders to make space for a new sender. If the table is still full, also evicts the
/// least recently active sender. DNS clients use a new source port for each query, so stale entries would
/// otherwise fill the table.
fn evict_senders(senders: &mut HashMap<FlowKey, Sender>) {
    senders.retain(|_, sender| !sender.answering.is_finished());
    if senders.len() >= MAX_UDP_SENDERS
        && let Some(way) = senders.iter().min_by_key(|(_, sender)| sender.heard).map(|(way, _)| *way)
    {
        senders.remove(&way);
    }
}

async fn connected(to: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(to).await.map(|()| socket)
}

/// Relays replies to a sender. `port` is a weak reference so that this task does not keep the port open.
async fn answers(inside: Arc<UdpSocket>, port: Weak<UdpSocket>, (sender, asked): FlowKey) {
    // Use a stack buffer so that idle flows do not hold one.
    let pass = || {
        let mut buffer = [0; MAX_DATAGRAM_LEN];
        let (length, _) = rustix::net::recv(&*inside, &mut buffer, rustix::net::RecvFlags::DONTWAIT)?;
        let port = port.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        // UDP delivery is best effort. A broadcast address cannot be a source, so fall back to letting the
        // kernel choose one.
        let send = |from| datagram::send_from(port.as_fd(), &buffer[..length], from, sender);
        let _ = send(asked).or_else(|_| send(None));
        Ok(())
    };
    while let Ok(Ok(())) =
        tokio::time::timeout(UDP_IDLE_TIMEOUT, inside.async_io(Interest::READABLE, pass)).await
    {}
}
