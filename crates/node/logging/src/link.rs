//! Socket transports for log receivers: addresses, TLS and delivery confirmation.

mod udp;

use crate::line::Batch;
use gantry_http_client::tls::{Trust, TrustError};
use gantry_model::backoff::Backoff;
use rustix::io::Errno;
use std::fmt;
use std::io;
use std::net::Ipv6Addr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixDatagram, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use udp::Udp;

/// Well-known paths of the local syslog socket.
const LOCAL_SYSLOG_PATHS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// Maximum size of a certificate file. Debian's full CA bundle is about 250 KB.
const MAX_CERT_FILE_BYTES: u64 = 4 << 20;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host(pub String, pub u16);

impl Host {
    /// Parses `name`, `name:port`, `[v6]:port` or `:port`. An empty name means localhost.
    pub fn parse(text: &str, default_port: Option<u16>) -> Option<Host> {
        let text = text.strip_suffix('/').unwrap_or(text);
        let (name, port) = match text.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((name, port)) => (name, port.parse().ok()?),
            None => (text, default_port?),
        };
        let is_name = name.chars().all(|one| one.is_ascii_alphanumeric() || "-._".contains(one));
        let name = match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok().then_some(address)?,
            None if name.is_empty() => "127.0.0.1",
            None => is_name.then_some(name)?,
        };
        Some(Host(name.to_owned(), port))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host(name, port) = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

/// TLS client settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tls {
    /// CA certificate file. `None` uses the system trust store.
    pub authority: Option<PathBuf>,
    /// Paths of the client certificate and key.
    pub own: Option<(PathBuf, PathBuf)>,
    /// Server name to verify, if different from the hostname.
    pub name: Option<String>,
    pub takes_any: bool,
    /// Lock that is held while reading the certificate files. If the file system hangs, retries wait for this
    /// lock instead of each blocking another thread.
    pub reading: Arc<tokio::sync::Mutex<()>>,
}

impl Tls {
    /// Loads the TLS configuration. Called for every connection so that renewed certificates are picked up.
    pub async fn config(&self) -> io::Result<Arc<ClientConfig>> {
        let (tls, turn) = (self.clone(), Arc::clone(&self.reading).lock_owned().await);
        let (tell, told) = tokio::sync::oneshot::channel();
        // Use a detached thread, since a Tokio thread would block daemon shutdown.
        std::thread::Builder::new().spawn(move || {
            let _turn = turn;
            // The caller may have timed out.
            let _ = tell.send(tls.check_files().and_then(|()| tls.read().map_err(io::Error::other)));
        })?;
        told.await.map_err(io::Error::other)?
    }

    /// Checks that the TLS files are regular files within the size limit. Reading a FIFO or device might
    /// never finish. A missing file passes this check and causes an error when it is loaded.
    fn check_files(&self) -> io::Result<()> {
        let mut paths =
            self.authority.iter().chain(self.own.iter().flat_map(|(certificate, key)| [certificate, key]));
        match paths.find(|path| {
            path.metadata().is_ok_and(|file| !file.is_file() || file.len() > MAX_CERT_FILE_BYTES)
        }) {
            Some(path) => Err(io::Error::other(format!(
                "{} must be a regular file of at most {} MiB",
                path.display(),
                MAX_CERT_FILE_BYTES >> 20
            ))),
            None => Ok(()),
        }
    }

    fn read(&self) -> Result<Arc<ClientConfig>, TrustError> {
        let trust = Trust::from_files(self.authority.as_deref(), self.own.clone())?;
        if self.takes_any { trust.unverified(true) } else { trust.verified(true) }
    }
}

/// A receiver's socket address.
#[derive(Debug, Clone)]
pub(crate) enum Address {
    Tcp(Host),
    Tls(Host, Tls),
    Udp(Host),
    Unix(PathBuf),
    Unixgram(PathBuf),
    /// The first of [`LOCAL_SYSLOG_PATHS`] that accepts a connection.
    Local,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(host) => write!(f, "tcp://{host}"),
            Address::Tls(host, _) => write!(f, "tls://{host}"),
            Address::Udp(host) => write!(f, "udp://{host}"),
            Address::Unix(path) | Address::Unixgram(path) => write!(f, "{}", path.display()),
            Address::Local => f.write_str(LOCAL_SYSLOG_PATHS[0]),
        }
    }
}

impl Address {
    pub async fn connect(&self) -> io::Result<Link> {
        match self {
            Address::Udp(host) => Udp::connect(host).await.map(Link::Udp),
            Address::Unixgram(path) => unixgram(path),
            Address::Local => local().await,
            _ => self.stream().await.map(Link::Stream),
        }
    }

