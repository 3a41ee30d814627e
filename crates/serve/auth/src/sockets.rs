//! Scoped sockets. Every node serves each of the cluster's sockets at `RUN_ROOT/sockets/NAME/docker.sock`.
//!
//! On the host only root can access these directories, but any process that has a socket mounted can use it.
//! The directories survive daemon restarts, so a container that mounts a socket's directory sees the new
//! socket.

use gantry_http_server::MAX_UNTRUSTED_CONNECTIONS;
use gantry_http_server::listen::Listener;
use gantry_rbac::Policy;
use gantry_rbac::record::Socket;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The socket's file name within its directory.
const FILE: &str = "docker.sock";

/// The scoped sockets that this node serves.
pub struct Sockets {
    dir: PathBuf,
    /// The state of each scoped socket, keyed by name. If the socket is open, the value is a guard that stops
    /// the socket's server when dropped. If the socket failed to open, the value is the error.
    open: watch::Sender<BTreeMap<String, Result<DropGuard, ListenError>>>,
    /// The permits for connections, by the owner of the sockets. A connection that sends no request is not
    /// counted elsewhere, and a user can create many sockets.
    permits: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A failure to open a scoped socket.
#[derive(Debug, Clone, thiserror::Error)]
#[error("listen on {}: {cause}", .path.display())]
pub struct ListenError {
    path: PathBuf,
    cause: Arc<io::Error>,
}

/// The part of a scoped socket that a host path refers to.
#[derive(Debug, PartialEq, Eq)]
pub enum SocketPathKind {
    /// The directory that contains the socket.
    Dir,
    /// The socket itself.
    File,
}

impl Sockets {
    pub(crate) fn new(run_root: &Path) -> Self {
        Self { dir: run_root.join("sockets"), open: watch::Sender::default(), permits: Mutex::default() }
    }

    /// Returns the host path of the named socket.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name).join(FILE)
    }

    /// Returns the socket name if `path` is the location of a scoped socket or its directory.
    pub fn at<'p>(&self, path: &'p str) -> Option<(&'p str, SocketPathKind)> {
        let rest = Path::new(path).strip_prefix(&self.dir).ok()?;
        match rest.iter().map(|part| part.to_str()).collect::<Option<Vec<_>>>()?[..] {
            [name] => Some((name, SocketPathKind::Dir)),
            [name, FILE] => Some((name, SocketPathKind::File)),
            _ => None,
        }
    }

    /// Waits until this node has tried to open a socket.
    ///
    /// # Errors
    ///
    /// Fails if the node could not create the socket's directory or bind the socket.
    pub async fn opened(&self, name: &str) -> Result<(), ListenError> {
        let mut open = self.open.subscribe();
        let tried = open.wait_for(|open| open.contains_key(name)).await;
        // `self` owns the sender, so the channel cannot close.
        tried.map_or(Ok(()), |tried| tried[name].as_ref().map(drop).map_err(Clone::clone))
    }

    /// Opens the scoped sockets defined in `policy` and removes all other scoped sockets. Does nothing if
    /// `policy` is `None`.
    pub(crate) fn follow(&self, policy: Option<&Policy>, serve: impl Fn(Listener, CancellationToken)) {
        let Some(policy) = policy else { return };
        self.open.send_modify(|open| {
            open.retain(|name, _| policy.get::<Socket>(name).is_some());
            for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
                let is_gone =
                    entry.file_name().to_str().is_none_or(|name| policy.get::<Socket>(name).is_none());
                if is_gone && let Err(error) = std::fs::remove_dir_all(entry.path()) {
                    tracing::debug!(%error, dir = %entry.path().display(), "failed to remove a scoped socket's directory");
                }
            }
            for (_, Socket { name, user, .. }) in policy.all::<Socket>() {
                if open.get(name).is_some_and(Result::is_ok) {
                    continue;
                }
                let stop = self.listen(name).map(|listener| {
                    let stop = CancellationToken::new();
                    let new = || Arc::new(Semaphore::new(MAX_UNTRUSTED_CONNECTIONS));
                    let permits = match user.as_str() {
                        "" => new(),
                        user => Arc::clone(self.permits.lock().entry(user.to_owned()).or_insert_with(new)),
                    };
                    serve(Listener::Scoped(listener, name.as_str().into(), permits), stop.clone());
                    stop.drop_guard()
                });
                let stop =
                    stop.map_err(|error| ListenError { path: self.path(name), cause: Arc::new(error) });
                if let Some(error) = stop.as_ref().err().filter(|_| !open.contains_key(name)) {
                    tracing::warn!(%error, "failed to open a scoped socket");
                }
                open.insert(name.clone(), stop);
            }
        });
    }

    /// Stops serving all sockets but keeps the socket files. If a file were missing when a container that
    /// mounts it starts, the engine would create a directory at the socket's path.
    pub(crate) fn close(&self) {
        self.open.send_modify(BTreeMap::clear);
    }

    fn listen(&self, name: &str) -> io::Result<UnixListener> {
        let dir = self.dir.join(name);
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        // An earlier bind mount may have created the directories with another mode.
        std::fs::set_permissions(&self.dir, Permissions::from_mode(0o700))?;
        std::fs::set_permissions(&dir, Permissions::from_mode(0o755))?;
        // A container may have had write access to the directory, so bind elsewhere and rename to avoid
        // following a symlink.
        let outside = std::fs::File::open(&self.dir)?;
        // Go through /proc, because socket paths are limited to 107 bytes.
        let fresh = format!("/proc/self/fd/{}/.new", outside.as_raw_fd());
        std::fs::remove_file(&fresh).or_else(crate::ignore_missing)?;
        let listener = UnixListener::bind(&fresh)?;
        std::fs::set_permissions(&fresh, Permissions::from_mode(0o666))?;
        let _no_dir = std::fs::remove_dir_all(self.path(name));
        std::fs::rename(&fresh, self.path(name))?;
        Ok(listener)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sockets_directory_and_file_belong_to_it() {
        let sockets = Sockets::new(Path::new("/run/gantry"));
        assert_eq!(sockets.at("/run/gantry/sockets/ci/"), Some(("ci", SocketPathKind::Dir)));
        assert_eq!(sockets.at("/run/gantry/sockets/ci/docker.sock"), Some(("ci", SocketPathKind::File)));
        for other in [
            "/run/gantry/sockets",
            "/run/gantry/sockets/ci/..",
            "/run/gantry/sockets/ci/x",
            "/run/gantry/socketsci",
        ] {
            assert_eq!(sockets.at(other), None, "{other}");
        }
    }
}
