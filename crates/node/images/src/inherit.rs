//! If a layer has files in a folder but no entry for the folder, the folder's owner, mode, times and
//! attributes come from the layers below.
//!
//! Layers are unpacked in any order. So the folders are listed in a file beside them (`layers/<chain
//! id>/implied`) until all layers below exist. No image is recorded before this is done. If the process dies
//! in between, the work is repeated.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use gantry_linux::root::{FileTime, Links, Owner, Root, RootError};
use gantry_model::digest::Digest;
use rustix::fs::FileType;

use crate::changes::{is_opaque, look_up};
use crate::content::sync_dir;
use crate::error::{Error, Result};
use crate::store::{IMPLIED_DIRS_FILE, Store};

/// Gives the folders their attributes. `diff` is the layer that implies them, and `lowers` are those below,
/// topmost first.
pub(crate) fn inherit(diff: &Path, implied: &BTreeSet<PathBuf>, lowers: &[PathBuf]) -> Result<()> {
    let failed = |error: RootError| {
        Error::archive_because("take over a folder from the layers below", "file system refused", error)
    };
    let layer = Root::open(diff).map_err(failed)?;
    let lowers = lowers.iter().map(Root::open).collect::<std::result::Result<Vec<_>, _>>().map_err(failed)?;
    for path in implied {
        // A whiteout of this layer is not a folder of its own, whatever its name.
        let hidden = path.ancestors().any(|part| !part.as_os_str().is_empty() && is_opaque(&layer, part));
        if hidden {
            continue;
        }
        let Some((lower, stat)) = look_up(&lowers, path) else { continue };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            copy_attributes(lower, &layer, path).map_err(failed)?;
        }
    }
    Ok(())
}

/// Owner, then attributes (access lists among them), then the mode, then the times.
fn copy_attributes(from: &Root, to: &Root, path: &Path) -> std::result::Result<(), RootError> {
    let stat = from.stat(path, Links::Keep)?;
    to.chown(path, Links::Keep, Owner { uid: Some(stat.st_uid), gid: Some(stat.st_gid) })?;
    let own = |name: &OsString| crate::unpack::wanted(name.as_bytes()) && name != "security.selinux";
    for name in from.list_xattrs(path, Links::Keep)?.iter().filter(|name| own(name)) {
        if let Some(value) = from.get_xattr(path, Links::Keep, name)? {
            to.set_xattr(path, Links::Keep, name, &value)?;
        }
    }
    to.chmod(path, stat.st_mode & 0o7777)?;
    let nanoseconds = u32::try_from(stat.st_mtime_nsec).unwrap_or(0);
    let modified = FileTime { seconds: stat.st_mtime, nanoseconds };
    to.set_times(path, Links::Keep, (modified, modified))
}

impl Store {
    /// Completes the layers of a chain (lowest first) that were unpacked before those below them. All layers
    /// must exist.
    pub(crate) fn complete_layers(&self, chain: &[Digest]) -> Result<()> {
        for (index, id) in chain.iter().enumerate() {
            let dir = self.layer_dir(id);
            let list = dir.join(IMPLIED_DIRS_FILE);
            let names = match std::fs::read(&list) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other.map_err(Error::io("read", &list))?,
            };
            let chain_lock = self.chain_lock(id);
            let _guard = chain_lock.lock();
            let implied = names.split(|byte| *byte == 0).map(|name| OsStr::from_bytes(name).into()).collect();
            if index > 0 {
                inherit(&self.layer_diff(id), &implied, &self.lowers(&chain[..index]))?;
            }
            match std::fs::remove_file(&list) {
                // Another image with the same layers was faster.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other.map_err(Error::io("remove", &list))?,
            }
            sync_dir(&dir)?;
        }
        Ok(())
    }
}
