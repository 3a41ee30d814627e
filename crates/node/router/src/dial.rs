//! Connections to containers, and to those of other nodes through the routers there.
//!
//! A container has an address that only its own node reaches. So the other node's router connects to it, and passes
//! everything on. It is asked over the routing mesh, to which only nodes can send.
//!
//! ```text
//! request: "gantry" 1, address (16 bytes, IPv4 as ::ffff:a.b.c.d), port (2 bytes)     answer: 0, or 1 if it failed
//! ```

use crate::backend::Address;
use gantry_model::subnet::to_bits;
use rustix::net::sockopt;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a container may take to accept a connection. Then another one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The other node needs a moment more than its container.
const RELAY_CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How often the kernel asks a node that says nothing.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// After this time without an answer of its kernel, the other side is dead. A program that reads nothing of a request for so long
/// counts as dead, too (tcp(7), TCP_USER_TIMEOUT). Dead nodes are known much sooner, from the managers.
const TCP_USER_TIMEOUT_MS: u32 = 60_000;
const RELAY_MAGIC: &[u8; 7] = b"gantry\x01";
const RELAY_HEADER_LEN: usize = RELAY_MAGIC.len() + 18;
/// Buffer for each direction.
pub const BUFFER_SIZE: usize = 32 << 10;

async fn open(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await??;
    stream.set_nodelay(true)?;
    enable_keepalive(&stream)?;
    Ok(stream)
}

/// Lets a connection break after the end of the other node, or of the container's network. Otherwise a request that was
/// sent would wait for an answer that never comes.
fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(stream, TCP_USER_TIMEOUT_MS)?;
    Ok(())
}

/// Connects to a container.
pub async fn connect(address: Address) -> io::Result<TcpStream> {
    let Some(relay) = address.relay else { return open(address.to).await };
    let mut stream = open(relay).await?;
    let ip = to_bits(address.to.ip()).to_be_bytes();
    let request = [RELAY_MAGIC.as_slice(), &ip, &address.to.port().to_be_bytes()].concat();
    stream.write_all(&request).await?;
    match timeout(RELAY_CONNECT_TIMEOUT, stream.read_u8()).await?? {
        0 => Ok(stream),
        _ => Err(io::ErrorKind::ConnectionRefused.into()),
    }
}

/// Passes a connection of another node's router on to a container of this node, if that address `is_allowed`.
pub async fn relay(mut client: TcpStream, is_allowed: impl FnOnce(IpAddr) -> bool) -> io::Result<()> {
    let mut request = [0; RELAY_HEADER_LEN];
    timeout(RELAY_CONNECT_TIMEOUT, client.read_exact(&mut request)).await??;
    let (greeting, rest) = request.split_at(RELAY_MAGIC.len());
    let (ip, port) = rest.split_at(16);
    let ip: [u8; 16] = ip.try_into().map_err(io::Error::other)?;
    let ip = Ipv6Addr::from(ip).to_canonical();
    let port = u16::from_be_bytes(port.try_into().map_err(io::Error::other)?);
    if greeting != RELAY_MAGIC || !is_allowed(ip) {
        return client.write_all(&[1]).await;
    }
    let Ok(mut container) = open(SocketAddr::new(ip, port)).await else {
        return client.write_all(&[1]).await;
    };
    client.set_nodelay(true)?;
    client.write_all(&[0]).await?;
    copy_bidirectional_with_sizes(&mut client, &mut container, BUFFER_SIZE, BUFFER_SIZE).await.map(drop)
}
