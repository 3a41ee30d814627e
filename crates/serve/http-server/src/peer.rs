//! The other end of a connection: who is there, and whether it has read everything that was sent.

use crate::ApiError;
use gantry_rbac::Identity;
use rustix::net::{RecvFlags, recv};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;

/// How long to wait for a client that does not read.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// The other end of a connection.
pub(crate) trait Peer {
    /// More than 0 as long as the client has not read everything; `None` if that is unknown.
    fn unread(&self) -> Option<usize>;

    /// The connection's socket.
    fn socket(&self) -> BorrowedFd<'_>;
}

/// The process at the other end of a connection, as the kernel knows it. Handlers find it among the request's extensions.
#[derive(Debug, Clone, Copy)]
pub struct PeerPid(pub i32);

/// A process that has opened a connection.
#[derive(Debug, Clone, Copy)]
pub struct PeerProcess {
    /// Its user id.
    pub uid: u32,
    /// Its id, if the kernel says it.
    pid: Option<i32>,
}

impl PeerProcess {
    /// Asks the kernel.
    pub fn from_stream(stream: &UnixStream) -> Self {
        stream
            .peer_cred()
            .map_or(Self { uid: u32::MAX, pid: None }, |peer| Self { uid: peer.uid(), pid: peer.pid() })
    }
}

/// Who is at the other end of a connection. Handlers find it among the request's extensions.
#[derive(Debug, Clone)]
pub enum Client {
    /// A process of this machine.
    Local(PeerProcess),
    /// A process at the scoped socket of this name.
    Scoped(Arc<str>, PeerProcess),
    /// Somebody at an address, with these certificates, the own one first. There may be none.
    Tls(Arc<[CertificateDer<'static>]>, IpAddr),
    /// A client of a manager or of the panel.
    Forwarded(Arc<ForwardedIdentity>),
    /// A manager or the daemon itself; in a cluster without users also their clients.
    Cluster,
}

impl Client {
    /// The client that has shown its certificates in a handshake.
    pub fn of_tls(stream: &TlsStream<TcpStream>, address: IpAddr) -> Self {
        Self::Tls(stream.get_ref().1.peer_certificates().unwrap_or_default().into(), address)
    }

    /// Where it is.
    pub fn source(&self) -> Source {
        match self {
            Self::Local(process) | Self::Scoped(_, process) => {
                Source::Process { uid: process.uid, pid: process.pid.unwrap_or(0) }
            }
            Self::Tls(_, address) => Source::Address(*address),
            Self::Forwarded(introduction) => introduction.source,
            Self::Cluster => Source::Cluster,
        }
    }

    /// Refuses clients that are somebody already, whatever they send. A container has no use for a place to guess passwords.
    pub fn may_log_in(&self) -> Result<(), ApiError> {
        match self {
            Self::Local(_) | Self::Tls(..) => Ok(()),
            _ => Err(ApiError::forbidden(
                "nobody logs in through a scoped socket or another node: use the API's own address",
            )),
        }
    }

    /// Marks a request as this client's.
    pub fn mark<B>(&self, request: &mut http::Request<B>) {
        if let Self::Local(PeerProcess { pid: Some(pid), .. }) = self {
            request.extensions_mut().insert(PeerPid(*pid));
        }
        request.extensions_mut().insert(self.clone());
    }
}

/// Waits a short time until the client has read everything that was sent.
///
/// Some clients that take over the connection (docker-py, and programs that use it) read the head of the
/// answer through a buffer. Then they discard the buffer, with any data that arrived together with the head.
/// Docker itself is slow enough that this never happens.
pub(crate) async fn wait_until_read(peer: &impl Peer) {
    let empty = async {
        let mut tries = 0;
        while peer.unread().is_some_and(|waiting| waiting > 0) {
            tries += 1;
            // Usually the client is about to read, and a timer would take longer.
            match tries {
                ..50 => tokio::task::yield_now().await,
                _ => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    };
    // After this time, the data is sent anyway.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, empty).await;
}

impl Peer for UnixStream {
    fn unread(&self) -> Option<usize> {
        gantry_linux::socket::unread_by_peer(self).ok()
    }

    fn socket(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Peer for TlsStream<TcpStream> {
    fn unread(&self) -> Option<usize> {
        None
    }

    fn socket(&self) -> BorrowedFd<'_> {
        self.get_ref().0.as_fd()
    }
}

/// Where a request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Source {
    /// From the network.
    Address(IpAddr),
    /// From a process of the node.
    Process {
        /// Its user id.
        uid: u32,
        /// Its id; 0 if the daemon can't see it.
        pid: i32,
    },
    /// From a manager's own work.
    Cluster,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.to_canonical().fmt(f),
            Self::Process { uid, pid } => write!(f, "uid={uid},pid={pid}"),
            Self::Cluster => f.write_str("cluster"),
        }
    }
}

/// Who is at the far end of a connection that comes from a manager.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForwardedIdentity {
    /// Who it is.
    pub identity: Identity,
    /// How it has shown that.
    pub by: String,
    /// Where it is.
    pub source: Source,
    /// The node that it has asked.
    pub node: String,
}

impl ForwardedIdentity {
    /// Writes the identity at the start of a connection: a zero byte, a big-endian `u16` length, and JSON.
    pub async fn write(&self, stream: &mut UnixStream) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        let length = u16::try_from(json.len()).map_err(io::Error::other)?;
        stream.write_all(&[&[0][..], &length.to_be_bytes(), &json].concat()).await
    }

    /// Reads the identity, if the connection starts with one.
    pub(crate) async fn read(stream: &mut UnixStream) -> io::Result<Option<Self>> {
        let mut first = [0];
        stream.async_io(Interest::READABLE, || Ok(recv(&*stream, &mut first[..], RecvFlags::PEEK)?)).await?;
        if first != [0] {
            return Ok(None);
        }
        stream.read_u8().await?;
        let mut json = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut json).await?;
        Ok(Some(serde_json::from_slice(&json)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_client_is_waited_for_until_it_has_read() {
        let (mut here, mut there) = UnixStream::pair().unwrap();
        here.write_all(b"head").await.unwrap();
        let client = tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let mut head = [0; 4];
            there.read_exact(&mut head).await.unwrap();
            there
        });
        wait_until_read(&here).await;
        assert_eq!(here.unread(), Some(0));
        let _open = client.await.unwrap();
        here.write_all(b"unread").await.unwrap();
        // This returns even if the client never reads.
        wait_until_read(&here).await;
        assert!(here.unread() > Some(0));
    }
}
