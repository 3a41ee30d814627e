//! Where a manager accepts connections, and streams to and from there.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::either::Either;

/// Where a manager accepts connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ManagerAddr {
    /// An address: `host:port`.
    Network(String),
    /// An abstract socket (unix(7)), which only this host reaches. A cluster that no other node can join has no
    /// open port.
    Host(String),
}

impl ManagerAddr {
    /// The name by which the kernel knows an abstract socket.
    fn abstract_name(name: &str) -> String {
        format!("\0{name}")
    }
}

impl fmt::Display for ManagerAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(address) => f.write_str(address),
            Self::Host(name) => write!(f, "@{name}"),
        }
    }
}

/// A connection in either way.
pub type Stream = Either<TcpStream, UnixStream>;

/// Connects.
pub async fn connect(place: &ManagerAddr) -> io::Result<Stream> {
    match place {
        ManagerAddr::Network(address) => {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Either::Left(stream))
        }
        ManagerAddr::Host(name) => {
            UnixStream::connect(ManagerAddr::abstract_name(name)).await.map(Either::Right)
        }
    }
}

/// A socket that accepts connections.
pub enum Listener {
    /// Of other nodes.
    Network(TcpListener),
    /// Of this host alone.
    Host(UnixListener),
}

impl Listener {
    /// Binds the place, so that the user learns of an address in use. The caller then accepts connections.
    pub async fn bind(place: &ManagerAddr) -> io::Result<Self> {
        match place {
            ManagerAddr::Network(address) => TcpListener::bind(address).await.map(Self::Network),
            ManagerAddr::Host(name) => UnixListener::bind(ManagerAddr::abstract_name(name)).map(Self::Host),
        }
    }

    /// The next connection, and the address that it comes from.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Network(listener) => {
                let (stream, address) = listener.accept().await?;
                // The peer may already be gone. The handshake notices that.
                drop(stream.set_nodelay(true));
                Ok((Either::Left(stream), address))
            }
            Self::Host(listener) => {
                let (stream, _) = listener.accept().await?;
                Ok((Either::Right(stream), SocketAddr::from((Ipv4Addr::LOCALHOST, 0))))
            }
        }
    }
}
