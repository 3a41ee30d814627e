//! `POST /deploy`: runs an application from a Compose file, says what that would change, or does something else with a whole
//! application, such as removing it.
//!
//! The command line knows how to do that. So this node runs it as the actor, and passes its words on.

mod jail;

pub use jail::confine;

use crate::Dashboard;
use crate::{Session, Site};
use axum::Extension;
use axum::extract::State;
use bytes::Bytes;
use futures_util::StreamExt;
use gantry_auth::Principal;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::container::check_name;
use gantry_rbac::{Kind, Verb};
use http::StatusCode;
use jail::Jail;
use parking_lot::Mutex;
use serde::Deserialize;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

/// So many pieces of a command's words wait for the browser.
const OUTPUT_QUEUE_SIZE: usize = 64;
/// How long a command waits for a browser that takes no words.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// So many commands of one limited user run at a time. Each is a process of the manager.
const MAX_COMMANDS_PER_USER: usize = 4;

/// The names of the limited users whose commands run, once for each command.
static RUNNING: Mutex<Vec<Weak<str>>> = Mutex::new(Vec::new());

/// What to do with an application.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// Run it from its Compose file.
    #[default]
    Up,
    /// Only say what that would change.
    Preview,
    /// Return to an earlier release.
    Rollback,
    /// End its containers.
    Stop,
    /// Run them again.
    Start,
    /// Replace them, one after the other.
    Restart,
    /// Remove it.
    Down,
}

/// The application, and what it needs for the act.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployRequest {
    name: String,
    act: Action,
    /// The Compose file, for [`Action::Up`] and [`Action::Preview`].
    file: String,
    /// The release to return to.
    release: u64,
    /// Whether its volumes are removed, too.
    volumes: bool,
}

impl DeployRequest {
    /// The command that does it.
    fn args(&self) -> Vec<String> {
        let name = format!("--project-name={}", self.name);
        let release = self.release.to_string();
        let words: &[&str] = match self.act {
            Action::Up => &["up", "--file=-", &name],
            Action::Preview => &["up", "--file=-", &name, "--dry-run"],
            Action::Rollback => &["rollback", &name, &release],
            Action::Stop => &["compose", &name, "stop"],
            Action::Start => &["compose", &name, "start"],
            Action::Restart => &["compose", &name, "restart"],
            Action::Down if self.volumes => &["down", &name, "--volumes"],
            Action::Down => &["down", &name],
        };
        words.iter().map(|word| (*word).to_owned()).collect()
    }
}

/// Answers with the words of the command, and at the end with its exit status.
pub async fn deploy(
    State(Site { dashboard, .. }): State<Site>,
    Extension(session): Extension<Session>,
    Json(order): Json<DeployRequest>,
) -> Reply {
    check_name(&order.name).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let principal = &session.principal;
    let turn = admit(principal, &order)?;
    // Without users, the command is a client as any other.
    let cell = principal.policy.has_users().then(|| Jail::open(&dashboard, principal)).transpose();
    let cell = cell.map_err(failed("make a socket for the command line"))?;
    let mut command = command(&dashboard, principal, cell.as_ref())?;
    command
        .args(order.args())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(order.act == Action::Preview);
    let mut child = command.spawn().map_err(failed("run the command line"))?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(order.file.as_bytes()).await.map_err(failed("tell the command line the file"))?;
    }
    let (listener, words) = mpsc::channel(OUTPUT_QUEUE_SIZE);
    gantry_task::spawn(async move {
        supervise(child, order.act, listener).await;
        drop((cell, turn));
    });
    let over = Box::pin(async move { dashboard.access.over(&dashboard, &session).await });
    Ok(stream::chunks("text/plain; charset=utf-8", ReceiverStream::new(words).take_until(over)))
}

fn failed(operation: &str) -> impl FnOnce(io::Error) -> ApiError {
    move |error| ApiError::internal(format!("{operation}: {error}"))
}

