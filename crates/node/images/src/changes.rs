//! Computes a container's file system changes by comparing its upper directory with the image layers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use gantry_linux::root::{Links, Root, RootError, list_dir};
use rustix::fs::{FileType, Stat};

use crate::error::{Error, Result};
use crate::pack::{PackError, pack, walk};
use crate::store::Store;
use crate::unpack::{Whiteouts, is_overlay_whiteout, opaque_mark};

/// How a path differs from the image. The discriminants match Docker's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The path was modified (`C`).
    Modified = 0,
    /// The path was added (`A`).
    Added = 1,
    /// The path was deleted (`D`).
    Deleted = 2,
}

/// A path that differs from the image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathChange {
    /// Absolute path in the container.
    pub path: PathBuf,
    /// How the path changed.
    pub kind: ChangeKind,
}

fn packing(error: PackError) -> Error {
    Error::archive_because("read the container's files", "file system error", error)
}

fn opening(error: RootError) -> Error {
    packing(error.into())
}

impl Store {
    /// Returns the container's changes (`docker diff`), sorted by path. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the container has no root file system or its directories cannot be read.
    pub fn changes(&self, container: &str) -> Result<Vec<PathChange>> {
        let rootfs = self.rootfs(container)?;
        let upper = Root::open(&rootfs.upper).map_err(opening)?;
        let lowers = rootfs.lower.iter().map(Root::open);
        let lowers: Vec<Root> = lowers.collect::<std::result::Result<_, _>>().map_err(opening)?;
        let mut changes: BTreeMap<PathBuf, ChangeKind> = BTreeMap::new();
        let mut untouched: HashSet<PathBuf> = HashSet::new();
        // Opaque (deleted and re-created) directories and their subdirectories, which hide the image's
        // content.
        let mut remade: HashSet<PathBuf> = HashSet::new();
        for found in walk(&upper).map_err(packing)? {
            if found.kind() == FileType::Directory
                && (found.path.parent().is_some_and(|parent| remade.contains(parent))
                    || is_opaque(&upper, &found.path))
            {
                for path in children(&lowers, &found.path)? {
                    changes.insert(path, ChangeKind::Deleted);
                }
                remade.insert(found.path.clone());
            }
            let below = look_up(&lowers, &found.path).map(|(_, stat)| stat);
            let kind = match below {
                _ if is_overlay_whiteout(&found.stat) => ChangeKind::Deleted,
                None => ChangeKind::Added,
                Some(below) if is_same(&below, &found.stat) => {
                    // Copied up but unchanged: a parent directory or a hard-linked file. Report a directory
                    // only if its content changed.
                    changes.remove(&found.path);
                    untouched.insert(found.path);
                    continue;
                }
                Some(_) => ChangeKind::Modified,
            };
            for parent in found.path.ancestors().skip(1) {
                if untouched.remove(parent) {
                    changes.insert(parent.to_path_buf(), ChangeKind::Modified);
                }
            }
            changes.insert(found.path, kind);
        }
        let absolute = |(path, kind)| PathChange { path: Path::new("/").join(path), kind };
        Ok(changes.into_iter().map(absolute).collect())
    }

    /// Writes the container's changes as an uncompressed layer tar with whiteouts. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the container has no root file system, its files cannot be read, or writing to `out` fails.
    pub fn diff_tar(&self, container: &str, out: &mut dyn Write) -> Result<()> {
        let upper = Root::open(self.rootfs(container)?.upper).map_err(opening)?;
        pack(&upper, out, Whiteouts::Overlay).map_err(packing)
    }
}

/// Lists a directory in the merged view of the image layers.
fn children(lowers: &[Root], dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut all = BTreeSet::new();
    for lower in lowers {
        // The directory need not exist in every layer.
        let Ok(fd) = lower.open_dir(dir) else { continue };
        let names = list_dir(fd.as_fd()).map_err(Error::io("list", dir))?;
        all.extend(names.into_iter().map(|name| dir.join(name)));
    }
    all.retain(|path| look_up(lowers, path).is_some());
    Ok(all)
}

fn is_same(below: &Stat, above: &Stat) -> bool {
    let face = |s: &Stat| (s.st_mode, s.st_uid, s.st_gid, s.st_mtime, s.st_mtime_nsec);
    let is_dir = FileType::from_raw_mode(above.st_mode) == FileType::Directory;
    face(below) == face(above) && (is_dir || below.st_size == above.st_size)
}

/// Finds `path` in the merged view of the layers in `lowers`. Returns the layer that contains the file,
/// together with the file's metadata.
pub fn look_up<'a>(lowers: &'a [Root], path: &Path) -> Option<(&'a Root, Stat)> {
    for lower in lowers {
        match look_up_in(lower, path) {
            LayerLookup::Object(stat) => return Some((lower, *stat)),
            LayerLookup::Hidden => return None,
            LayerLookup::Nothing => {}
        }
    }
    None
}

enum LayerLookup {
    Object(Box<Stat>),
    /// This layer hides the path in all lower layers.
    Hidden,
    /// This layer neither contains nor hides the path.
    Nothing,
}

fn look_up_in(lower: &Root, path: &Path) -> LayerLookup {
    let prefixes: Vec<&Path> = path.ancestors().filter(|prefix| !prefix.as_os_str().is_empty()).collect();
    let mut opaque = false;
    for (depth, prefix) in prefixes.iter().rev().enumerate() {
        let Ok(stat) = lower.stat(prefix, Links::Keep) else {
            return if opaque { LayerLookup::Hidden } else { LayerLookup::Nothing };
        };
        if is_overlay_whiteout(&stat) {
            return LayerLookup::Hidden;
        }
        if depth + 1 == prefixes.len() {
            return LayerLookup::Object(Box::new(stat));
        }
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            return LayerLookup::Hidden;
        }
        opaque |= is_opaque(lower, prefix);
    }
    LayerLookup::Nothing
}

/// Returns whether a layer's directory is opaque, hiding the content of lower layers.
pub(crate) fn is_opaque(layer: &Root, path: &Path) -> bool {
    let mark = layer.get_xattr(path, Links::Keep, OsStr::new(opaque_mark()));
    mark.ok().flatten().as_deref() == Some(b"y")
}

/// Returns the total size of the regular files under `path` in bytes, counting hard links once. A missing
/// directory has size 0.
///
/// # Errors
///
/// Fails if the directory cannot be opened or traversed.
pub fn tree_size(path: &Path) -> Result<u64> {
    let root = match Root::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        other => other.map_err(opening)?,
    };
    let mut counted = HashSet::new();
    let mut size = 0_u64;
    for found in walk(&root).map_err(packing)? {
        let again = found.stat.st_nlink > 1 && !counted.insert((found.stat.st_dev, found.stat.st_ino));
        if found.kind() == FileType::RegularFile && !again {
            size = size.saturating_add(u64::try_from(found.stat.st_size).unwrap_or(0));
        }
    }
    Ok(size)
}
