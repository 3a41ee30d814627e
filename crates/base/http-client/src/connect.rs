//! Connections: TCP, through a proxy if one is configured, with TLS on top.

use parking_lot::Mutex;
use std::error::Error as StdError;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use crate::config::{Config, Endpoint, Security};
use crate::proxy::Proxy;
use crate::public::is_public;
use crate::tls::{Trust, TrustError};

/// The longest head of a proxy's answer.
const MAX_PROXY_HEAD: usize = 16 * 1024;

/// A connection that did not come about.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address has no host, or one that can't be in a certificate.
    #[error("{0:?} is no address of a host")]
    Address(String),
    /// The system's refusal: unknown name, refused, no route.
    #[error(transparent)]
    Reach(Arc<io::Error>),
    /// Only public addresses may be reached.
    #[error("{0} is this machine, or in a private network")]
    NotPublic(String),
    /// The proxy is not there.
    #[error("reach proxy {proxy}")]
    Proxy {
        /// The proxy, without password.
        proxy: String,
        /// The cause.
        #[source]
        source: Arc<io::Error>,
    },
    /// The proxy does not connect to there.
    #[error("proxy {proxy} refused a tunnel to {target}: {answer}")]
    Tunnel {
        /// The proxy, without password.
        proxy: String,
        /// Where to.
        target: String,
        /// The first line of its answer.
        answer: String,
    },
    /// Nothing came in time.
    #[error("{step} with {host}: no answer within {seconds} s")]
    Timeout {
        /// What was tried.
        step: &'static str,
        /// With whom.
        host: String,
        /// How long.
        seconds: u64,
    },
    /// The server is no TLS server.
    #[error(
        "{host} gave an answer that is not TLS; a registry without TLS must be among the insecure registries of the daemon (--insecure-registry {host})"
    )]
    NotTls {
        /// The server.
        host: String,
        /// The cause.
        #[source]
        source: Arc<io::Error>,
    },
    /// The authority is not known here.
    #[error(
        "the certificate of {host} can't be trusted: certificate signed by unknown authority (put the authority's certificate into /etc/gantry/certs.d/{host}/ca.crt)"
    )]
    Authority {
        /// The server.
        host: String,
        /// The cause.
        #[source]
        source: Arc<io::Error>,
    },
    /// Any other failure of the handshake: wrong name, expired, refused.
    #[error("TLS handshake with {host}")]
    Handshake {
        /// The server.
        host: String,
        /// The cause.
        #[source]
        source: Arc<io::Error>,
    },
    /// Certificates in the registry's folder.
    #[error("set up TLS for {host}")]
    Trust {
        /// The registry.
        host: String,
        /// The cause.
        #[source]
        source: Arc<TrustError>,
    },
}

impl ConnectError {
    /// A connection that broke or timed out may succeed the next time. A refused connection, a bad
    /// certificate or an unknown name will not, so the user should learn of it at once.
    pub(crate) fn is_transient(&self) -> bool {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, TimedOut};
        match self {
            ConnectError::Reach(source) | ConnectError::Handshake { source, .. } => {
                matches!(source.kind(), ConnectionAborted | ConnectionReset | TimedOut)
            }
            _ => false,
        }
    }

    /// Returns the TLS error, if the handshake failed for a reason other than the network.
    pub fn tls_error(&self) -> Option<&rustls::Error> {
        match self {
            Self::NotTls { source, .. } | Self::Authority { source, .. } | Self::Handshake { source, .. } => {
                tls_cause(source)
            }
            _ => None,
        }
    }

    fn handshake(host: &str, error: io::Error) -> ConnectError {
        let host = host.to_owned();
        let cause = tls_cause(&error).cloned();
        let source = Arc::new(error);
        match cause {
            // An authority with the same name but another key gives a bad signature.
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => ConnectError::Authority { host, source },
            Some(rustls::Error::InvalidMessage(_)) => ConnectError::NotTls { host, source },
            _ => ConnectError::Handshake { host, source },
        }
    }
}

