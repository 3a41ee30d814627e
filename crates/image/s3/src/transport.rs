//! Signs and sends requests, retrying transient failures.

use crate::address::Address;
use crate::error::{Cause, Error, Result};
use crate::settings::{Credentials, Settings, SettingsError, variable};
use crate::xml;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::TryStreamExt;
use gantry_http_client::{Body, Config, Endpoint, Error as HttpError, Proxies, Security, Timeouts, tls};
use gantry_model::backoff::Backoff;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rusty_s3::Method;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// How long a signed request is valid. Equals the clock skew that S3 tolerates.
pub const SIGNATURE_TTL: Duration = Duration::from_secs(15 * 60);
/// How often the credentials are reloaded, so that rotated temporary credentials are picked up.
const CREDENTIALS_TTL: Duration = Duration::from_secs(30);
/// Number of bytes per read from a part file.
const CHUNK_SIZE: u64 = 64 << 10;
/// Maximum number of bytes that a connection buffers in each direction.
const MAX_BUFFER_SIZE: usize = 256 << 10;
/// Maximum number of concurrent part uploads. Each upload occupies a full connection buffer in memory.
const UPLOAD_CONCURRENCY: usize = 16;
/// Maximum size of a buffered response. A listing page is at most about 1 MB.
const MAX_RESPONSE_SIZE: usize = 16 << 20;
/// Characters that Signature Version 4 requires to be percent-encoded in a path.
const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');

/// A replayable request body.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    Bytes(Bytes),
    File { file: Arc<File>, length: u64, md5: [u8; 16] },
}

/// An unsigned request.
#[derive(Debug)]
pub(crate) struct Request<'a> {
    /// Name of the operation in error messages, such as `read`.
    pub operation: &'static str,
    pub method: Method,
    /// Object key; empty for operations on the bucket itself.
    pub key: &'a str,
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(&'static str, String)>,
    pub payload: Option<Payload>,
    /// Whether this request makes the server copy or assemble data before responding. For such a request, the
    /// server may respond with status 200 and still report an error in the body.
    pub is_work: bool,
}

impl<'a> Request<'a> {
    pub fn new(operation: &'static str, method: Method, key: &'a str) -> Request<'a> {
        Request {
            operation,
            method,
            key,
            query: Vec::new(),
            headers: Vec::new(),
            payload: None,
            is_work: false,
        }
    }

    pub fn query(mut self, name: &'static str, value: impl ToString) -> Request<'a> {
        self.query.push((name, value.to_string()));
        self.query.sort();
        self
    }

    pub fn header(mut self, name: &'static str, value: impl ToString) -> Request<'a> {
        self.headers.push((name, value.to_string()));
        self.headers.sort();
        self
    }

    /// Sets the body and its `Content-MD5`. The signature covers that checksum rather than the body itself.
    /// The server verifies the body against the checksum.
    pub fn payload(self, payload: Payload) -> Request<'a> {
        let md5 = match &payload {
            Payload::Bytes(bytes) => Md5::digest(bytes).into(),
            Payload::File { md5, .. } => *md5,
        };
        Request { payload: Some(payload), ..self }.header("content-md5", STANDARD.encode(md5))
    }

    pub fn work(self) -> Request<'a> {
        Request { is_work: true, ..self }
    }
}

/// A response with its complete body.
#[derive(Debug)]
pub(crate) struct BufferedResponse {
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// Whether an earlier attempt timed out and could still be executed by the server.
    pub has_straggler: bool,
}

/// A pooled HTTP client for one bucket.
#[derive(Debug)]
pub(crate) struct Transport {
    pub address: Address,
    /// Limits concurrent part uploads.
    parts: Semaphore,
    settings: Settings,
    /// The credentials and when they were loaded, unless they never change.
    credentials: Mutex<(Credentials, Option<Instant>)>,
    client: gantry_http_client::Transport,
}

impl Transport {
    /// Creates a client. If there are `variables`, they replace the environment for the S3 settings.
    pub fn new(
        address: &Address,
        variables: BTreeMap<String, String>,
    ) -> std::result::Result<Transport, SettingsError> {
        let settings = match variables.is_empty() {
            true => Settings::find(address, variable)?,
            false => Settings::find(address, |name| variables.get(name).cloned())?,
        };
        let client = client(address, &settings)?;
        let credentials = Mutex::new((settings.credentials.clone(), variables.is_empty().then(Instant::now)));
        let transport = Transport {
            address: address.clone(),
            parts: Semaphore::new(UPLOAD_CONCURRENCY),
            settings,
            credentials,
            client,
        };
        let sample = Request::new("", Method::Get, "");
        transport.signed(&sample).and(transport.public(&sample)).map_err(|_| SettingsError::Endpoint)?;
        Ok(transport)
    }

