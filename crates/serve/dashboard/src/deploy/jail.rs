//! A chroot jail in which the dashboard runs the CLI for a restricted user. The jail contains only an API
//! socket, which authenticates every connection as that user.
//!
//! Many Compose fields can reference host files, executables or repositories, and each Compose release adds
//! more such fields. Running the CLI in an empty root directory avoids having to maintain a denylist of these
//! fields.

use crate::Dashboard;
use crate::api;
use gantry_auth::Principal;
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::fs::Permissions;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

/// The socket's file name in the jail.
pub const SOCKET: &str = "api.sock";
/// The directory in which the CLI creates temporary files. A new jail does not have it.
pub const TMP: &str = "tmp";

/// A jail directory and its socket server, both cleaned up on drop.
pub struct Jail {
    dir: TempDir,
    _server: AbortOnDropHandle<()>,
}

impl Jail {
    /// Creates the directory and starts serving its socket.
    pub fn open(dashboard: &Arc<Dashboard>, principal: &Principal) -> io::Result<Self> {
        Self::open_in(&dashboard.run_root, dashboard, principal)
    }

    /// Like [`Jail::open`], but creates the directory in `parent`.
    pub fn open_in(parent: &Path, dashboard: &Arc<Dashboard>, principal: &Principal) -> io::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("cell").permissions(private).tempdir_in(parent)?;
        // A socket's address is limited to 108 bytes, which the directory's path may exceed.
        let opened = std::fs::File::open(dir.path())?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{SOCKET}", opened.as_raw_fd()))?;
        // Without capabilities, even the owner cannot write to the directory.
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o500))?;
        let (dashboard, principal) = (Arc::clone(dashboard), principal.clone());
        let server = gantry_task::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                gantry_task::spawn(carry(Arc::clone(&dashboard), principal.clone(), client));
            }
        });
        Ok(Self { dir, _server: AbortOnDropHandle::new(server) })
    }

    /// Returns the jail's root directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Creates a writable directory in the jail, and returns its path on the host.
    pub fn create_dir(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.path().join(name);
        std::fs::create_dir(&path).map(|()| path)
    }

    /// Returns a command that runs the CLI in the jail. The caller appends a subcommand.
    pub fn command(&self) -> Command {
        // The executable on disk may have been replaced since the daemon started.
        let mut command = Command::new("/proc/self/exe");
        command.env_clear().env("GANTRY_REMOTE", "1").current_dir(self.path());
        command.arg("confined").arg(format!("--host=unix:///{SOCKET}"));
        command
    }
}

async fn carry(dashboard: Arc<Dashboard>, principal: Principal, mut client: UnixStream) {
    // The CLI reports a closed connection itself.
    if let Ok(mut node) = api::connect_as(&dashboard, api::LOCAL_NODE, &principal).await {
        drop(tokio::io::copy_bidirectional(&mut client, &mut node).await);
    }
}

/// Chroots into the current directory and drops all capabilities. The process must be single-threaded.
///
/// # Errors
///
/// Fails if the process lacks `CAP_SYS_CHROOT`, or the kernel rejects setting `no_new_privs` or dropping the
/// capabilities.
pub fn confine() -> io::Result<()> {
    rustix::process::chroot(".")?;
    rustix::process::chdir("/")?;
    rustix::thread::set_no_new_privs(true)?;
    let none = CapabilitySet::empty();
    Ok(rustix::thread::set_capabilities(
        None,
        CapabilitySets { effective: none, permitted: none, inheritable: none },
    )?)
}