    pub async fn stream(&self) -> io::Result<Stream> {
        Ok(Stream(match self {
            Address::Tcp(host) => Box::new(tcp(host).await?),
            Address::Unix(path) => Box::new(UnixStream::connect(path).await?),
            Address::Tls(host, tls) => {
                let name = ServerName::try_from(tls.name.as_ref().unwrap_or(&host.0).clone());
                let (name, socket) = (name.map_err(io::Error::other)?, tcp(host).await?);
                let connector = TlsConnector::from(tls.config().await?);
                let mut stream = Stream(Box::new(connector.connect(name, socket).await?));
                // In TLS 1.3 the server rejects a client certificate after the handshake. Wait briefly so
                // that no lines are wrongly counted as delivered.
                stream.watch(Duration::from_millis(100)).await?;
                return Ok(stream);
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }))
    }
}

async fn tcp(host: &Host) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host.0.as_str(), host.1)).await?;
    stream.set_nodelay(true)?;
    rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
    Ok(stream)
}

fn unixgram(path: impl AsRef<std::path::Path>) -> io::Result<Link> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    Ok(Link::Unixgram(socket))
}

async fn local() -> io::Result<Link> {
    for path in LOCAL_SYSLOG_PATHS {
        if let Ok(link) = unixgram(path) {
            return Ok(link);
        }
        if let Ok(stream) = UnixStream::connect(path).await {
            return Ok(Link::Stream(Stream(Box::new(stream))));
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "no local syslog daemon is listening"))
}

/// An open socket.
pub(crate) enum Link {
    Stream(Stream),
    Udp(Udp),
    Unixgram(UnixDatagram),
}

impl Link {
    /// Sends a batch. Returns the number of messages that were too large for a datagram.
    pub async fn send(&mut self, batch: &Batch) -> io::Result<u64> {
        let socket = match self {
            Link::Stream(stream) => return stream.send(&batch.bytes).await.map(|()| 0),
            Link::Udp(udp) => return udp.send(batch).await,
            Link::Unixgram(socket) => socket,
        };
        let mut too_large = 0;
        for message in batch.messages() {
            too_large += lost(socket.send(message).await)?;
        }
        Ok(too_large)
    }
}

/// Returns the number of messages that a send call lost. The number is 0 if the datagram was sent, and 1 if
/// the datagram was too large. Any other send error is returned as an error.
fn lost(sent: io::Result<usize>) -> io::Result<u64> {
    match sent {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::MSGSIZE) => Ok(1),
        other => other.map(|_| 0),
    }
}

/// A byte stream that exposes its underlying socket.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> BorrowedFd<'_>;
}

impl Socket for TcpStream {
    fn socket(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Socket for UnixStream {
    fn socket(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Socket for TlsStream<TcpStream> {
    fn socket(&self) -> BorrowedFd<'_> {
        self.get_ref().0.as_fd()
    }
}

/// A TCP, TLS or Unix stream connection.
pub(crate) struct Stream(pub Box<dyn Socket>);

impl Stream {
    /// Sends `bytes` and waits until the peer has acknowledged all of the data. Data that is still in the
    /// send buffer would be lost if the connection broke. The wait has no timeout, because a retry would send
    /// duplicate lines to a receiver that is merely slow.
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.watch(Duration::ZERO).await?;
        self.0.write_all(bytes).await?;
        self.0.flush().await?;
        let mut pause = Duration::from_millis(1);
        while gantry_linux::socket::unread_by_peer(self.0.socket())? > 0 {
            let watched = self.watch(pause).await;
            // EOF is not an error if the receiver has read everything.
            let is_closed = watched.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof);
            if !is_closed || gantry_linux::socket::unread_by_peer(self.0.socket())? > 0 {
                watched?;
            }
            pause = Backoff::from_millis(1, 200).after(pause);
        }
        // The send buffer also empties if the receiver closes without reading, so check for errors.
        rustix::net::sockopt::socket_error(self.0.socket())?.map_err(io::Error::from)
    }

    /// Waits for `time`, failing if the connection closes. Incoming data is discarded because these protocols
    /// have no responses.
    async fn watch(&mut self, time: Duration) -> io::Result<()> {
        let mut said = [0; 512];
        let heard = tokio::select! {
            biased;
            heard = self.0.read(&mut said) => heard?,
            () = async { if !time.is_zero() { tokio::time::sleep(time).await } } => return Ok(()),
        };
        if heard == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed by the receiver"));
        }
        // Avoid spinning if the receiver sends data continuously.
        tokio::time::sleep(time).await;
        Ok(())
    }
}
