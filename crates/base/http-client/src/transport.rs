//! HTTP/1.1 requests over pooled connections.

use futures_util::future::BoxFuture;
use std::error::Error as StdError;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use gantry_model::url::without_secrets as shown;
use http::header::{HOST, HeaderMap, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use http::{Method, Request, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_util::io::ReaderStream;

use crate::config::{Config, Endpoint, Security, Timeouts};
use crate::connect::{ConnectError, Connector, Stream, cause_of, whole_seconds};
use crate::error::{Error, Result};

/// How long the pool keeps an idle connection open. This is shorter than Amazon S3's idle timeout of 20
/// seconds.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A response whose body has not been read yet.
pub type Response = http::Response<Incoming>;

/// A stream of bytes.
pub type ChunkStream = BoxStream<'static, io::Result<Bytes>>;

/// A request body that can be sent more than once.
#[derive(Debug)]
pub enum Upload {
    /// No body.
    Empty,
    /// A body in memory.
    Bytes(Bytes),
    /// A request body read from a file.
    File {
        /// Path of the file to send.
        path: PathBuf,
        /// File size in bytes.
        size: u64,
        /// Progress channel, updated with the number of bytes sent so far.
        sent: watch::Sender<u64>,
    },
    /// A request body read from a stream.
    Stream {
        /// Opens the stream.
        source: Source,
        /// Total length of the stream in bytes.
        size: u64,
        /// Progress channel, updated with the number of bytes sent so far.
        sent: watch::Sender<u64>,
    },
}

/// A function that opens a fresh body stream for each attempt.
pub struct Source(pub Box<dyn Fn() -> ChunkStream + Send + Sync>);

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Source")
    }
}

/// A request body.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

impl Upload {
    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Upload::Empty => 0,
            Upload::Bytes(bytes) => bytes.len() as u64,
            Upload::File { size, .. } | Upload::Stream { size, .. } => *size,
        }
    }

    fn body(&self) -> io::Result<Body> {
        match self {
            Upload::Empty => Ok(Empty::new().map_err(|never| match never {}).boxed_unsync()),
            Upload::Bytes(bytes) => {
                Ok(Full::new(bytes.clone()).map_err(|never| match never {}).boxed_unsync())
            }
            Upload::File { path, sent, .. } => {
                let file = tokio::fs::File::from_std(File::open(path)?);
                Ok(counted(ReaderStream::with_capacity(file, 128 * 1024).boxed(), sent.clone()))
            }
            Upload::Stream { source, sent, .. } => Ok(counted(source.0(), sent.clone())),
        }
    }
}

fn counted(pieces: ChunkStream, sent: watch::Sender<u64>) -> Body {
    sent.send_replace(0);
    let frames = pieces.map(move |piece| {
        let piece = piece?;
        sent.send_modify(|count| *count += piece.len() as u64);
        Ok(Frame::data(piece))
    });
    StreamBody::new(frames).boxed_unsync()
}

/// An HTTP/1.1 client with a connection pool.
pub struct Transport {
    client: Client<tower::util::BoxCloneSyncService<Uri, TokioIo<Stream>, ConnectError>, Body>,
    connector: Arc<Connector>,
    endpoint: Endpoint,
    timeouts: Timeouts,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl Transport {
    /// Creates a transport for `endpoint`. The transport can also connect to other servers, such as redirect
    /// targets, but never presents the client certificate to them.
    pub fn new(endpoint: Endpoint, config: &Config) -> Transport {
        let connector = Arc::new(Connector::new(endpoint.clone(), config.clone()));
        let opener = Arc::clone(&connector);
        let service = tower::service_fn(move |uri: Uri| {
            let opener = Arc::clone(&opener);
            async move { opener.open(&uri).await }
        });
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_idle_timeout(POOL_IDLE_TIMEOUT).pool_timer(TokioTimer::new());
        if let Some(size) = config.max_buffer_size {
            builder.http1_max_buf_size(size);
        }
        let client = builder.build(tower::util::BoxCloneSyncService::new(service));
        Transport { client, connector, endpoint, timeouts: config.timeouts }
    }

    /// Returns the timeout for the response headers and for each chunk of the body.
    pub fn response_timeout(&self) -> Duration {
        self.timeouts.response
    }

    /// Returns the endpoint's scheme, `http` or `https`. An insecure endpoint is probed for TLS support.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Connect`] if the probe is inconclusive, for example because the connection times out
    /// or the certificates cannot be loaded.
    pub async fn scheme(&self) -> Result<&'static str> {
        let host = &self.endpoint.host;
        match self.endpoint.security {
            Security::Verified => Ok("https"),
            Security::Plain => Ok("http"),
            Security::Unverified => match self.connector.has_tls(host).await {
                Ok(tls) => Ok(if tls { "https" } else { "http" }),
                Err(source) => Err(Error::Connect { host: host.clone(), source }),
            },
        }
    }

