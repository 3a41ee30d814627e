//! One plug-in, and the calls to it: `POST /Kind.Method` with JSON both ways.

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
/// Enough for a list of 50 000 volumes.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// So many characters of a plug-in's words go into an error.
const MAX_REASON_CHARS: usize = 1000;
/// How long a call waits for a managed plug-in that is being started again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

/// A plug-in that can be called. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Plugin {
    name: Arc<str>,
    address: Arc<Address>,
    managed: Option<Arc<Managed>>,
    timeout: Duration,
    /// A permit for each call that may wait for it.
    pub(crate) call_limit: Option<Arc<Semaphore>>,
}

/// A plug-in that the engine runs, as far as its callers need to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Managed {
    /// Its name, with the tag.
    pub name: String,
    /// What it does.
    pub kinds: Vec<Kind>,
    /// The folder of the host that is its `/run/docker`.
    pub shared: PathBuf,
    /// The name of its socket in `/run/docker/plugins`.
    pub socket: String,
    /// Its user.
    pub user: u32,
    /// Its root file system on the host.
    pub rootfs: PathBuf,
    /// The folder whose mounts reach the host: its path inside, and on the host.
    pub propagated: Option<(PathBuf, PathBuf)>,
    /// Its first process, or 0 before that exists; `None` while it is disabled.
    pub pid: Option<i32>,
}

/// A path of a plug-in, on the host. A managed plug-in writes everything beneath `root`, so `inside` must be resolved
/// beneath it ([`HostPath::open`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPath {
    /// A folder of the host.
    pub root: PathBuf,
    /// The rest of the path, relative.
    pub inside: PathBuf,
}

/// An answer of which nothing is needed but its success.
#[derive(Debug, Default, Deserialize)]
pub struct EmptyResponse {}

/// Volumes and networks say `Err`, and address pools say `Error`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorResponse {
    err: String,
    error: String,
}

impl HostPath {
    /// A folder of the host.
    pub fn from_root(root: PathBuf) -> Self {
        Self { root, inside: PathBuf::new() }
    }

    /// Opens the folder. No link leads out of `root`.
    pub fn open(&self) -> Result<Root, RootError> {
        let root = Root::open(&self.root)?;
        if self.inside.as_os_str().is_empty() { Ok(root) } else { root.subroot(&self.inside) }
    }
}

impl Managed {
    /// The path inside of the folder [`Managed::shared`].
    pub const SHARED: &str = "/run/docker";
}

impl Plugin {
    pub(crate) fn found(name: &str, address: Address, timeout: Duration) -> Self {
        Self { name: name.into(), address: Arc::new(address), managed: None, timeout, call_limit: None }
    }

    /// The plug-in that listens there.
    pub fn managed(managed: Managed, timeout: Duration) -> Self {
        let socket = Path::new("plugins").join(&managed.socket);
        let address = Address::Beneath { dir: managed.shared.clone(), socket, user: managed.user };
        let name = managed.name.as_str().into();
        Self { name, address: Arc::new(address), managed: Some(Arc::new(managed)), timeout, call_limit: None }
    }

    /// Its name. That of a managed plug-in has a tag.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What the engine knows of it, if the engine runs it.
    pub fn as_managed(&self) -> Option<&Managed> {
        self.managed.as_deref()
    }

    /// How long a call may take.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The same plug-in, for calls that wait at most so long.
    pub fn within(&self, timeout: Duration) -> Self {
        Self { timeout: self.timeout.min(timeout), ..self.clone() }
    }

    /// Where an absolute path of the plug-in is on the host.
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

    /// Whether it takes connections now.
    pub async fn listens(&self) -> bool {
        self.address.connect().await.is_ok()
    }

    /// Ends well if it takes connections, or soon does.
    pub(crate) async fn reach(&self) -> Result<()> {
        self.connect_in_time().await.map(drop).map_err(|source| self.failed("give something back", source))
    }

    /// Makes a call, such as `VolumeDriver.Mount`. The answer is read as Go reads it: keys count in any case.
    pub async fn call<A: DeserializeOwned>(&self, method: &str, request: &impl Serialize) -> Result<A> {
        let request = serde_json::to_vec(request).map_err(|error| self.invalid(method, error))?;
        let answer = async { read(self.exchange(method, request).await?) };
        answer.await.map_err(|source| self.failed(method, source))
    }

    /// Makes a call whose answer is a stream of any length. `patience` is for its beginning, and for each piece.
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

    /// The error for an answer that cannot be true.
    pub fn invalid(&self, method: &str, reason: impl ToString) -> Error {
        self.failed(method, Failure::Invalid(shortened(&reason.to_string())))
    }

    fn failed(&self, method: &str, source: Failure) -> Error {
        Error::Call { plugin: self.name.to_string(), method: method.to_owned(), source }
    }

    fn exchange<'a>(
        &'a self,
        method: &'a str,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<(StatusCode, Bytes), Failure>> {
        Box::pin(async move {
            let permit = self.call_limit.as_deref().map(Semaphore::try_acquire).transpose();
            let _permit = permit
                .map_err(|_| self.unreachable(std::io::Error::other("too many calls wait for its answer")))?;
            let (began, connection) = (Instant::now(), self.connect_in_time().await?);
            let left = self.timeout.saturating_sub(began.elapsed());
            let answer = tokio::time::timeout(left, post(connection, method, body)).await;
            answer.map_err(|_| Failure::Silent(self.timeout))?
        })
    }

    fn unreachable(&self, source: std::io::Error) -> Failure {
        Failure::Unreachable { address: self.address.to_string(), source }
    }

    async fn connect_in_time(&self) -> Result<Box<dyn Connection>, Failure> {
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

/// The task that serves a connection. Dropping it ends the connection.
type Driver = AbortOnDropHandle<hyper::Result<()>>;

/// An answer that comes in pieces.
#[derive(Debug)]
pub struct Stream {
    plugin: Plugin,
    method: String,
    timeout: Duration,
    body: Incoming,
    _driver: Driver,
}

impl Stream {
    /// The next bytes; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let failure = match tokio::time::timeout(self.timeout, self.body.frame()).await {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(frame))) => return Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => Failure::Broken(error.into()),
            Err(_) => Failure::Silent(self.timeout),
        };
        Err(self.plugin.failed(&self.method, failure))
    }

    /// The error for bytes that cannot be true.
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
    // Plug-ins with servers of their own are tested with Go's spelling only.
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

/// A plug-in's words as one line, for a terminal or a log.
fn shortened(words: &str) -> String {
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
        assert_eq!(answer(404, "404 page not found"), "it does not know this call");
        assert_eq!(answer(502, "boom"), "status 502 Bad Gateway boom");
        assert!(answer(200, "<html>").starts_with("invalid answer"));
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
