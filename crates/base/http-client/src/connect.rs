//! Connection setup: TCP, an optional proxy, and TLS.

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

/// Maximum size of a proxy's response headers, in bytes.
const MAX_PROXY_HEAD: usize = 16 * 1024;

/// An error establishing a connection.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The URL has no host, or the host is not a valid TLS server name.
    #[error("invalid host {0:?}")]
    Address(String),
    /// A network error, such as a failed DNS lookup, a refused connection or a missing route.
    #[error(transparent)]
    Reach(Arc<io::Error>),
    /// The host resolves to a local or private address, and only public addresses are allowed.
    #[error("{0} is a local or private network address, and only public addresses are allowed")]
    NotPublic(String),
    /// The proxy is unreachable.
    #[error("failed to connect to proxy {proxy}")]
    Proxy {
        /// The proxy's URL, without credentials.
        proxy: String,
        /// The underlying network error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The proxy rejected the `CONNECT` request.
    #[error("proxy {proxy} refused to open a tunnel to {target}: {answer}")]
    Tunnel {
        /// The proxy's URL, without credentials.
        proxy: String,
        /// The tunnel's destination, as `host:port`.
        target: String,
        /// The status line of the proxy's response.
        answer: String,
    },
    /// A step of the connection setup timed out.
    #[error("{step} with {host} timed out after {seconds}s")]
    Timeout {
        /// The step that timed out, such as `TLS handshake`.
        step: &'static str,
        /// The server or proxy that did not respond.
        host: String,
        /// The timeout, in seconds.
        seconds: u64,
    },
    /// The server does not speak TLS.
    #[error(
        "{host} did not respond with TLS. If this registry uses plain HTTP, add the registry to the \
         daemon's insecure registries (--insecure-registry {host})"
    )]
    NotTls {
        /// The server, as `host[:port]`.
        host: String,
        /// The underlying TLS error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The server's certificate is signed by an untrusted CA.
    #[error(
        "failed to verify the certificate of {host}: certificate signed by unknown authority. To trust the \
         authority, save the CA certificate as /etc/gantry/certs.d/{host}/ca.crt"
    )]
    Authority {
        /// The server, as `host[:port]`.
        host: String,
        /// The underlying TLS error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The TLS handshake failed for a reason that has no dedicated variant. Examples are a hostname mismatch,
    /// an expired certificate and a rejection by the server.
    #[error("TLS handshake with {host} failed")]
    Handshake {
        /// The server, as `host[:port]`.
        host: String,
        /// The underlying TLS or network error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The certificates configured for the server could not be loaded.
    #[error("failed to set up TLS for {host}")]
    Trust {
        /// The server, as `host[:port]`.
        host: String,
        /// The error from loading the certificates.
        #[source]
        source: Arc<TrustError>,
    },
}

impl ConnectError {
    /// Returns whether a retry may succeed, as after a reset or a TCP timeout. Refused connections, bad
    /// certificates and unknown hostnames are permanent and should be reported immediately.
    pub(crate) fn is_transient(&self) -> bool {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, TimedOut};
        match self {
            ConnectError::Reach(source) | ConnectError::Handshake { source, .. } => {
                matches!(source.kind(), ConnectionAborted | ConnectionReset | TimedOut)
            }
            _ => false,
        }
    }

    /// If the handshake failed because of a TLS error, returns that error. Returns `None` for network errors.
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
            // A CA with the same name but a different key results in `BadSignature`.
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => ConnectError::Authority { host, source },
            Some(rustls::Error::InvalidMessage(_)) => ConnectError::NotTls { host, source },
            _ => ConnectError::Handshake { host, source },
        }
    }
}

/// Returns the TLS error wrapped in `error`, or `None` for a network error.
fn tls_cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|cause| cause.downcast_ref())
}

type Result<T> = std::result::Result<T, ConnectError>;

/// Opens the connections of one `Transport`.
pub(crate) struct Connector {
    config: Config,
    endpoint: Endpoint,
    /// TLS configuration for the endpoint itself.
    own: OnceLock<Arc<ClientConfig>>,
    /// TLS configuration for servers other than the endpoint, such as a registry's token server or storage
    /// backend. These servers do not receive the client certificate.
    others: OnceLock<Arc<ClientConfig>>,
    /// TLS configuration for servers that are not the endpoint and are configured as insecure registries. For
    /// those servers, it replaces `others`.
    insecure: OnceLock<Arc<ClientConfig>>,
    /// The most recent TLS error received after a completed handshake.
    late: LateTlsError,
}