    /// Sends a request and waits for the response headers. Does not check the status or follow redirects.
    ///
    /// # Errors
    ///
    /// Fails if `url` is invalid, a timeout expires, or the connection cannot be established or is lost.
    pub fn send<'a>(
        &'a self,
        method: &'a Method,
        url: &'a str,
        headers: HeaderMap,
        body: &'a Upload,
    ) -> BoxFuture<'a, Result<Response>> {
        Box::pin(async move {
            let unreadable = |error: io::Error| Error::Broken {
                method: method.clone(),
                url: shown(url),
                source: error.into(),
            };
            let mut request = Request::new(body.body().map_err(unreadable)?);
            *request.method_mut() = method.clone();
            *request.uri_mut() = url.parse().map_err(|_| Error::invalid(url, "invalid URL"))?;
            *request.headers_mut() = headers;
            let response = self.request(request);
            let timeouts = self.timeouts;
            let response = match body {
                Upload::File { sent, .. } | Upload::Stream { sent, .. } => {
                    while_moving(timeouts.upload, sent.subscribe(), response).await
                }
                _ => tokio::time::timeout(timeouts.response, response).await.map_err(|_| timeouts.response),
            };
            response.map_err(|limit| Error::Timeout {
                method: method.clone(),
                url: shown(url),
                seconds: whole_seconds(limit),
            })?
        })
    }

    /// Like [`Transport::send`], but applies only the connect timeout. Intended for callers that enforce
    /// their own deadline.
    ///
    /// # Errors
    ///
    /// Fails if the connection cannot be established or is lost.
    pub fn request(&self, mut request: Request<Body>) -> BoxFuture<'_, Result<Response>> {
        Box::pin(async move {
            let (method, uri) = (request.method().clone(), request.uri().clone());
            let authority = uri.authority().map_or("", |authority| authority.as_str());
            let host = authority.rsplit('@').next().unwrap_or_default().to_owned();
            let headers = request.headers_mut();
            headers.insert(USER_AGENT, HeaderValue::from_static("gantry"));
            headers.extend(HeaderValue::from_str(&host).ok().map(|value| (HOST, value)));
            headers.extend(self.connector.plain_proxy(&uri).map(|value| (PROXY_AUTHORIZATION, value)));
            self.client.request(request).await.map_err(|error| {
                match cause_of(&error).or_else(|| self.connector.late_tls_error()) {
                    Some(source) => Error::Connect { host, source },
                    None => Error::Broken { method, url: shown(&uri.to_string()), source: error.into() },
                }
            })
        })
    }
}

/// Waits for the response, timing out only if the upload makes no progress for `limit`.
async fn while_moving<F: Future>(
    limit: Duration,
    mut sent: watch::Receiver<u64>,
    answer: F,
) -> std::result::Result<F::Output, Duration> {
    tokio::pin!(answer);
    loop {
        tokio::select! {
            answer = &mut answer => return Ok(answer),
            moved = tokio::time::timeout(limit, sent.changed()) => {
                // The sender lives as long as the upload, so only the timeout can end the wait.
                if moved.is_err() {
                    return Err(limit);
                }
            }
        }
    }
}

/// Sends one request over a connected stream, such as a Unix socket, and waits for the response headers.
/// Unless the connection is upgraded, it is closed at the end of the response body.
///
/// # Errors
///
/// Fails if the connection breaks or the response is not HTTP.
pub async fn send_over<B>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<B>,
) -> hyper::Result<Response>
where
    B: hyper::body::Body<Data: Send, Error: Into<Box<dyn StdError + Send + Sync>>> + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Connection errors reach the caller through the response.
    gantry_task::spawn(connection.with_upgrades());
    sender.send_request(request).await
}