    fn credentials(&self) -> Credentials {
        let mut known = self.credentials.lock();
        if known.1.is_some_and(|loaded| loaded.elapsed() > CREDENTIALS_TTL) {
            match Settings::find(&self.address, variable) {
                Ok(settings) => known.0 = settings.credentials,
                Err(error) => {
                    tracing::warn!(%error, "failed to reload the S3 credentials; continuing to use the previous credentials")
                }
            }
            known.1 = Some(Instant::now());
        }
        known.0.clone()
    }

    fn signed(&self, request: &Request<'_>) -> std::result::Result<String, Cause> {
        self.sign(&self.settings.base, request)
    }

    /// Returns a presigned URL for `request` on the public endpoint.
    pub fn public(&self, request: &Request<'_>) -> std::result::Result<String, Cause> {
        self.sign(&self.settings.public_base, request)
    }

    fn sign(&self, base: &str, request: &Request<'_>) -> std::result::Result<String, Cause> {
        let url = format!("{base}{}", encoded(request.key)).parse();
        let Credentials { key, secret, token } = self.credentials();
        let url = rusty_s3::signing::sign(
            &jiff::Timestamp::now(),
            request.method,
            url.map_err(connection)?,
            &key,
            &secret,
            token.as_deref(),
            &self.settings.region,
            SIGNATURE_TTL.as_secs(),
            request.query.iter().map(|(name, value)| (*name, value.as_str())),
            request.headers.iter().map(|(name, value)| (*name, value.as_str())),
        );
        Ok(url.into())
    }

    pub fn error(&self, operation: &'static str, key: &str, cause: Cause) -> Error {
        let object = format!("s3://{}/{key}", self.address.bucket);
        Error { operation, object, server: self.settings.server.clone(), attempts: 1, cause }
    }

    /// Sends a request and buffers the response, retrying transient failures.
    pub async fn call(&self, request: &Request<'_>) -> Result<BufferedResponse> {
        let mut attempts = Attempts::default();
        loop {
            match self.once(request).await {
                Ok((headers, body)) => {
                    return Ok(BufferedResponse { headers, body, has_straggler: attempts.silent > 0 });
                }
                Err(cause) => {
                    attempts.backoff(self, self.error(request.operation, request.key, cause)).await?
                }
            }
        }
    }

    async fn once(&self, request: &Request<'_>) -> std::result::Result<(HeaderMap, Vec<u8>), Cause> {
        // Only large bodies need a permit, so small blobs do not queue behind them. No permit is held during
        // backoff.
        let is_large =
            matches!(request.payload, Some(Payload::File { length, .. }) if length > MAX_BUFFER_SIZE as u64);
        let _turn = if is_large { self.parts.acquire().await.ok() } else { None };
        let (head, body) = self.open(request).await?.into_parts();
        let body = whole(body, self.request_timeout(request)).await?;
        if request.is_work && xml::read(&body, "Error", |_| Some(())).is_ok() {
            return Err(response_error(head.status, &head.headers, &body));
        }
        Ok((head.headers, body))
    }

    fn request_timeout(&self, request: &Request<'_>) -> Duration {
        self.address.timeout.saturating_mul(if request.is_work { 10 } else { 1 })
    }

    /// Sends a request once and returns as soon as the headers of a successful response arrive.
    pub async fn open(&self, request: &Request<'_>) -> std::result::Result<Response<Incoming>, Cause> {
        let (progress, mut moved) = watch::channel(());
        let (length, body) = body(request.payload.clone(), progress.clone());
        let mut head = http::Request::builder().method(request.method.to_str()).uri(self.signed(request)?);
        if matches!(request.method, Method::Put | Method::Post) {
            head = head.header(CONTENT_LENGTH, length);
        }
        for (name, value) in &request.headers {
            head = head.header(*name, value);
        }
        let mut answer = self.client.request(head.body(body).map_err(connection)?);
        let timeout = self.request_timeout(request);
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut answer => break answer.map_err(request_failed)?,
                moved = tokio::time::timeout(timeout, moved.changed()) => if moved.is_err() {
                    return Err(Cause::Silent(timeout));
                },
            }
        };
        if answer.status().is_success() {
            return Ok(answer);
        }
        let (head, body) = answer.into_parts();
        Err(response_error(head.status, &head.headers, &whole(body, timeout).await.unwrap_or_default()))
    }
}

/// Retry state of one operation.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    failed: u32,
    silent: u32,
}

