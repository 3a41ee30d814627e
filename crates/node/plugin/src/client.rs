//! The plugin client. A call is a `POST /Kind.Method` with JSON request and response bodies.

use crate::address::{Address, Connection};
use crate::error::{Error, Failure, Result};
use crate::kind::Kind;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_linux::root::{Root, RootError};
use gantry_model::json;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// Maximum response size, enough for a list of 50,000 volumes.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// Maximum length of plugin-supplied text in an error message.
const MAX_REASON_CHARS: usize = 1000;
/// Maximum time that a call waits for a managed plugin to restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle for calling a plugin. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Plugin {
    name: Arc<str>,
    address: Arc<Address>,
    managed: Option<Arc<Managed>>,
    timeout: Duration,
    /// The limit on concurrent calls to this plugin, if any.
    pub(crate) call_limit: Option<Arc<Semaphore>>,
}

/// Runtime information about a managed plugin (a plugin that the engine runs itself).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Managed {
    /// The plugin name, including its tag.
    pub name: String,
    /// The interfaces that the plugin implements.
    pub kinds: Vec<Kind>,
    /// The host directory mounted at `/run/docker` in the plugin.
    pub shared: PathBuf,
    /// The socket's file name in `/run/docker/plugins`.
    pub socket: String,
    /// The user ID that the plugin runs as.
    pub user: u32,
    /// Host path of the plugin's root file system.
    pub rootfs: PathBuf,
    /// The directory whose mounts propagate to the host, as (path inside the plugin, path on the host).
    pub propagated: Option<(PathBuf, PathBuf)>,
    /// PID of the plugin's init process. The value is `Some(0)` if the process has not started yet, and
    /// `None` if the plugin is disabled.
    pub pid: Option<i32>,
}

/// The host location of a path reported by a plugin. `inside` is relative to `root`. A managed plugin can
/// create symlinks anywhere under `root`, so always open the path with [`HostPath::open`] instead of joining
/// the two parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPath {
    /// The host directory that `inside` is resolved against and cannot escape.
    pub root: PathBuf,
    /// The path relative to `root`.
    pub inside: PathBuf,
}

/// A response whose content is ignored.
#[derive(Debug, Default, Deserialize)]
pub struct EmptyResponse {}

/// The error fields of a response. Volume and network plugins use `Err`, and IPAM plugins use `Error`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorResponse {
    err: String,
    error: String,
}

impl HostPath {
    /// Creates a path that refers to `root` itself.
    pub fn from_root(root: PathBuf) -> Self {
        Self { root, inside: PathBuf::new() }
    }

    /// Opens the directory without letting symlinks escape `root`.
    ///
    /// # Errors
    ///
    /// Fails if `root` cannot be opened or `inside` does not resolve to a directory beneath it.
    pub fn open(&self) -> Result<Root, RootError> {
        let root = Root::open(&self.root)?;
        if self.inside.as_os_str().is_empty() { Ok(root) } else { root.subroot(&self.inside) }
    }
}

impl Managed {
    /// The mount point of [`Managed::shared`] inside the plugin.
    pub const SHARED: &str = "/run/docker";
}

impl Plugin {
    pub(crate) fn found(name: &str, address: Address, timeout: Duration) -> Self {
        Self { name: name.into(), address: Arc::new(address), managed: None, timeout, call_limit: None }
    }

    /// Creates a handle for a managed plugin.
    pub fn managed(managed: Managed, timeout: Duration) -> Self {
        let socket = Path::new("plugins").join(&managed.socket);
        let address = Address::Beneath { dir: managed.shared.clone(), socket, user: managed.user };
        let name = managed.name.as_str().into();
        Self { name, address: Arc::new(address), managed: Some(Arc::new(managed)), timeout, call_limit: None }
    }

    /// Returns the plugin name, which includes a tag for managed plugins.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the plugin's runtime information, or `None` if it is not managed.
    pub fn as_managed(&self) -> Option<&Managed> {
        self.managed.as_deref()
    }

    /// Returns the timeout for each call.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a handle whose call timeout is capped at `timeout`.
    pub fn within(&self, timeout: Duration) -> Self {
        Self { timeout: self.timeout.min(timeout), ..self.clone() }
    }

    /// Maps an absolute path inside the plugin to its location on the host.
    pub fn host_path(&self, path: &Path) -> HostPath {
        let mounts = self.managed.iter().flat_map(|managed| {
            let propagated = managed.propagated.as_ref().map(|(inside, host)| (inside.as_path(), host));
            let others = [(Path::new(Managed::SHARED), &managed.shared), (Path::new("/"), &managed.rootfs)];
            propagated.into_iter().chain(others)
        });
        let mut places = mounts.filter_map(|(inside, host)| Some((host, path.strip_prefix(inside).ok()?)));
        match places.next() {
            Some((root, inside)) => HostPath { root: root.clone(), inside: inside.to_owned() },
            None => HostPath { root: "/".into(), inside: path.strip_prefix("/").unwrap_or(path).to_owned() },
        }
    }

