//! Unix sockets that forward connections to a client's SSH agent.

use crate::error::{Result, io};
use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

static NEXT_SOCKET_ID: AtomicU64 = AtomicU64::new(0);

/// A listening Unix socket with mode 0600. Dropping it removes the socket and closes its connections.
#[derive(Debug)]
pub struct Relay {
    path: PathBuf,
    _serving: AbortOnDropHandle<()>,
}

impl Relay {
    /// Creates a socket in `dir` and calls `serve` for each connection.
    ///
    /// # Errors
    ///
    /// Fails if `dir` cannot be opened, or the socket cannot be bound or made private.
    pub fn open<F>(dir: &Path, serve: impl Fn(UnixStream) -> F + Send + 'static) -> Result<Relay>
    where
        F: Future<Output = std::io::Result<()>> + Send + 'static,
    {
        let name = format!("agent-{}", NEXT_SOCKET_ID.fetch_add(1, Ordering::Relaxed));
        let path = dir.join(&name);
        // Remove a stale socket left by a previous process.
        let _ = fs::remove_file(&path);
        // Bind through /proc because the full path may not fit in `sun_path`.
        let open = File::open(dir).map_err(io("open", dir))?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{name}", open.as_raw_fd()));
        let listener = listener.map_err(io("create socket", &path))?;
        let serving = gantry_task::spawn(async move {
            let mut programs = JoinSet::new();
            while let Ok((program, _)) = listener.accept().await {
                programs.spawn(serve(program));
                while let Some(served) = programs.try_join_next() {
                    if let Ok(Err(error)) = served {
                        tracing::debug!(%error, "forwarded SSH agent connection failed");
                    }
                }
            }
        });
        let relay = Relay { path, _serving: AbortOnDropHandle::new(serving) };
        relay.set_mode(0o600)?;
        Ok(relay)
    }

    /// Creates a socket that proxies connections to the socket `other`.
    pub(crate) fn to(dir: &Path, other: PathBuf) -> Result<Relay> {
        Relay::open(dir, move |mut program| {
            let other = UnixStream::connect(other.clone());
            async move { tokio::io::copy_bidirectional(&mut program, &mut other.await?).await.map(drop) }
        })
    }

    /// Returns the socket's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn set_mode(&self, mode: u32) -> Result<()> {
        let changed = fs::set_permissions(&self.path, Permissions::from_mode(mode));
        changed.map_err(io("change the mode of", &self.path))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