impl Attempts {
    /// Sleeps with exponential backoff (0.1 s to 5 s, plus jitter). Returns `error` instead if the request
    /// must not be retried.
    pub async fn backoff(&mut self, transport: &Transport, error: Error) -> Result<()> {
        self.failed += 1;
        let is_silent = matches!(error.cause, Cause::Silent(_));
        self.silent += u32::from(is_silent || error.status() == Some(StatusCode::GATEWAY_TIMEOUT));
        // A timeout counts as four attempts, because it is slow and callers have their own deadlines.
        if !error.cause.is_transient() || self.failed + 3 * self.silent >= transport.address.attempts {
            return Err(Error { attempts: self.failed, ..error });
        }
        tracing::debug!(error = gantry_model::error::chain(&error), "retrying an S3 request");
        let base = Backoff::from_millis(50, 5_000).delay(self.failed);
        let jitter = getrandom::u32().unwrap_or_default() % 256;
        tokio::time::sleep(base + base * jitter / 512).await;
        Ok(())
    }
}

/// Percent-encodes a key for use in a URL path.
pub(crate) fn encoded(key: &str) -> String {
    utf8_percent_encode(key, RESERVED).to_string()
}

fn client(
    address: &Address,
    settings: &Settings,
) -> std::result::Result<gantry_http_client::Transport, SettingsError> {
    let extra_roots = settings.ca.as_deref().map(tls::read_authorities).transpose()?;
    let config = Config {
        cert_dirs: Vec::new(),
        use_system_roots: extra_roots.is_none(),
        extra_roots: extra_roots.unwrap_or_default(),
        proxies: Proxies::from_env(variable)?,
        timeouts: Timeouts { connect: address.timeout, ..Timeouts::default() },
        max_buffer_size: Some(MAX_BUFFER_SIZE),
        ..Config::default()
    };
    let host = settings.base.split('/').nth(2).ok_or(SettingsError::Endpoint)?.to_owned();
    Ok(gantry_http_client::Transport::new(Endpoint { host, security: Security::Verified }, &config))
}

/// Builds the request body for `payload` and returns it with its length. When the payload is a file,
/// `progress` is notified after each chunk is sent.
fn body(payload: Option<Payload>, progress: watch::Sender<()>) -> (u64, Body) {
    let of =
        |bytes: Bytes| (bytes.len() as u64, Full::new(bytes).map_err(|never| match never {}).boxed_unsync());
    let (file, length) = match payload {
        None => return of(Bytes::new()),
        Some(Payload::Bytes(bytes)) => return of(bytes),
        Some(Payload::File { file, length, .. }) => (file, length),
    };
    // The file was just written and is in the page cache, so no blocking thread is needed.
    let pieces = (0..length).step_by(CHUNK_SIZE as usize).map(move |at| {
        progress.send_replace(());
        let mut piece = vec![0; CHUNK_SIZE.min(length - at) as usize];
        file.read_exact_at(&mut piece, at).map(|()| Bytes::from(piece))
    });
    (length, StreamBody::new(futures_util::stream::iter(pieces).map_ok(Frame::data)).boxed_unsync())
}

/// Returns the next chunk of a body, or `None` at its end.
pub(crate) async fn next_chunk(
    body: &mut Incoming,
    timeout: Duration,
) -> std::result::Result<Option<Bytes>, Cause> {
    let frame = tokio::time::timeout(timeout, body.frame()).await.map_err(|_| Cause::Silent(timeout))?;
    Ok(frame.transpose().map_err(connection)?.map(|frame| frame.into_data().unwrap_or_default()))
}

async fn whole(mut body: Incoming, timeout: Duration) -> std::result::Result<Vec<u8>, Cause> {
    let mut content = Vec::new();
    while let Some(piece) = next_chunk(&mut body, timeout).await? {
        content.extend_from_slice(&piece);
        if content.len() > MAX_RESPONSE_SIZE {
            return Err(Cause::Protocol(format!("the response body exceeds {MAX_RESPONSE_SIZE} bytes")));
        }
    }
    Ok(content)
}

fn request_failed(error: HttpError) -> Cause {
    match &error {
        HttpError::Connect { source, .. } if let Some(tls) = source.tls_error() => Cause::Tls(tls.clone()),
        _ => connection(error),
    }
}

fn connection(error: impl std::error::Error + Send + Sync + 'static) -> Cause {
    Cause::Connection(Box::new(error))
}

/// Extracts the error code and message from an error response. The rest of the response body is discarded,
/// because it may contain a copy of the signed request.
fn response_error(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Cause {
    let clean = |text: Option<String>| -> String {
        text.unwrap_or_default().chars().filter(|c| !c.is_control()).take(300).collect()
    };
    let read = xml::read(body, "Error", |node| Some((xml::text(node, "Code"), xml::text(node, "Message"))));
    let (code, message) = read.unwrap_or_default();
    let mut message = clean(message);
    let region = headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
    if let Some(region) = region.filter(|_| matches!(status.as_u16(), 301 | 307 | 400)) {
        message.push_str(&format!(" (the bucket is in the region {region})"));
    }
    Cause::Refused { status, code: clean(code), message }
}
