//! Files of a context, a stage or an image that a `RUN` sees in a folder of its own.

use crate::Builder;
use crate::error::{Cause, Result, io};
use crate::files::copy;
use crate::files::tree::{Origin, Tree};
use gantry_images::Draft;
use gantry_linux::mount::{Depth, DetachedMount, MountError, OverlayOptions, unmount};
use gantry_linux::root::{Links, Root};
use gantry_linux::userns::IdMap;
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Folder of the mount points.
const MOUNTS_DIR: &str = "mounts";
/// Number of the next mount point.
static NEXT_MOUNT_ID: AtomicU64 = AtomicU64::new(0);

/// Mounted files. Dropping this unmounts them, and throws away what was written.
#[derive(Debug)]
pub struct BindSource {
    path: PathBuf,
    /// The part of the tree to which `path` refers.
    _part: OwnedFd,
    _mount_point: MountPoint,
    _draft: Option<Draft>,
}

/// A mount point in the builder's folder.
#[derive(Debug)]
struct MountPoint(PathBuf);

impl Drop for MountPoint {
    fn drop(&mut self) {
        let removed = unmount(&self.0).and_then(|()| std::fs::remove_dir(&self.0));
        if let Err(error) = removed {
            tracing::warn!(%error, path = %self.0.display(), "unmount files that a RUN has seen");
        }
    }
}

impl BindSource {
    /// Mounts a tree, of which the process sees the part at `path`. `shift` has the ids of its user namespace. Blocks.
    pub(crate) fn new(
        builder: &Builder,
        tree: &Tree,
        path: &str,
        is_writable: bool,
        shift: Option<&IdMap>,
    ) -> Result<BindSource> {
        let is_foreign = tree.origin() == Origin::Foreign;
        let draft = (is_writable || is_foreign).then(|| builder.inner.images.draft()).transpose()?;
        let mount = match &draft {
            // The owner of the folder may change it, and the process would see what is ignored.
            Some(draft) if is_foreign => {
                copy::fill(tree, path, &draft.upper())?;
                DetachedMount::bind(&draft.upper(), Depth::This)
            }
            draft => join(tree, draft.as_ref(), shift),
        };
        let failed = |error: MountError| Cause::Mount { path: path.to_owned(), source: error };
        let place = attach(builder, mount.map_err(failed)?, path)?;
        // A link in the tree must not lead out of it.
        let within = match is_foreign {
            true if tree.has_dir(path)? => "",
            true => path.rsplit('/').next().unwrap_or_default(),
            false => path.trim_start_matches('/'),
        };
        let part = Root::open(&place.0).and_then(|root| root.open_path(within, Links::Follow));
        let part = part.map_err(|error| io("find in the mounted files", path)(error.into()))?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), part.as_raw_fd()).into();
        Ok(BindSource { path, _part: part, _mount_point: place, _draft: draft })
    }

    /// Where the part is on the host.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Mounts the layers of a tree over each other, and lets the draft take what is written. The engine shifts the owners
/// of every mount but an overlay.
fn join(
    tree: &Tree,
    draft: Option<&Draft>,
    shift: Option<&IdMap>,
) -> std::result::Result<DetachedMount, MountError> {
    let layers: Vec<_> = tree.root().descriptors().collect();
    // An overlay without an upper folder needs at least two lower ones.
    if let (None, [only]) = (draft, layers.as_slice()) {
        return DetachedMount::bind_fd(*only, Depth::This, Path::new("/"));
    }
    let lower: Vec<PathBuf> =
        layers.iter().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd()).into()).collect();
    let writable = draft.map(|draft| (draft.upper(), draft.work()));
    let writable = writable.as_ref().map(|(upper, work)| (upper.as_path(), work.as_path()));
    // What is written is thrown away, so it need not reach the disk.
    DetachedMount::overlay_with(
        &lower,
        writable,
        OverlayOptions { volatile: writable.is_some(), label: None, shift },
    )
}

fn attach(builder: &Builder, mount: DetachedMount, path: &str) -> Result<MountPoint> {
    let number = NEXT_MOUNT_ID.fetch_add(1, Ordering::Relaxed).to_string();
    let point = builder.inner.config.dir.join(MOUNTS_DIR).join(number);
    std::fs::create_dir_all(&point).map_err(io("create folder", &point))?;
    let on = File::open(&point).map_err(io("open", &point))?;
    mount.attach(on.as_fd()).map_err(|source| Cause::Mount { path: path.to_owned(), source })?;
    Ok(MountPoint(point))
}

/// Unmounts what an earlier process left.
pub(crate) fn clear(dir: &Path) -> Result<()> {
    let dir = dir.join(MOUNTS_DIR);
    std::fs::create_dir_all(&dir).map_err(io("create folder", &dir))?;
    for entry in std::fs::read_dir(&dir).map_err(io("list", &dir))?.flatten() {
        // It is no mount any more if the machine was restarted.
        let _ = unmount(&entry.path());
        std::fs::remove_dir(entry.path()).map_err(io("remove", entry.path()))?;
    }
    Ok(())
}
