//! The cell: a folder whose only file is a socket that leads to the API as one actor.
//!
//! A Compose file can name files, programs and repositories in many places, and each release of Compose adds some. So nobody lists
//! them. The command line of a limited actor has the cell as its root folder, and finds nothing there.

use crate::Dashboard;
use crate::api;
use gantry_auth::Principal;
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::task::AbortOnDropHandle;

/// The socket's name in the cell.
pub const SOCKET: &str = "api.sock";

/// A cell, until it is dropped.
pub struct Jail {
    dir: TempDir,
    _server: AbortOnDropHandle<()>,
}

impl Jail {
    /// Makes the folder, and serves its socket.
    pub fn open(dashboard: &Arc<Dashboard>, principal: &Principal) -> io::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let dir =
            tempfile::Builder::new().prefix("cell").permissions(private).tempdir_in(&dashboard.run_root)?;
        let listener = UnixListener::bind(dir.path().join(SOCKET))?;
        // Without capabilities, even its owner can't write there.
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o500))?;
        let (dashboard, principal) = (Arc::clone(dashboard), principal.clone());
        let server = gantry_task::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                gantry_task::spawn(carry(Arc::clone(&dashboard), principal.clone(), client));
            }
        });
        Ok(Self { dir, _server: AbortOnDropHandle::new(server) })
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

async fn carry(dashboard: Arc<Dashboard>, principal: Principal, mut client: UnixStream) {
    // The command line says so if its connection ends.
    if let Ok(mut node) = api::connect_as(&dashboard, api::LOCAL_NODE, &principal).await {
        drop(tokio::io::copy_bidirectional(&mut client, &mut node).await);
    }
}

/// Makes the current folder the root of this process, and gives up all capabilities. The process must have one thread.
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
