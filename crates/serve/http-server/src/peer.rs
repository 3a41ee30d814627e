//! Identifies the client of a connection. Also detects whether the client has read all the data that the
//! server sent.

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

/// The maximum time to wait for a client to read the data that was sent to it.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// The other end of a connection.
pub(crate) trait Peer {
    /// Returns 0 if the peer has read all the data sent so far, and a nonzero value if some data is still
    /// unread. Returns `None` if the amount cannot be determined.
    fn unread(&self) -> Option<usize>;

    /// Returns the connection's socket.
    fn socket(&self) -> BorrowedFd<'_>;
}

/// The PID of a local client, as reported by the kernel. Available to handlers as a request extension.
#[derive(Debug, Clone, Copy)]
pub struct PeerPid(pub i32);

/// A process that has opened a connection.
#[derive(Debug, Clone, Copy)]
pub struct PeerProcess {
    /// The process's UID.
    pub uid: u32,
    /// The PID, if the kernel reports it.
    pid: Option<i32>,
}

impl PeerProcess {
    /// Reads the socket's peer credentials. The UID is `u32::MAX` if they are unavailable.
    pub fn from_stream(stream: &UnixStream) -> Self {
        stream
            .peer_cred()
            .map_or(Self { uid: u32::MAX, pid: None }, |peer| Self { uid: peer.uid(), pid: peer.pid() })
    }
}

/// The transport-level identity of a client. Available to handlers as a request extension.
#[derive(Debug, Clone)]
pub enum Client {
    /// A local process on the main Unix socket.
    Local(PeerProcess),
    /// A process connected to the named scoped socket.
    Scoped(Arc<str>, PeerProcess),
    /// A TLS client with its certificate chain (leaf first, possibly empty) and IP address.
    Tls(Arc<[CertificateDer<'static>]>, IpAddr),
    /// A client proxied by a manager or the dashboard.
    Forwarded(Arc<ForwardedIdentity>),
    /// A connection from a manager or from the daemon itself. If the cluster has no users, a client
    /// connection that a manager or the daemon proxies also has this identity.
    Cluster,
}

impl Client {
    /// Identifies the client of a completed TLS handshake.
    pub fn of_tls(stream: &TlsStream<TcpStream>, address: IpAddr) -> Self {
        Self::Tls(stream.get_ref().1.peer_certificates().unwrap_or_default().into(), address)
    }

    /// Returns the origin of the client's requests.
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

    /// Checks that the client may use the login endpoints.
    ///
    /// # Errors
    ///
    /// Returns 403 for scoped sockets and proxied connections. Their identity is fixed, so a login would only
    /// let a container guess passwords.
    pub fn may_log_in(&self) -> Result<(), ApiError> {
        match self {
            Self::Local(_) | Self::Tls(..) => Ok(()),
            _ => Err(ApiError::forbidden(
                "cannot log in through a scoped socket or through another node. To log in, connect \
                 directly to the daemon's API address",
            )),
        }
    }

    /// Attaches this client, and its PID if it is local, to the request's extensions.
    pub fn mark<B>(&self, request: &mut http::Request<B>) {
        if let Self::Local(PeerProcess { pid: Some(pid), .. }) = self {
            request.extensions_mut().insert(PeerPid(*pid));
        }
        request.extensions_mut().insert(self.clone());
    }
}

/// Waits briefly until the client has read all data sent so far.
///
/// Some clients, such as docker-py, read the response headers into a buffer and discard that buffer when they
/// hijack the connection. Any process output that arrived together with the headers is then lost. Docker does
/// not have this problem, because its first output arrives well after the headers.
pub(crate) async fn wait_until_read(peer: &impl Peer) {
    let empty = async {
        let mut tries = 0;
        while peer.unread().is_some_and(|waiting| waiting > 0) {
            tries += 1;
            // Yield first, because the client usually reads sooner than a timer would fire.
            match tries {
                ..50 => tokio::task::yield_now().await,
                _ => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    };
    // On timeout, send the data anyway.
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

/// The origin of a request, for auditing and rate limiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Source {
    /// A network client's IP address.
    Address(IpAddr),
    /// A local process.
    Process {
        /// The process's UID.
        uid: u32,
        /// The PID, or 0 if it is not visible to the daemon.
        pid: i32,
    },
    /// An internal request from a manager.
    Cluster,
}

impl Source {
    /// Returns the source for the daemon's own actions. Those from [`Self::Cluster`] would not be audited.
    pub fn this_process() -> Self {
        Self::Process { uid: rustix::process::geteuid().as_raw(), pid: std::process::id().cast_signed() }
    }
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

/// The identity of a client whose connection is proxied by a manager.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForwardedIdentity {
    /// The authenticated identity.
    pub identity: Identity,
    /// The authentication method, for the audit log.
    pub by: String,
    /// The limits of a preview's deployment.
    pub confinement: Option<gantry_rbac::confinement::Confinement>,
    /// The client's origin as seen by the forwarding node.
    pub source: Source,
    /// The name of the forwarding node.
    pub node: String,
}

impl ForwardedIdentity {
    /// Writes the identity at the start of a connection: a zero byte, a big-endian `u16` length, and JSON.
    ///
    /// # Errors
    ///
    /// Fails if the JSON exceeds 65,535 bytes or the write fails.
    pub async fn write(&self, stream: &mut UnixStream) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        let length = u16::try_from(json.len()).map_err(io::Error::other)?;
        stream.write_all(&[&[0][..], &length.to_be_bytes(), &json].concat()).await
    }

    /// Reads the identity sent by [`Self::write`]. Returns `None` if the connection does not start with an
    /// identity.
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
