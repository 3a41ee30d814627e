//! A hard link gives a layer a file of its source without a copy. That is why a copy of many files is fast.
//!
//! It can be seen in a container: the file's count of links is above one, and two files with the same inode are "the same file" for
//! cp(1). So there are only links where that does no harm:
//!
//! - The first few files of a step are copied, because that costs nothing. Most steps have no more.
//! - Nothing in `/etc` and `/var/spool` is a link, because cron, for one, ignores a table that has two names.
//! - An image has links in one of its layers at most. So no inode appears at two places of an image.

use crate::error::TreeError;
use crate::files::tree::{Entry, Origin, Tree, TreeDir};
use rustix::fs::XattrFlags;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

/// The attribute of a layer's own folder that says that there are links in it.
fn mark() -> &'static str {
    // An engine without root borrows from overlayfs, whose attributes no container sees.
    if gantry_linux::userns::is_initial() { "trusted.gantry.links" } else { "user.overlay.gantry-links" }
}

/// So many files of a step are copied before links are made.
const LINK_COUNT_THRESHOLD: usize = 256;
/// A file of this size is worth a link always.
const LINK_SIZE_THRESHOLD: i64 = 16 << 20;

/// Decides where links are made.
#[derive(Debug)]
pub(super) struct Links {
    /// The folder of the new layer.
    layer: TreeDir,
    /// A layer of the image has links.
    is_taken: bool,
    is_marked: bool,
    /// The layers of the image, by their folders' inodes.
    below: HashSet<(u64, u64)>,
    /// The source's layers that the image has too.
    shared: Vec<bool>,
    /// The device of the source.
    device: u64,
    copied: usize,
    /// Counts what the sources match.
    turn: usize,
    /// The turn in which each inode was linked.
    linked: HashMap<u64, usize>,
    /// The first name in the layer of copied files that have several.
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

    /// Copies everything.
    pub fn forbid(&mut self) {
        self.is_taken = true;
    }

    /// Begins with the files of a tree.
    pub fn source(&mut self, tree: &Tree) -> Result<(), TreeError> {
        let layers = tree.root().identities()?;
        self.shared = layers.iter().map(|layer| self.below.contains(layer)).collect();
        self.device = layers.first().map_or(0, |(device, _)| *device);
        Ok(())
    }

    /// Begins with the next match. Files that have several names keep them only within a match.
    pub fn next(&mut self) {
        self.turn += 1;
        self.copies.clear();
    }

    /// Whether a file may become a link to its source.
    pub fn may_link(&self, from: &TreeDir, entry: &Entry, target: &Path) -> bool {
        !self.is_taken
            && !self.copies.contains_key(&(self.device, entry.inode))
            && from.origin() != Origin::Foreign
            && !self.shared.get(from.layer_of(entry)).copied().unwrap_or(true)
            && !counts_links(target)
            && self.linked.get(&entry.inode).is_none_or(|turn| *turn == self.turn)
    }

    /// Whether so many files were copied that links are worth it.
    pub fn are_many(&self) -> bool {
        self.copied >= LINK_COUNT_THRESHOLD
    }

    /// Whether a file of this size is worth a link.
    pub fn is_large(size: i64) -> bool {
        size >= LINK_SIZE_THRESHOLD
    }

    /// Takes note of a link.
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

    /// The name that a copy of the same file has in the layer.
    pub fn copy_of(&self, file: (u64, u64)) -> Option<&Path> {
        self.copies.get(&file).map(PathBuf::as_path)
    }

    /// Takes note of a copy. `file` is known if it may have further names.
    pub fn was_copied(&mut self, file: Option<(u64, u64)>, path: impl FnOnce() -> PathBuf) {
        self.copied += 1;
        if let Some(file) = file {
            self.copies.insert(file, path());
        }
    }

    /// The folder of the new layer.
    pub fn layer(&self) -> &TreeDir {
        &self.layer
    }
}

/// Whether programs look at the count of links here.
fn counts_links(dir: &Path) -> bool {
    dir.starts_with("/etc") || dir.starts_with("/var/spool")
}