    /// Returns whether the plugin is accepting connections.
    pub async fn listens(&self) -> bool {
        self.address.connect().await.is_ok()
    }

    /// Checks that the plugin accepts connections, waiting briefly if a managed plugin is restarting.
    pub(crate) async fn reach(&self) -> Result<()> {
        self.connect_in_time().await.map(drop).map_err(|source| self.failed("cleanup", source))
    }

    /// Calls a method such as `VolumeDriver.Mount`. As in Go, response keys are matched case-insensitively.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Call`] if the plugin is unreachable or overloaded, times out, reports an error, or
    /// sends a truncated, oversized or invalid response.
    pub async fn call<A: DeserializeOwned>(&self, method: &str, request: &impl Serialize) -> Result<A> {
        let request = serde_json::to_vec(request).map_err(|error| self.invalid(method, error))?;
        let answer = async { read(self.exchange(method, request).await?) };
        answer.await.map_err(|source| self.failed(method, source))
    }

    /// Calls a method that returns a stream of unlimited length. `timeout` applies to the response headers
    /// and to each chunk.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Call`] if the plugin is unreachable, closes the connection, times out or responds
    /// with a status other than 200.
    pub async fn stream(&self, method: &str, request: &impl Serialize, timeout: Duration) -> Result<Stream> {
        let request = serde_json::to_vec(request).map_err(|error| self.invalid(method, error))?;
        let begun = async {
            let (answer, driver) = ask(self.connect_in_time().await?, method, request).await?;
            if answer.status() != StatusCode::OK {
                return Err(read::<EmptyResponse>(read_body(answer).await?)
                    .err()
                    .unwrap_or(Failure::Unknown));
            }
            let (plugin, method) = (self.clone(), method.to_owned());
            Ok(Stream { plugin, method, timeout, body: answer.into_body(), _driver: driver })
        };
        let begun = tokio::time::timeout(timeout, begun).await.unwrap_or(Err(Failure::Silent(timeout)));
        begun.map_err(|source| self.failed(method, source))
    }

    /// Creates an error for an invalid response to `method`.
    pub fn invalid(&self, method: &str, reason: impl ToString) -> Error {
        self.failed(method, Failure::Invalid(shortened(&reason.to_string())))
    }

    pub(crate) fn failed(&self, method: &str, source: Failure) -> Error {
        Error::Call { plugin: self.name.to_string(), method: method.to_owned(), source }
    }

    fn exchange<'a>(
        &'a self,
        method: &'a str,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<(StatusCode, Bytes), Failure>> {
        Box::pin(async move {
            let permit = self.call_limit.as_deref().map(Semaphore::try_acquire).transpose();
            let _permit =
                permit.map_err(|_| self.unreachable(std::io::Error::other("too many calls are pending")))?;
            let (began, connection) = (Instant::now(), self.connect_in_time().await?);
            let left = self.timeout.saturating_sub(began.elapsed());
            let answer = tokio::time::timeout(left, post(connection, method, body)).await;
            answer.map_err(|_| Failure::Silent(self.timeout))?
        })
    }

    fn unreachable(&self, source: std::io::Error) -> Failure {
        Failure::Unreachable { address: self.address.to_string(), source }
    }

    pub(crate) async fn connect_in_time(&self) -> Result<Box<dyn Connection>, Failure> {
        let connected = tokio::time::timeout(self.timeout, self.connect()).await;
        connected.unwrap_or_else(|late| Err(late.into())).map_err(|source| self.unreachable(source))
    }

    async fn connect(&self) -> std::io::Result<Box<dyn Connection>> {
        use std::io::ErrorKind::{ConnectionRefused, NotFound};
        let end = Instant::now() + RESTART_TIMEOUT.min(self.timeout / 2);
        loop {
            match self.address.connect().await {
                Err(error)
                    if self.managed.is_some() && matches!(error.kind(), ConnectionRefused | NotFound) =>
                {
                    if Instant::now() > end {
                        return Err(error);
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                other => return other,
            }
        }
    }
}

/// The task that drives a connection. Dropping it closes the connection.
type Driver = AbortOnDropHandle<hyper::Result<()>>;

/// A streaming response body.
#[derive(Debug)]
pub struct Stream {
    plugin: Plugin,
    method: String,
    timeout: Duration,
    body: Incoming,
    _driver: Driver,
}

impl Stream {
    /// Returns the next chunk, or `None` at the end of the stream.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Call`] if the connection fails or no data arrives within the timeout.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let failure = match tokio::time::timeout(self.timeout, self.body.frame()).await {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(frame))) => return Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => Failure::Broken(error.into()),
            Err(_) => Failure::Silent(self.timeout),
        };
        Err(self.plugin.failed(&self.method, failure))
    }

    /// Creates an error for invalid data in the stream.
    pub fn invalid(&self, reason: impl ToString) -> Error {
        self.plugin.invalid(&self.method, reason)
    }
}