/// A shared slot for a TLS error that arrives after the handshake.
///
/// In TLS 1.3, the client completes the handshake before the server verifies the client certificate. A
/// rejection therefore arrives later, and hyper reports it only as a closed connection.
type LateTlsError = Arc<Mutex<Option<ConnectError>>>;

/// The destination of a connection.
struct Target<'a> {
    tls: bool,
    host: &'a str,
    port: u16,
    /// `host[:port]` as written in the URL.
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

/// Opens a TCP connection for another protocol than HTTP. It uses no proxy.
///
/// # Errors
///
/// Fails if the host cannot be resolved or reached in time, or if [`Config::is_public_only`] forbids it.
pub async fn connect(host: &str, port: u16, config: &Config) -> Result<TcpStream> {
    let endpoint = Endpoint { host: host.to_owned(), security: Security::Plain };
    Connector::new(endpoint, config.clone()).direct(&Target { tls: false, host, port, authority: host }).await
}

impl Connector {
    pub fn new(endpoint: Endpoint, config: Config) -> Connector {
        let (own, others, insecure, late) = Default::default();
        Connector { config, endpoint, own, others, insecure, late }
    }

    /// If the server rejected a connection after the TLS handshake, returns the resulting error. Each error
    /// is returned only once.
    pub fn late_tls_error(&self) -> Option<ConnectError> {
        self.late.lock().take()
    }

    /// If `uri` uses plain HTTP and is reached through a proxy with credentials, returns the value for the
    /// `Proxy-Authorization` header.
    pub fn plain_proxy(&self, uri: &Uri) -> Option<HeaderValue> {
        let target = Target::from_uri(uri).ok().filter(|target| !target.tls)?;
        self.config.proxies.choose(false, target.host, target.port)?.authorization.clone()
    }

    /// Opens a connection for requests to `uri`.
    pub async fn open(&self, uri: &Uri) -> Result<TokioIo<Stream>> {
        let target = Target::from_uri(uri)?;
        let proxy = self.config.proxies.choose(target.tls, target.host, target.port);
        let io = match proxy {
            None => Box::new(self.direct(&target).await?),
            Some(proxy) if self.config.is_public_only => match self.public(&target).await {
                // Behind a proxy, external names often resolve only on the proxy.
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

    /// Probes whether an insecure registry supports TLS.
    pub async fn has_tls(&self, host: &str) -> Result<bool> {
        let address = format!("https://{host}/");
        let uri: Uri = address.parse().map_err(|_| ConnectError::Address(host.to_owned()))?;
        match self.open(&uri).await {
            Ok(_) => Ok(true),
            Err(ConnectError::Handshake { source, .. }) => Ok(tls_cause(&source).is_some()),
            // A plain HTTP server either responds in plain text or waits for the rest of the request.
            Err(ConnectError::NotTls { .. } | ConnectError::Timeout { step: HANDSHAKE, .. }) => Ok(false),
            // Plain HTTP may use a different port or proxy. Otherwise it fails with the same error.
            Err(ConnectError::Reach(_) | ConnectError::Proxy { .. } | ConnectError::Tunnel { .. }) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn direct(&self, target: &Target<'_>) -> Result<TcpStream> {
        if self.config.is_public_only {
            // Connect to the checked addresses. Resolving the name again would allow DNS rebinding.
            return self.tcp(target.host, &self.public(target).await?).await;
        }
        self.dial(target.host, target.port).await
    }

    /// Resolves `target`, failing unless all of its addresses are public.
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

    /// Tries to connect to each address in order. Each address gets an equal share of the connect timeout, so
    /// that one unreachable address cannot use up the whole timeout.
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

    /// Connects to the proxy, and opens a tunnel through it if the target uses TLS.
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

/// Sends a `CONNECT` request (RFC 9110, section 9.3.6) and returns the response's status line.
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
    // Read one byte at a time, because any data after the headers belongs to the tunnel.
    while !answer.ends_with(b"\r\n\r\n") {
        if answer.len() > MAX_PROXY_HEAD {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "response headers are too large"));
        }
        answer.push(io.read_u8().await?);
    }
    let line = String::from_utf8_lossy(&answer);
    let line = line.lines().next().unwrap_or_default();
    Ok(line.chars().filter(|c| !c.is_control()).take(200).collect())
}

/// A bidirectional byte stream.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// An established connection, as passed to hyper.
pub(crate) struct Stream {
    io: Box<dyn Io>,
    /// Whether requests are sent to a proxy and therefore need an absolute URL.
    proxied: bool,
    /// For a TLS connection, the server's name and a shared error slot. If a TLS error arrives after the
    /// handshake, the error is stored in the slot. `None` if the connection does not use TLS.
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

/// Finds the [`ConnectError`] behind hyper's generic "client error (Connect)".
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
