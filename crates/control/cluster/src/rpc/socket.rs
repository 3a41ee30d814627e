//! TCP and Unix socket transports for manager connections.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::either::Either;

/// A manager's listen address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ManagerAddr {
    /// A TCP address as `host:port`.
    Network(String),
    /// A host-local abstract socket (unix(7)), used in single-node mode to avoid opening a port.
    Host(String),
}

impl ManagerAddr {
    /// Returns the NUL-prefixed path of an abstract socket.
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

/// A TCP or Unix socket connection.
pub type Stream = Either<TcpStream, UnixStream>;

/// Connects to `place`, setting `TCP_NODELAY` on TCP sockets.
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

/// Makes the current runtime wait for a connection's events, instead of the one that has accepted it.
pub fn adopt(stream: &mut Stream) -> io::Result<()> {
    *stream = match stream {
        Either::Left(old) => Either::Left(TcpStream::from_std(old.as_fd().try_clone_to_owned()?.into())?),
        Either::Right(old) => Either::Right(UnixStream::from_std(old.as_fd().try_clone_to_owned()?.into())?),
    };
    Ok(())
}

/// A socket that accepts connections.
pub enum Listener {
    /// A TCP listener reachable by other nodes.
    Network(TcpListener),
    /// A host-local Unix listener.
    Host(UnixListener),
}

impl Listener {
    /// Binds a listener to `place`. Binding is a separate step from starting the server, so that the caller
    /// can tell the user if the address is already in use.
    pub async fn bind(place: &ManagerAddr) -> io::Result<Self> {
        match place {
            ManagerAddr::Network(address) => TcpListener::bind(address).await.map(Self::Network),
            ManagerAddr::Host(name) => UnixListener::bind(ManagerAddr::abstract_name(name)).map(Self::Host),
        }
    }

    /// Accepts a connection and returns it with the peer address.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Network(listener) => {
                let (stream, address) = listener.accept().await?;
                // This fails if the peer already disconnected, which the handshake will detect.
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
