//! Scoped sockets. Every node serves each socket of the cluster at `RUN_ROOT/sockets/NAME/docker.sock`.
//!
//! Only root reaches these folders on the host. Everybody may use the socket who has it mounted. A folder stays while the daemon
//! restarts, so a container that has the folder finds the new socket.

use gantry_http_server::listen::Listener;
use gantry_rbac::Policy;
use gantry_rbac::record::Socket;
use std::collections::BTreeMap;
use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The socket's name in its folder.
const FILE: &str = "docker.sock";

/// The sockets of this node.
pub struct Sockets {
    dir: PathBuf,
    /// What ends each one, or why it is not open.
    open: watch::Sender<BTreeMap<String, Result<DropGuard, ListenError>>>,
}

/// Why a socket is not open.
#[derive(Debug, Clone, thiserror::Error)]
#[error("listen on {}: {cause}", .path.display())]
pub struct ListenError {
    path: PathBuf,
    cause: Arc<io::Error>,
}

/// What of a socket a path of the host is.
#[derive(Debug, PartialEq, Eq)]
pub enum SocketPathKind {
    /// Its folder.
    Dir,
    /// The socket itself.
    File,
}

impl Sockets {
    pub(crate) fn new(run_root: &Path) -> Self {
        Self { dir: run_root.join("sockets"), open: watch::Sender::default() }
    }

    /// The path of a socket.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name).join(FILE)
    }

    /// The socket to which a path of the host belongs.
    pub fn at<'p>(&self, path: &'p str) -> Option<(&'p str, SocketPathKind)> {
        let rest = Path::new(path).strip_prefix(&self.dir).ok()?;
        match rest.iter().map(|part| part.to_str()).collect::<Option<Vec<_>>>()?[..] {
            [name] => Some((name, SocketPathKind::Dir)),
            [name, FILE] => Some((name, SocketPathKind::File)),
            _ => None,
        }
    }

    /// Waits until this node has tried to open a socket.
    pub async fn opened(&self, name: &str) -> Result<(), ListenError> {
        let mut open = self.open.subscribe();
        let tried = open.wait_for(|open| open.contains_key(name)).await;
        // `self` owns the sender, so the channel cannot close.
        tried.map_or(Ok(()), |tried| tried[name].as_ref().map(drop).map_err(Clone::clone))
    }

    /// Opens the sockets of the rules, and removes all others. While the rules are not known, nothing changes.
    pub(crate) fn follow(&self, policy: Option<&Policy>, serve: impl Fn(Listener, CancellationToken)) {
        let Some(policy) = policy else { return };
        self.open.send_modify(|open| {
            open.retain(|name, _| policy.get::<Socket>(name).is_some());
            for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
                let is_gone =
                    entry.file_name().to_str().is_none_or(|name| policy.get::<Socket>(name).is_none());
                if is_gone && let Err(error) = std::fs::remove_dir_all(entry.path()) {
                    tracing::debug!(%error, dir = %entry.path().display(), "remove the folder of a socket");
                }
            }
            for (_, Socket { name, .. }) in policy.all::<Socket>() {
                if open.get(name).is_some_and(Result::is_ok) {
                    continue;
                }
                let stop = self.listen(name).map(|listener| {
                    let stop = CancellationToken::new();
                    serve(Listener::Scoped(listener, name.as_str().into()), stop.clone());
                    stop.drop_guard()
                });
                let stop =
                    stop.map_err(|error| ListenError { path: self.path(name), cause: Arc::new(error) });
                if let Some(error) = stop.as_ref().err().filter(|_| !open.contains_key(name)) {
                    tracing::warn!(%error, "open a scoped socket");
                }
                open.insert(name.clone(), stop);
            }
        });
    }

    /// Stops serving. The files stay: the start of a container would make a folder in place of a missing one.
    pub(crate) fn close(&self) {
        self.open.send_modify(BTreeMap::clear);
    }

    fn listen(&self, name: &str) -> io::Result<UnixListener> {
        let dir = self.dir.join(name);
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        // A mount that came first has made them with another mode.
        std::fs::set_permissions(&self.dir, Permissions::from_mode(0o700))?;
        std::fs::set_permissions(&dir, Permissions::from_mode(0o755))?;
        // A container may have been able to write into the folder. So the socket is made outside, and a link is not followed.
        let outside = std::fs::File::open(&self.dir)?;
        // The path of a socket may have only 107 bytes.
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
