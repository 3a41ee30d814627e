//! Copies the owner, mode, times and xattrs of a layer's implied directories from the lower layers.
//!
//! A directory is implied if the layer's tar contains files inside the directory but no entry for the
//! directory itself. Layers are unpacked in any order, so the lower layers may not exist yet. Until they do,
//! the implied directories are listed in `layers/<chain id>/implied`. An image is added to the catalog only
//! after the attributes have been copied. If a crash interrupts the copying, the copying is repeated.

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

/// Copies the attributes of the `implied` directories from `lowers` (topmost first) to the layer `diff`.
pub(crate) fn inherit(diff: &Path, implied: &BTreeSet<PathBuf>, lowers: &[PathBuf]) -> Result<()> {
    let failed = |error: RootError| {
        Error::archive_because("inherit directory attributes from lower layers", "file system error", error)
    };
    let layer = Root::open(diff).map_err(failed)?;
    let lowers = lowers.iter().map(Root::open).collect::<std::result::Result<Vec<_>, _>>().map_err(failed)?;
    for path in implied {
        // An opaque directory hides the lower layers, so there is nothing to inherit.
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

/// Copies the owner, xattrs (including ACLs), mode and times, in that order.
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
    /// Sets the attributes of directories that had no entry in their layer's tar. The attributes are copied
    /// from the lower layers. Processes each layer in `chain`, starting with the base layer. All layers must
    /// already exist.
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
                // A concurrent operation already completed this layer.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other.map_err(Error::io("remove", &list))?,
            }
            sync_dir(&dir)?;
        }
        Ok(())
    }
}