/// Notes the order, and gives a limited actor a turn. The API decides about each request of the command.
fn admit(principal: &Principal, order: &DeployRequest) -> Result<Option<Arc<str>>, ApiError> {
    principal.audit_event.is_about(&format!("{:?}", order.act).to_lowercase(), "application", &order.name);
    if principal.is_unlimited() {
        if principal.policy.has_users() {
            // Somebody must be able to make room on a full disk.
            drop(principal.audit_event.begin());
        }
        return Ok(None);
    }
    principal.require_some(Verb::Read, Kind::Service)?;
    principal.audit_event.begin()?;
    let name: Arc<str> = principal.name().into();
    let mut running = RUNNING.lock();
    running.retain(|one| one.strong_count() > 0);
    if running.iter().filter_map(Weak::upgrade).filter(|other| *other == name).count()
        >= MAX_COMMANDS_PER_USER
    {
        let message = format!(
            "{name} has {MAX_COMMANDS_PER_USER} deployments under way at this panel: wait until one ends"
        );
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
    }
    running.push(Arc::downgrade(&name));
    Ok(Some(name))
}

/// The command line, without its command. Only who may do everything gets the host's files, programs and credentials.
fn command(dashboard: &Dashboard, principal: &Principal, cell: Option<&Jail>) -> Result<Command, ApiError> {
    // The file of a daemon that runs on may have been replaced.
    let mut command = Command::new("/proc/self/exe");
    command.env_clear().envs(cell.map(|_| ("GANTRY_REMOTE", "1")));
    let socket = match (cell, principal.is_unlimited()) {
        (Some(cell), false) => {
            command.current_dir(cell.path()).arg("confined").arg(format!("--host=unix:///{}", jail::SOCKET));
            return Ok(command);
        }
        (Some(cell), true) => Some(cell.path().join(jail::SOCKET)),
        (None, _) => {
            principal.require_all()?;
            dashboard.api_socket.clone()
        }
    };
    let socket = socket.ok_or_else(|| ApiError::unavailable("this needs a daemon with a unix socket"))?;
    let dir = dashboard.run_root.join("panel");
    std::fs::create_dir_all(&dir).map_err(failed("make a folder for the application"))?;
    command
        .arg(format!("--host=unix://{}", socket.display()))
        // Files that the application names are looked for there, and not among those of the daemon.
        .current_dir(&dir)
        .env("GANTRY_TEMPORARY_PROJECT", "1")
        .env("HOME", "/root")
        .env("PATH", std::env::var_os("PATH").unwrap_or_default());
    Ok(command)
}

/// Waits for the command. Only a look ends with the one who looks.
async fn supervise(child: Child, operation: Action, listener: mpsc::Sender<io::Result<Bytes>>) {
    let browser = listener.clone();
    tokio::select! {
        () = browser.closed(), if operation == Action::Preview => {}
        () = forward_output(child, listener) => {}
    }
}

/// Passes the words of the command on, and at the end its exit status.
///
/// What has begun goes on when the browser has gone, or has stopped to listen. So its words are taken to the end, because
/// a program that can't write dies.
async fn forward_output(mut child: Child, listener: mpsc::Sender<io::Result<Bytes>>) {
    let mut listener = Some(listener);
    let mut words = futures_util::stream::select(read(child.stdout.take()), read(child.stderr.take()));
    while let Some(piece) = words.next().await {
        let Some(open) = &listener else { continue };
        if open.send_timeout(piece, SEND_TIMEOUT).await.is_err() {
            listener = None;
        }
    }
    let end = child.wait().await;
    if let Some(listener) = listener {
        let status = |end: ExitStatus| Bytes::from(format!("exit status {}\n", end.code().unwrap_or(-1)));
        // The browser may have gone just now.
        drop(listener.send(end.map(status)).await);
    }
}

fn read(
    output: Option<impl AsyncRead + Send + Unpin>,
) -> impl futures_util::Stream<Item = io::Result<Bytes>> + Send {
    futures_util::stream::iter(output.map(ReaderStream::new)).flatten()
}
