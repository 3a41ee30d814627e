//! Connects to a TCP port of a container or pod on behalf of a client.

use gantry_linux::netns::NetNs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel wakes a writer only when a third of the send buffer is free. With the default of up to 4 MiB, a
/// pod that reads slowly would appear stalled.
const SEND_BUFFER_LEN: u32 = 128 << 10;

/// Where forwarded connections go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// The loopback interface of a network namespace, or with `None`, of the node.
    Loopback(Option<PathBuf>),
    /// The pod's address. A sandbox has its own loopback interface, which the node cannot reach.
    Address(IpAddr),
}

/// Connects to a port. On the loopback interface, tries IPv4 and then IPv6.
///
/// # Errors
///
/// Fails if the namespace cannot be entered, or nothing accepts the connection in time.
pub async fn connect(destination: Destination, port: u16) -> io::Result<TcpStream> {
    let netns = match destination {
        Destination::Loopback(netns) => netns,
        Destination::Address(ip) => return connect_to(None, ip, port).await,
    };
    match connect_to(netns.clone(), Ipv4Addr::LOCALHOST.into(), port).await {
        Ok(socket) => Ok(socket),
        Err(first) => connect_to(netns, Ipv6Addr::LOCALHOST.into(), port).await.map_err(|_| first),
    }
}

/// Connects to an address from a network namespace, or with `None`, from the node.
///
/// # Errors
///
/// Fails like [`connect`].
pub async fn connect_to(netns: Option<PathBuf>, ip: IpAddr, port: u16) -> io::Result<TcpStream> {
    let created = gantry_task::spawn_blocking(move || socket_in(netns.as_deref(), ip));
    let socket = created.await.map_err(io::Error::other)??;
    socket.set_send_buffer_size(SEND_BUFFER_LEN)?;
    let connected = timeout(CONNECT_TIMEOUT, socket.connect((ip, port).into())).await??;
    connected.set_nodelay(true)?;
    Ok(connected)
}

/// Creates a socket for the address family of `ip`. A socket stays in the namespace in which it was created.
fn socket_in(netns: Option<&Path>, ip: IpAddr) -> io::Result<TcpSocket> {
    let create = || if ip.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    match netns {
        Some(path) => NetNs::open(path).and_then(|netns| netns.run(create)).map_err(io::Error::other)?,
        None => create(),
    }
}
