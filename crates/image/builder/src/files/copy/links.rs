//! Decides when `COPY` hard links a source file instead of copying it, which makes large copies fast.
//!
//! Hard links are observable in a container: the link count exceeds one, and cp(1) treats paths with the same
//! inode as "the same file". They are therefore restricted:
//!
//! - The first few files of a step are copied, which is cheap and covers most steps entirely.
//! - Files in `/etc` and `/var/spool` are always copied. cron, for example, ignores a crontab with multiple
//!   links.
//! - At most one layer of an image uses hard links, so unrelated paths in an image never share an inode.

use crate::error::TreeError;
use crate::files::tree::{Entry, Origin, Tree, TreeDir};
use rustix::fs::XattrFlags;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

/// Returns the extended attribute that marks a layer as containing hard links to its source.
fn mark() -> &'static str {
    // Rootless engines use the overlayfs namespace, whose attributes are hidden from containers.
    if gantry_linux::userns::is_initial() { "trusted.gantry.links" } else { "user.overlay.gantry-links" }
}

/// Number of files that a step copies before it switches to hard links.
const LINK_COUNT_THRESHOLD: usize = 256;
/// A file of at least this many bytes is hard linked even if the step has not yet reached
/// `LINK_COUNT_THRESHOLD` files.
const LINK_SIZE_THRESHOLD: i64 = 16 << 20;

/// Hard link bookkeeping for one copy step.
#[derive(Debug)]
pub(super) struct Links {
    /// Root directory of the new layer.
    layer: TreeDir,
    /// Whether hard links are disabled for this layer. Either the caller disabled hard links, or another
    /// layer of the image already uses hard links.
    is_taken: bool,
    is_marked: bool,
    /// Device and inode of each layer directory of the image.
    below: HashSet<(u64, u64)>,
    /// For each layer of the copy's source, whether that layer is also part of the image being built.
    shared: Vec<bool>,
    /// Device number of the source.
    device: u64,
    copied: usize,
    /// Sequence number of the source match (a matched file or directory) that is being copied.
    turn: usize,
    /// For each hard-linked inode, the sequence number (`turn`) of the source match that linked it.
    linked: HashMap<u64, usize>,
    /// Maps a source file's device and inode numbers to the path of the file's first copy. Only source files
    /// with multiple hard links are tracked.
    copies: HashMap<(u64, u64), PathBuf>,
}

impl Links {
    pub fn new(image: &Tree) -> Result<Links, TreeError> {
        let below = image.root().identities()?.into_iter().collect();
        let is_taken = image.root().is_marked(mark());
        Ok(Links {
            layer: image.root().clone(),
            is_taken,
            is_marked: false,
            below,
            shared: Vec::new(),
            device: 0,
            copied: 0,
            turn: 0,
            linked: HashMap::new(),
            copies: HashMap::new(),
        })
    }

    /// Disables hard links to the source.
    pub fn forbid(&mut self) {
        self.is_taken = true;
    }

    /// Switches to a new source tree.
    pub fn source(&mut self, tree: &Tree) -> Result<(), TreeError> {
        let layers = tree.root().identities()?;
        self.shared = layers.iter().map(|layer| self.below.contains(layer)).collect();
        self.device = layers.first().map_or(0, |(device, _)| *device);
        Ok(())
    }

    /// Advances to the next file or directory that the copy's sources matched. A hard link between two source
    /// files is preserved only if both files are inside the same matched directory.
    pub fn next(&mut self) {
        self.turn += 1;
        self.copies.clear();
    }

    /// Returns whether `entry` may be hard linked into the directory `target`.
    pub fn may_link(&self, from: &TreeDir, entry: &Entry, target: &Path) -> bool {
        !self.is_taken
            && !self.copies.contains_key(&(self.device, entry.inode))
            && from.origin() != Origin::Foreign
            && !self.shared.get(from.layer_of(entry)).copied().unwrap_or(true)
            && !counts_links(target)
            && self.linked.get(&entry.inode).is_none_or(|turn| *turn == self.turn)
    }

    /// Returns whether enough files have been copied to switch to hard links.
    pub fn are_many(&self) -> bool {
        self.copied >= LINK_COUNT_THRESHOLD
    }

    /// Returns whether a file is large enough to be hard linked even if the step has copied only a few files
    /// so far.
    pub fn is_large(size: i64) -> bool {
        size >= LINK_SIZE_THRESHOLD
    }

    /// Records a hard link and marks the layer as containing one.
    pub fn was_linked(&mut self, entry: &Entry) -> rustix::io::Result<()> {
        self.linked.insert(entry.inode, self.turn);
        if !self.is_marked
            && let Some(top) = self.layer.top()
        {
            rustix::fs::fsetxattr(top, mark(), b"y", XattrFlags::empty())?;
            self.is_marked = true;
        }
        Ok(())
    }

    /// Returns the path of an earlier copy of the same inode.
    pub fn copy_of(&self, file: (u64, u64)) -> Option<&Path> {
        self.copies.get(&file).map(PathBuf::as_path)
    }

    /// Records that a file was copied. If the source file has multiple hard links, `file` holds the source
    /// file's device and inode numbers.
    pub fn was_copied(&mut self, file: Option<(u64, u64)>, path: impl FnOnce() -> PathBuf) {
        self.copied += 1;
        if let Some(file) = file {
            self.copies.insert(file, path());
        }
    }

    /// Returns the root directory of the new layer.
    pub fn layer(&self) -> &TreeDir {
        &self.layer
    }
}

/// Returns whether programs are known to check link counts under `dir`.
fn counts_links(dir: &Path) -> bool {
    dir.starts_with("/etc") || dir.starts_with("/var/spool")
}
