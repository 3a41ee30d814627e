//! Shared volumes, whose data directory is a symlink into another engine's storage.
//!
//! Removing a shared volume removes only the symlink.

use super::{LOCAL, Volumes};
use crate::error::{Conflict, Result, io, parameter};
use crate::request::{VolumeRequest, VolumeView};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::path::{Path, PathBuf};

/// Location of a shared volume's data after [`Volumes::gather`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatherOutcome {
    /// The data is in this engine's data directory.
    Here,
    /// The data was not moved because it is on a different file system.
    Elsewhere,
    /// The data was not moved because no volume uses it.
    Unshared,
}

impl Volumes {
    /// Creates a local volume backed by the existing directory `content`.
    ///
    /// # Errors
    ///
    /// Fails if the name is missing, invalid or in use, the options are invalid, or the symlink or record
    /// cannot be written.
    pub async fn share(&self, mut request: VolumeRequest, content: PathBuf) -> Result<VolumeView> {
        LOCAL.clone_into(&mut request.driver);
        self.check(&mut request)?;
        let name =
            request.name.clone().ok_or_else(|| parameter("cannot create a shared volume without a name"))?;
        let _alone = self.inner.locks.acquire(&name).await;
        if self.known(&name).is_some() {
            return Err(Conflict::VolumeExists(name).into());
        }
        // Create the symlink first so that the volume never appears empty.
        let link = self.driver(LOCAL).path(&name);
        let dir = link.parent().unwrap_or(&link);
        let made = std::fs::create_dir(dir).and_then(|()| std::os::unix::fs::symlink(&content, &link));
        gantry_task::block_in_place(|| made.and_then(|()| std::fs::File::open(dir)?.sync_all()))
            .map_err(io("create symlink", &link))?;
        let record = self.ensure(name, request, false, None).await;
        if record.is_err() {
            crate::dirs::remove_small(dir)?;
        }
        Ok(self.view(record?))
    }

    /// Atomically moves a shared volume's data into the data directory, leaving a symlink behind. Idempotent
    /// and safe while containers use the volume. Blocking.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be renamed or the symlink cannot be created.
    pub fn gather(&self, name: &str, content: &Path) -> Result<GatherOutcome> {
        let own = self.driver(LOCAL).path(name);
        let leads = |link: &Path, to: &Path| link.read_link().is_ok_and(|target| target == to);
        if leads(&own, content) {
            match renameat_with(CWD, content, CWD, &own, RenameFlags::EXCHANGE) {
                Ok(()) => {}
                // The data is a separate mount, or its file system does not support RENAME_EXCHANGE.
                Err(Errno::XDEV | Errno::BUSY | Errno::INVAL) => return Ok(GatherOutcome::Elsewhere),
                Err(errno) => return Err(io("move", content)(errno.into())),
            }
        }
        // After the exchange, the symlink points to itself.
        if leads(content, content) {
            let draft = content.with_extension("link");
            let _left = std::fs::remove_file(&draft);
            let replaced =
                std::os::unix::fs::symlink(&own, &draft).and_then(|()| std::fs::rename(&draft, content));
            replaced.map_err(io("create symlink", content))?;
        }
        Ok(if leads(content, &own) { GatherOutcome::Here } else { GatherOutcome::Unshared })
    }
}
