//! Sources for `RUN --mount=type=bind`: files from a context, a stage or an image.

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

/// Subdirectory that holds the mount points.
const MOUNTS_DIR: &str = "mounts";
static NEXT_MOUNT_ID: AtomicU64 = AtomicU64::new(0);

/// A mounted file tree. Dropping it unmounts the tree and discards any writes.
#[derive(Debug)]
pub struct BindSource {
    path: PathBuf,
    /// Keeps open the file descriptor that `path` refers to.
    _part: OwnedFd,
    _mount_point: MountPoint,
    _draft: Option<Draft>,
}

/// A mount point in the state directory, unmounted and removed on drop.
#[derive(Debug)]
struct MountPoint(PathBuf);

impl Drop for MountPoint {
    fn drop(&mut self) {
        let removed = unmount(&self.0).and_then(|()| std::fs::remove_dir(&self.0));
        if let Err(error) = removed {
            tracing::warn!(%error, path = %self.0.display(), "failed to unmount the source of a RUN bind mount");
        }
    }
}

impl BindSource {
    /// Mounts `tree` and exposes its subtree at `path`. `shift` is the ID mapping of the step's user
    /// namespace. Performs blocking I/O.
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
            // Mount a copy: the directory's owner could modify it, and ignored files must stay hidden.
            Some(draft) if is_foreign => {
                copy::fill(tree, path, &draft.upper())?;
                DetachedMount::bind(&draft.upper(), Depth::This)
            }
            draft => join(tree, draft.as_ref(), shift),
        };
        let failed = |error: MountError| Cause::Mount { path: path.to_owned(), source: error };
        let place = attach(builder, mount.map_err(failed)?, path)?;
        // Symlinks must not escape the tree.
        let within = match is_foreign {
            true if tree.has_dir(path)? => "",
            true => path.rsplit('/').next().unwrap_or_default(),
            false => path.trim_start_matches('/'),
        };
        let part = Root::open(&place.0).and_then(|root| root.open_path(within, Links::Follow));
        let part = part.map_err(|error| io("resolve mount source", path)(error.into()))?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), part.as_raw_fd()).into();
        Ok(BindSource { path, _part: part, _mount_point: place, _draft: draft })
    }

    /// Returns the host path of the exposed subtree.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Mounts the layers of `tree` as an overlay, with `draft` as the upper directory.
///
/// The user namespace ID mapping `shift` must be applied here, because the engine does not apply it to
/// overlay mounts.
fn join(
    tree: &Tree,
    draft: Option<&Draft>,
    shift: Option<&IdMap>,
) -> std::result::Result<DetachedMount, MountError> {
    let layers: Vec<_> = tree.root().descriptors().collect();
    // overlayfs requires at least two lower directories when there is no upper directory.
    if let (None, [only]) = (draft, layers.as_slice()) {
        return DetachedMount::bind_fd(*only, Depth::This, Path::new("/"));
    }
    let lower: Vec<PathBuf> =
        layers.iter().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd()).into()).collect();
    let writable = draft.map(|draft| (draft.upper(), draft.work()));
    let writable = writable.as_ref().map(|(upper, work)| (upper.as_path(), work.as_path()));
    // Writes are discarded, so they do not need to be synced.
    DetachedMount::overlay_with(
        &lower,
        writable,
        OverlayOptions { volatile: writable.is_some(), label: None, shift },
    )
}

fn attach(builder: &Builder, mount: DetachedMount, path: &str) -> Result<MountPoint> {
    let number = NEXT_MOUNT_ID.fetch_add(1, Ordering::Relaxed).to_string();
    let point = builder.inner.config.dir.join(MOUNTS_DIR).join(number);
    std::fs::create_dir_all(&point).map_err(io("create directory", &point))?;
    let on = File::open(&point).map_err(io("open", &point))?;
    mount.attach(on.as_fd()).map_err(|source| Cause::Mount { path: path.to_owned(), source })?;
    Ok(MountPoint(point))
}

/// Unmounts and removes the mount points left by a previous process.
pub(crate) fn clear(dir: &Path) -> Result<()> {
    let dir = dir.join(MOUNTS_DIR);
    std::fs::create_dir_all(&dir).map_err(io("create directory", &dir))?;
    for entry in std::fs::read_dir(&dir).map_err(io("list", &dir))?.flatten() {
        // After a reboot, nothing is mounted here.
        let _ = unmount(&entry.path());
        std::fs::remove_dir(entry.path()).map_err(io("remove", entry.path()))?;
    }
    Ok(())
}
