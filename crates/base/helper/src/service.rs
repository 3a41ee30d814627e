//! The helper's side.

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

/// How long a helper waits without work and without a daemon.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often it looks whether it is still needed.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a helper does for its daemon.
pub trait Service: Send + Sync + 'static {
    /// A request of the daemon. Its JSON must not be `"Hello"` or `"End"`.
    type Request: DeserializeOwned;
    /// The reply.
    type Reply: Serialize;

    /// Carries out a request, which may have descriptors.
    fn answer(&self, request: Self::Request, fds: Vec<OwnedFd>) -> Self::Reply;

    /// Whether it has nothing to do.
    fn is_idle(&self) -> bool;
}

/// A helper that listens.
#[derive(Debug)]
pub struct Server<S> {
    service: Arc<S>,
    path: PathBuf,
    /// Device and inode of the socket's file.
    file: Option<(u64, u64)>,
    connections: Arc<AtomicUsize>,
    ended: Receiver<()>,
}

/// Prepares the process of a helper. `args` are the arguments after the command's name, as the [`Supervisor`] gives them.
/// Returns its folder; `None`: the arguments are others.
///
/// [`Supervisor`]: crate::Supervisor
pub fn prepare(mut args: impl Iterator<Item = OsString>) -> Option<PathBuf> {
    let dir = match (args.next(), args.next(), args.next()) {
        (Some(flag), Some(dir), None) if flag == "--dir" => PathBuf::from(dir),
        _ => return None,
    };
    let limit = getrlimit(Resource::Nofile);
    // With the lower limit it serves fewer at once.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    Some(dir)
}

/// Listens in a folder, from threads of its own. The process gets its own session, so that signals to the daemon's
/// terminal or process group do not end it.
pub fn serve<S: Service>(identity: Identity, dir: &Path, service: Arc<S>) -> Result<Server<S>, Error> {
    // This fails if the process already leads a session.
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
                    tracing::warn!(%error, "a control connection broke");
                }
                connections.fetch_sub(1, Ordering::SeqCst);
            });
        }
    });
    Ok(serving)
}

impl<S: Service> Server<S> {
    /// Blocks until the helper is told to end, until its socket's path is gone or belongs to another, or until it
    /// has had neither work nor a daemon for a while. Then the path is removed.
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
        // Another process that replaces this one may already have bound the path.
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

/// Serves one connection of a daemon until it closes.
fn serve_connection<S: Service>(
    stream: &UnixStream,
    identity: Identity,
    service: &S,
    end: &SyncSender<()>,
) -> io::Result<()> {
    while let Some((text, fds)) = frame::receive(stream)? {
        // Longer messages are requests of the service, and are parsed only once.
        let control = (text.len() < 16).then(|| serde_json::from_slice(&text).ok()).flatten();
        match control {
            Some(Control::Hello) => {
                let version = identity.version.to_owned();
                frame::send(stream, &ControlReply::Hello { version, pid: std::process::id() }, &[])?;
            }
            Some(Control::End) => {
                // It does not matter if this answer is lost.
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
