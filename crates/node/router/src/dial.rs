//! Connections to local and remote containers.
//!
//! A container's address is only reachable from its own node, so connections to remote containers are relayed
//! by that node's reverse proxy. The relay is reached over the routing mesh, which only nodes can use. Its
//! handshake is:
//!
//! ```text
//! request:  "gantry" 1, address (16 bytes, IPv4 as ::ffff:a.b.c.d), port (2 bytes)
//! response: 0 on success, 1 on failure
//! ```

use crate::backend::{Address, Load, RelayGuard};
use crate::backend_stream::BackendStream;
use gantry_model::subnet::to_bits;
use rustix::net::sockopt;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::io::InspectReader;

/// Timeout for connecting to a container before trying another.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the relay handshake, slightly longer than the relay's own `CONNECT_TIMEOUT`.
const RELAY_CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Interval between TCP keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of unanswered keepalive probes after which the peer is considered gone.
const KEEPALIVE_PROBES: u32 = 11;
const RELAY_MAGIC: &[u8; 7] = b"gantry\x01";
const RELAY_HEADER_LEN: usize = RELAY_MAGIC.len() + 18;
/// Size in bytes of the copy buffer in each direction.
pub const BUFFER_SIZE: usize = 32 << 10;

async fn open(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await??;
    stream.set_nodelay(true)?;
    enable_keepalive(&stream, KEEPALIVE_INTERVAL)?;
    Ok(stream)
}

/// Enables TCP keepalive after `idle`, to detect a peer that has disappeared. `TCP_USER_TIMEOUT` would also
/// disconnect a live peer that has stopped reading, such as a paused video player (tcp(7)).
pub fn enable_keepalive(stream: &TcpStream, idle: Duration) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, idle)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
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

/// Relays a connection from another node to a local container, if `find` knows the target address.
pub async fn relay(mut client: TcpStream, find: impl FnOnce(IpAddr) -> Option<Arc<Load>>) -> io::Result<()> {
    let mut request = [0; RELAY_HEADER_LEN];
    timeout(RELAY_CONNECT_TIMEOUT, client.read_exact(&mut request)).await??;
    let (greeting, rest) = request.split_at(RELAY_MAGIC.len());
    let (ip, port) = rest.split_at(16);
    let ip: [u8; 16] = ip.try_into().map_err(io::Error::other)?;
    let ip = Ipv6Addr::from(ip).to_canonical();
    let port = u16::from_be_bytes(port.try_into().map_err(io::Error::other)?);
    let mut counted = find(ip).as_ref().map(RelayGuard::new);
    if greeting != RELAY_MAGIC || counted.is_none() {
        return client.write_all(&[1]).await;
    }
    let Ok(container) = open(SocketAddr::new(ip, port)).await.map(BackendStream::new) else {
        return client.write_all(&[1]).await;
    };
    client.set_nodelay(true)?;
    client.write_all(&[0]).await?;
    // Requests are not pipelined, so a response starts at the beginning of a read.
    let mut container = InspectReader::new(container, move |bytes: &[u8]| {
        counted.take_if(|_| bytes.starts_with(b"HTTP/1.1 101 "));
    });
    copy_bidirectional_with_sizes(&mut client, &mut container, BUFFER_SIZE, BUFFER_SIZE).await.map(drop)
}