/// An error of TLS itself, as opposed to one of the connection below it.
fn tls_cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|cause| cause.downcast_ref())
}

type Result<T> = std::result::Result<T, ConnectError>;

/// Opens connections for the transport to one server.
pub(crate) struct Connector {
    config: Config,
    endpoint: Endpoint,
    /// For the server itself.
    own: OnceLock<Arc<ClientConfig>>,
    /// For token servers and storage that the registry names. It does not show this node's certificate.
    others: OnceLock<Arc<ClientConfig>>,
    /// The same, for other servers that are insecure registries too.
    insecure: OnceLock<Arc<ClientConfig>>,
    /// The last message that a server sent to reject a connection which seemed to be established.
    late: LateTlsError,
}

/// In TLS 1.3 a client's handshake ends before the server has checked its certificate. A refusal then arrives
/// on the open connection, and the HTTP client only notices that it was closed.
type LateTlsError = Arc<Mutex<Option<ConnectError>>>;

/// Where a connection leads.
struct Target<'a> {
    tls: bool,
    host: &'a str,
    port: u16,
    /// `host[:port]` as in the address.
    authority: &'a str,
}

impl<'a> Target<'a> {
    fn from_uri(uri: &'a Uri) -> Result<Target<'a>> {
        let authority = uri.authority().ok_or_else(|| ConnectError::Address(uri.path().to_owned()))?;
        let host = authority.host().trim_matches(['[', ']']);
        if host.is_empty() {
            return Err(ConnectError::Address(authority.to_string()));
        }
        let tls = uri.scheme_str() == Some("https");
        let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
        Ok(Target { tls, host, port, authority: authority.as_str() })
    }
}

impl Connector {
    pub fn new(endpoint: Endpoint, config: Config) -> Connector {
        let (own, others, insecure, late) = Default::default();
        Connector { config, endpoint, own, others, insecure, late }
    }

    /// The message with which a server rejected a connection after its handshake. It is returned once.
    pub fn late_tls_error(&self) -> Option<ConnectError> {
        self.late.lock().take()
    }

    /// The proxy for plain requests to this address, and the credentials that it wants.
    pub fn plain_proxy(&self, uri: &Uri) -> Option<HeaderValue> {
        let target = Target::from_uri(uri).ok().filter(|target| !target.tls)?;
        self.config.proxies.choose(false, target.host, target.port)?.authorization.clone()
    }

    /// Opens a connection for requests to this address.
    pub async fn open(&self, uri: &Uri) -> Result<TokioIo<Stream>> {
        let target = Target::from_uri(uri)?;
        let proxy = self.config.proxies.choose(target.tls, target.host, target.port);
        let io = match proxy {
            // The name is not asked for again: it could have another address by then.
            None if self.config.is_public_only => {
                Box::new(self.tcp(target.host, &self.public(&target).await?).await?)
            }
            None => Box::new(self.dial(target.host, target.port).await?),
            Some(proxy) if self.config.is_public_only => match self.public(&target).await {
                // Behind a proxy, often only the proxy knows the names of the world.
                Ok(_) | Err(ConnectError::Reach(_)) => self.through(proxy, &target).await?,
                Err(error) => return Err(error),
            },
            Some(proxy) => self.through(proxy, &target).await?,
        };
        if !target.tls {
            return Ok(TokioIo::new(Stream { io, proxied: proxy.is_some(), refusal: None }));
        }
        let io = self.tls(io, target.host, target.authority, self.config_for(&target)?).await?;
        let refusal = Some((target.authority.to_owned(), Arc::clone(&self.late)));
        Ok(TokioIo::new(Stream { io, proxied: false, refusal }))
    }

