//! Volumes whose content lies in another engine's folder. Their own folder has a link in its place.
//!
//! Removing such a volume removes only the link.

use super::{LOCAL, Volumes};
use crate::error::{Conflict, Result, io, parameter};
use crate::request::{VolumeRequest, VolumeView};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::path::{Path, PathBuf};

/// Where the content of a shared volume is after [`Volumes::gather`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatherOutcome {
    /// In the engine's folder.
    Here,
    /// Where it was, because that is another file system.
    Elsewhere,
    /// Where it was, because no volume uses it.
    Unshared,
}

impl Volumes {
    /// Creates a local volume whose content is an existing folder.
    pub async fn share(&self, mut request: VolumeRequest, content: PathBuf) -> Result<VolumeView> {
        LOCAL.clone_into(&mut request.driver);
        self.check(&mut request)?;
        let name = request.name.clone().ok_or_else(|| parameter("a shared volume needs a name"))?;
        let _alone = self.inner.locks.acquire(&name).await;
        if self.known(&name).is_some() {
            return Err(Conflict::VolumeExists(name).into());
        }
        // The link comes first, so there is never an empty volume of this name.
        let link = self.driver(LOCAL).path(&name);
        let dir = link.parent().unwrap_or(&link);
        let made = std::fs::create_dir(dir).and_then(|()| std::os::unix::fs::symlink(&content, &link));
        made.and_then(|()| std::fs::File::open(dir)?.sync_all()).map_err(io("make the link", &link))?;
        let record = self.ensure(name, request, false, None).await;
        if record.is_err() {
            crate::dirs::remove_small(dir)?;
        }
        Ok(self.view(record?))
    }

    /// Moves the content of a shared volume into the engine's folder, in one step. Containers may be using it. A link is left in
    /// its place. Can be repeated. Blocks.
    pub fn gather(&self, name: &str, content: &Path) -> Result<GatherOutcome> {
        let own = self.driver(LOCAL).path(name);
        let leads = |link: &Path, to: &Path| link.read_link().is_ok_and(|target| target == to);
        if leads(&own, content) {
            match renameat_with(CWD, content, CWD, &own, RenameFlags::EXCHANGE) {
                Ok(()) => {}
                // The content is a mount of its own, or its file system can't exchange names.
                Err(Errno::XDEV | Errno::BUSY | Errno::INVAL) => return Ok(GatherOutcome::Elsewhere),
                Err(errno) => return Err(io("move", content)(errno.into())),
            }
        }
        // After the exchange, the link leads to itself.
        if leads(content, content) {
            let draft = content.with_extension("link");
            let _left = std::fs::remove_file(&draft);
            let replaced =
                std::os::unix::fs::symlink(&own, &draft).and_then(|()| std::fs::rename(&draft, content));
            replaced.map_err(io("make the link", content))?;
        }
        Ok(if leads(content, &own) { GatherOutcome::Here } else { GatherOutcome::Unshared })
    }
}
