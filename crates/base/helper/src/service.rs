//! The server side of the control socket, which runs in the helper process.

use crate::frame::{self, Control, ControlReply};
use crate::{Error, Identity, failed};
use rustix::fd::OwnedFd;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// How long a helper stays alive while it is idle and no daemon is connected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval at which the helper checks whether it should exit.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The request handler that a helper process implements.
pub trait Service: Send + Sync + 'static {
    /// A request from the daemon. Must not serialize to `"Hello"` or `"End"`, which are reserved.
    type Request: DeserializeOwned;
    /// The response sent back to the daemon.
    type Reply: Serialize;

    /// Handles a request and any file descriptors sent with it.
    fn answer(&self, request: Self::Request, fds: Vec<OwnedFd>) -> Self::Reply;

    /// Returns whether the service currently has no work. An idle helper may exit.
    fn is_idle(&self) -> bool;
}

/// A handle to a helper's running control server.
#[derive(Debug)]
pub struct Server<S> {
    service: Arc<S>,
    path: PathBuf,
    /// Device and inode numbers of the socket file.
    file: Option<(u64, u64)>,
    connections: Arc<AtomicUsize>,
    ended: Receiver<()>,
}

/// Parses a helper's arguments and raises its open file limit.
///
/// `args` are the arguments that the [`Supervisor`] appends to the command. Returns the helper's directory,
/// or `None` if they are not `--dir DIR`.
///
/// [`Supervisor`]: crate::Supervisor
pub fn prepare(mut args: impl Iterator<Item = OsString>) -> Option<PathBuf> {
    let dir = match (args.next(), args.next(), args.next()) {
        (Some(flag), Some(dir), None) if flag == "--dir" => PathBuf::from(dir),
        _ => return None,
    };
    let limit = getrlimit(Resource::Nofile);
    // Best effort: a lower limit only reduces the number of concurrent connections.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    Some(dir)
}

/// Serves `service` on a socket in `dir`, using background threads.
///
/// Also starts a new session, so that signals sent to the daemon's terminal or process group do not reach the
/// helper.
///
/// # Errors
///
/// Fails if a stale socket cannot be removed, or the new one cannot be bound or restricted to its owner.
pub fn serve<S: Service>(identity: Identity, dir: &Path, service: Arc<S>) -> Result<Server<S>, Error> {
    // This fails if the process is already a session leader.
    let _ = rustix::process::setsid();
    let path = dir.join(identity.socket());
    let listener = bind(&path).map_err(failed("listen"))?;
    let connections = Arc::new(AtomicUsize::new(0));
    let (end, ended) = sync_channel(1);
    let serving = Server {
        service: service.clone(),
        file: file_identity(&path),
        path,
        connections: connections.clone(),
        ended,
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (service, connections, end) = (service.clone(), connections.clone(), end.clone());
            connections.fetch_add(1, Ordering::SeqCst);
            std::thread::spawn(move || {
                if let Err(error) = serve_connection(&stream, identity, &*service, &end) {
                    tracing::warn!(%error, "control connection failed");
                }
                connections.fetch_sub(1, Ordering::SeqCst);
            });
        }
    });
    Ok(serving)
}

impl<S: Service> Server<S> {
    /// Blocks until the helper should exit, then removes the helper's socket file. If another process has
    /// replaced the socket file, the new file is kept.
    ///
    /// The helper should exit in any of these cases:
    ///
    /// - The daemon requests an exit.
    /// - The socket file is removed or replaced.
    /// - The helper has had no work and no daemon connection for 20 seconds.
    pub fn until_unneeded(self) {
        let mut idle_since = Instant::now();
        while self.ended.recv_timeout(IDLE_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if !self.has_path() {
                return;
            }
            if self.connections.load(Ordering::SeqCst) > 0 || !self.service.is_idle() {
                idle_since = Instant::now();
            } else if idle_since.elapsed() > IDLE_TIMEOUT {
                break;
            }
        }
        // A replacement process may already have bound the path.
        if self.has_path() {
            let _ = std::fs::remove_file(&self.path);
        }
    }

    fn has_path(&self) -> bool {
        self.file.is_some() && file_identity(&self.path) == self.file
    }
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600))?;
    Ok(listener)
}

fn file_identity(path: &Path) -> Option<(u64, u64)> {
    std::fs::symlink_metadata(path).ok().map(|meta| (meta.dev(), meta.ino()))
}

/// Serves one daemon connection until it closes.
fn serve_connection<S: Service>(
    stream: &UnixStream,
    identity: Identity,
    service: &S,
    end: &SyncSender<()>,
) -> io::Result<()> {
    while let Some((text, fds)) = frame::receive(stream)? {
        // Control messages are short, so avoid parsing long service requests twice.
        let control = (text.len() < 16).then(|| serde_json::from_slice(&text).ok()).flatten();
        match control {
            Some(Control::Hello) => {
                let version = identity.version.to_owned();
                frame::send(stream, &ControlReply::Hello { version, pid: std::process::id() }, &[])?;
            }
            Some(Control::End) => {
                // Exit even if the reply cannot be delivered.
                let _ = frame::send(stream, &ControlReply::Done, &[]);
                let _ = end.try_send(());
                return Ok(());
            }
            None => {
                let request = serde_json::from_slice(&text)?;
                frame::send(stream, &service.answer(request, fds), &[])?;
            }
        }
    }
    Ok(())
}
