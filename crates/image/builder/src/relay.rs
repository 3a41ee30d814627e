//! A relay is a socket of this host whose connections lead somewhere else: to the SSH agent of a client.

use crate::error::{Result, io};
use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// Number of the next socket.
static NEXT_SOCKET_ID: AtomicU64 = AtomicU64::new(0);

/// A socket for its owner alone. Dropping this removes it, and ends its connections.
#[derive(Debug)]
pub struct Relay {
    path: PathBuf,
    _serving: AbortOnDropHandle<()>,
}

impl Relay {
    /// Makes a socket in a folder. `serve` gets each connection.
    pub fn open<F>(dir: &Path, serve: impl Fn(UnixStream) -> F + Send + 'static) -> Result<Relay>
    where
        F: Future<Output = std::io::Result<()>> + Send + 'static,
    {
        let name = format!("agent-{}", NEXT_SOCKET_ID.fetch_add(1, Ordering::Relaxed));
        let path = dir.join(&name);
        // An earlier process may have left it.
        let _ = fs::remove_file(&path);
        // The folder's path may be too long for the address of a socket.
        let open = File::open(dir).map_err(io("open", dir))?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{name}", open.as_raw_fd()));
        let listener = listener.map_err(io("make the socket", &path))?;
        let serving = gantry_task::spawn(async move {
            let mut programs = JoinSet::new();
            while let Ok((program, _)) = listener.accept().await {
                programs.spawn(serve(program));
                while let Some(served) = programs.try_join_next() {
                    if let Ok(Err(error)) = served {
                        tracing::debug!(%error, "a program lost its SSH agent");
                    }
                }
            }
        });
        let relay = Relay { path, _serving: AbortOnDropHandle::new(serving) };
        relay.set_mode(0o600)?;
        Ok(relay)
    }

    /// Makes a socket that leads to another one.
    pub(crate) fn to(dir: &Path, other: PathBuf) -> Result<Relay> {
        Relay::open(dir, move |mut program| {
            let other = UnixStream::connect(other.clone());
            async move { tokio::io::copy_bidirectional(&mut program, &mut other.await?).await.map(drop) }
        })
    }

    /// Where the socket is.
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