async fn post(
    connection: Box<dyn Connection>,
    method: &str,
    body: Vec<u8>,
) -> Result<(StatusCode, Bytes), Failure> {
    let (answer, _driver) = ask(connection, method, body).await?;
    read_body(answer).await
}

async fn ask(
    connection: Box<dyn Connection>,
    method: &str,
    body: Vec<u8>,
) -> Result<(Response<Incoming>, Driver), Failure> {
    let broken = |error: hyper::Error| Failure::Broken(error.into());
    let mut builder = hyper::client::conn::http1::Builder::new();
    // Plugins with hand-written HTTP servers are only tested against Go's header capitalization.
    builder.title_case_headers(true);
    let (mut sender, driver) = builder.handshake(TokioIo::new(connection)).await.map_err(broken)?;
    let driver = AbortOnDropHandle::new(tokio::spawn(driver));
    let request = Request::post(format!("/{method}"))
        .header(header::HOST, "plugin.moby.localhost")
        .header(header::ACCEPT, MEDIA_TYPE)
        .header(header::CONTENT_TYPE, MEDIA_TYPE)
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| Failure::Broken(error.into()))?;
    Ok((sender.send_request(request).await.map_err(broken)?, driver))
}

async fn read_body(answer: Response<Incoming>) -> Result<(StatusCode, Bytes), Failure> {
    let (head, body) = answer.into_parts();
    match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
        Ok(body) => Ok((head.status, body.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => Err(Failure::TooLong(MAX_RESPONSE_BYTES)),
        Err(error) => Err(Failure::Broken(error)),
    }
}

fn read<A: DeserializeOwned>((status, body): (StatusCode, Bytes)) -> Result<A, Failure> {
    let text: &[u8] = if body.trim_ascii().is_empty() { b"{}" } else { &body };
    let warning = json::from_slice::<ErrorResponse>(text).unwrap_or_default();
    if let Some(reason) = [warning.err, warning.error].iter().find(|reason| !reason.is_empty()) {
        return Err(Failure::Refused(shortened(reason)));
    }
    match status {
        StatusCode::OK => {
            json::from_slice(text).map_err(|error| Failure::Invalid(shortened(&error.to_string())))
        }
        StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED => Err(Failure::Unknown),
        _ => Err(Failure::Refused(shortened(&format!("status {status} {}", String::from_utf8_lossy(&body))))),
    }
}

/// Sanitizes and truncates plugin-supplied text to a single line for terminals and logs.
pub(crate) fn shortened(words: &str) -> String {
    let mut rest = words.trim().chars().map(|letter| if letter.is_control() { ' ' } else { letter });
    let mut line: String = rest.by_ref().take(MAX_REASON_CHARS).collect();
    line.extend(rest.next().map(|_| '…'));
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, body: &str) -> String {
        let status = StatusCode::from_u16(status).unwrap();
        let read = read::<EmptyResponse>((status, Bytes::from(body.to_owned())));
        read.map_or_else(|failure| failure.to_string(), |_| "ok".to_owned())
    }

    #[test]
    fn a_refusal_is_known_in_each_of_its_forms() {
        for success in ["", "{}", "null", r#"{"Err":""}"#, r#"{"Err":null,"More":1}"#] {
            assert_eq!(answer(200, success), "ok", "{success}");
        }
        assert_eq!(answer(200, r#"{"err":"full"}"#), "full");
        assert_eq!(answer(500, r#"{"Error":"no\npool"}"#), "no pool");
        assert_eq!(answer(404, r#"{"Err":"no such volume"}"#), "no such volume");
        assert_eq!(answer(404, "404 page not found"), "method not implemented");
        assert_eq!(answer(502, "boom"), "status 502 Bad Gateway boom");
        assert!(answer(200, "<html>").starts_with("invalid response"));
        assert_eq!(answer(500, &"x".repeat(5000)).chars().count(), MAX_REASON_CHARS + 1);
    }

    #[test]
    fn a_path_of_a_managed_plugin_lies_beneath_one_of_its_directories() {
        let managed = Managed {
            name: "p:latest".into(),
            kinds: Vec::new(),
            shared: "/shared".into(),
            socket: "p.sock".into(),
            user: 0,
            rootfs: "/rootfs".into(),
            propagated: Some(("/mnt/volumes".into(), "/propagated".into())),
            pid: None,
        };
        let plugin = Plugin::managed(managed, Duration::ZERO);
        for (path, root, inside) in [
            ("/mnt/volumes/a", "/propagated", "a"),
            ("/mnt/volumes2", "/rootfs", "mnt/volumes2"),
            ("/run/docker/logging/x", "/shared", "logging/x"),
        ] {
            assert_eq!(
                plugin.host_path(Path::new(path)),
                HostPath { root: root.into(), inside: inside.into() }
            );
        }
    }
}