    /// Whether a registry that may work without TLS has it.
    pub async fn has_tls(&self, host: &str) -> Result<bool> {
        let address = format!("https://{host}/");
        let uri: Uri = address.parse().map_err(|_| ConnectError::Address(host.to_owned()))?;
        match self.open(&uri).await {
            Ok(_) => Ok(true),
            Err(ConnectError::Handshake { source, .. }) => Ok(tls_cause(&source).is_some()),
            // A server without TLS answers in plain text, or waits for the rest of an apparent request.
            Err(ConnectError::NotTls { .. } | ConnectError::Timeout { step: HANDSHAKE, .. }) => Ok(false),
            // Plain http may use another port or another proxy. If not, it gives the same error.
            Err(ConnectError::Reach(_) | ConnectError::Proxy { .. } | ConnectError::Tunnel { .. }) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// The addresses of a target, if all of them are public.
    async fn public(&self, target: &Target<'_>) -> Result<Vec<SocketAddr>> {
        let found = self.resolve(target.host, target.port).await?;
        match found.iter().all(|address| is_public(address.ip())) {
            true => Ok(found),
            false => Err(ConnectError::NotPublic(target.host.to_owned())),
        }
    }

    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
        let found = self.within(CONNECTION, host, lookup_host((host, port))).await?;
        Ok(found.map_err(|error| ConnectError::Reach(Arc::new(error)))?.collect())
    }

    async fn dial(&self, host: &str, port: u16) -> Result<TcpStream> {
        self.tcp(host, &self.resolve(host, port).await?).await
    }

    /// Tries the addresses in order. They share the timeout, so that a dead one does not use all of it.
    async fn tcp(&self, host: &str, addresses: &[SocketAddr]) -> Result<TcpStream> {
        let limit = self.config.timeouts.connect;
        let share = limit / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
        let mut last = ConnectError::Address(host.to_owned());
        for address in addresses {
            last = match tokio::time::timeout(share, TcpStream::connect(address)).await {
                Ok(connected) => match connected.and_then(|stream| stream.set_nodelay(true).map(|()| stream))
                {
                    Ok(stream) => return Ok(stream),
                    Err(error) => ConnectError::Reach(Arc::new(error)),
                },
                Err(_) => ConnectError::Timeout {
                    step: CONNECTION,
                    host: host.to_owned(),
                    seconds: whole_seconds(limit),
                },
            };
        }
        Err(last)
    }

    async fn within<F: Future>(&self, step: &'static str, host: &str, work: F) -> Result<F::Output> {
        let limit = self.config.timeouts.connect;
        let silent = |_| ConnectError::Timeout { step, host: host.to_owned(), seconds: whole_seconds(limit) };
        tokio::time::timeout(limit, work).await.map_err(silent)
    }

    async fn tls(
        &self,
        io: Box<dyn Io>,
        host: &str,
        shown: &str,
        config: Arc<ClientConfig>,
    ) -> Result<Box<dyn Io>> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| ConnectError::Address(host.to_owned()))?;
        let session = TlsConnector::from(config).connect(name, io);
        let session = self.within(HANDSHAKE, shown, session).await?;
        Ok(Box::new(session.map_err(|error| ConnectError::handshake(shown, error))?))
    }

    /// A connection to the proxy, with a tunnel through it for TLS.
    async fn through(&self, proxy: &Proxy, target: &Target<'_>) -> Result<Box<dyn Io>> {
        let failed = |source| ConnectError::Proxy { proxy: proxy.to_string(), source };
        let tcp = self.dial(&proxy.host, proxy.port).await.map_err(|error| match error {
            ConnectError::Reach(source) => failed(source),
            other => other,
        })?;
        let mut io: Box<dyn Io> = Box::new(tcp);
        if proxy.tls {
            let config = self.cached(&self.others, Trust::verified)?;
            io = self.tls(io, &proxy.host, &proxy.host, config).await?;
        }
        if target.tls {
            let answer = self.within("tunnel", &proxy.to_string(), tunnel(&mut io, proxy, target)).await?;
            let answer = answer.map_err(|error| failed(Arc::new(error)))?;
            // HTTP/1.1 200 Connection established
            if !answer.split(' ').nth(1).is_some_and(|status| status.len() == 3 && status.starts_with('2')) {
                let target = format!("{}:{}", target.host, target.port);
                return Err(ConnectError::Tunnel { proxy: proxy.to_string(), target, answer });
            }
        }
        Ok(io)
    }

