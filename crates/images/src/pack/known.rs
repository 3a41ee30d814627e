//! Files that are known need no look. For a small file, the calls of the kernel take twice as long as its digest.

use std::collections::HashMap;
use std::ops::Range;

use rustix::fs::{FileType, Stat};

/// What a tar says of a regular file without extended attributes, besides its name and content.
#[derive(Debug, Clone, Copy)]
pub struct Face {
    /// Its permissions.
    pub mode: u32,
    /// Its user.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// The time of its last change, in seconds since 1970.
    pub modified: i64,
}

/// Some files in one new layer, by the numbers of their inodes.
#[derive(Debug, Default)]
pub struct KnownFiles {
    contents: Vec<u8>,
    files: HashMap<u64, (Face, Range<usize>)>,
}

impl KnownFiles {
    /// Adds a file. It must exist and stay as it is until the layer is kept.
    pub fn add(&mut self, inode: u64, face: Face, content: &[u8]) {
        let start = self.contents.len();
        self.contents.extend_from_slice(content);
        self.files.insert(inode, (face, start..self.contents.len()));
    }

    /// The attributes of a file in this folder, as far as a tar needs them. It may have further names in the layer.
    pub(super) fn stat_of(&self, inode: u64, folder: &Stat) -> Option<Stat> {
        let (face, content) = self.files.get(&inode)?;
        let mut stat = *folder;
        (stat.st_ino, stat.st_nlink, stat.st_size) = (inode, 2, content.len().try_into().ok()?);
        stat.st_mode = FileType::RegularFile.as_raw_mode() | face.mode;
        (stat.st_uid, stat.st_gid, stat.st_mtime) = (face.uid, face.gid, face.modified);
        Some(stat)
    }

    pub(super) fn content_of(&self, file: &Stat) -> Option<&[u8]> {
        Some(&self.contents[self.files.get(&file.st_ino)?.1.clone()])
    }
}