    fn config_for(&self, target: &Target<'_>) -> Result<Arc<ClientConfig>> {
        let is_endpoint = target.authority.eq_ignore_ascii_case(&self.endpoint.host);
        match (is_endpoint, self.endpoint.security) {
            (true, Security::Unverified) => self.cached(&self.own, |trust, _| trust.unverified(true)),
            (true, _) => self.cached(&self.own, |trust, _| trust.verified(true)),
            (false, _) if self.config.insecure.allows(target.authority) => {
                self.cached(&self.insecure, Trust::unverified)
            }
            (false, _) => self.cached(&self.others, Trust::verified),
        }
    }

    fn cached(
        &self,
        place: &OnceLock<Arc<ClientConfig>>,
        make: impl FnOnce(&Trust, bool) -> std::result::Result<Arc<ClientConfig>, TrustError>,
    ) -> Result<Arc<ClientConfig>> {
        if let Some(config) = place.get() {
            return Ok(Arc::clone(config));
        }
        let host = &self.endpoint.host;
        let made = Trust::for_host(
            &self.config.cert_dirs,
            host,
            &self.config.extra_roots,
            self.config.use_system_roots,
        )
        .and_then(|trust| make(&trust, false));
        let made =
            made.map_err(|source| ConnectError::Trust { host: host.to_owned(), source: Arc::new(source) })?;
        Ok(Arc::clone(place.get_or_init(|| made)))
    }
}

const CONNECTION: &str = "connection";
const HANDSHAKE: &str = "TLS handshake";

pub(crate) fn whole_seconds(duration: Duration) -> u64 {
    duration.as_secs().max(1)
}

/// Asks for a tunnel (RFC 9110, 9.3.6) and returns the first line of the answer.
async fn tunnel(io: &mut Box<dyn Io>, proxy: &Proxy, target: &Target<'_>) -> io::Result<String> {
    let host = if target.host.contains(':') { format!("[{}]", target.host) } else { target.host.to_owned() };
    let place = format!("{host}:{}", target.port);
    let mut head = format!("CONNECT {place} HTTP/1.1\r\nHost: {place}\r\n").into_bytes();
    if let Some(authorization) = &proxy.authorization {
        head.extend_from_slice(b"Proxy-Authorization: ");
        head.extend_from_slice(authorization.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
    head.extend_from_slice(b"\r\n");
    io.write_all(&head).await?;
    io.flush().await?;
    let mut answer = Vec::new();
    // One byte at a time, because the data after the head belongs to the tunnel.
    while !answer.ends_with(b"\r\n\r\n") {
        if answer.len() > MAX_PROXY_HEAD {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the head of its answer does not end"));
        }
        answer.push(io.read_u8().await?);
    }
    let line = String::from_utf8_lossy(&answer);
    let line = line.lines().next().unwrap_or_default();
    Ok(line.chars().filter(|c| !c.is_control()).take(200).collect())
}

/// What bytes go over.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection for requests.
pub(crate) struct Stream {
    io: Box<dyn Io>,
    /// Whether requests go to a proxy, and so must name their host.
    proxied: bool,
    /// The server, and the place for a message that rejects the connection.
    refusal: Option<(String, LateTlsError)>,
}

impl Stream {
    fn record_tls_error<T>(&self, done: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let (Poll::Ready(Err(error)), Some((host, late))) = (&done, &self.refusal)
            && let Some(cause) = tls_cause(error)
        {
            let source = io::Error::new(error.kind(), cause.clone());
            let refusal = ConnectError::handshake(host, source);
            *late.lock() = Some(refusal);
        }
        done
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.proxied)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        self.record_tls_error(read)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.record_tls_error(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// The connector's own error behind the HTTP client's "client error (Connect)".
pub(crate) fn cause_of(error: &(dyn StdError + 'static)) -> Option<ConnectError> {
    let mut next = error.source();
    while let Some(cause) = next {
        if let Some(found) = cause.downcast_ref::<ConnectError>() {
            return Some(found.clone());
        }
        next = cause.source();
    }
    None
}
