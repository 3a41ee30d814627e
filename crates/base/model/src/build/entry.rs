//! File metadata for the directories that a client sends to a build.

use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Path and metadata of one file system entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Path relative to the root of the transferred directory.
    pub path: PathBuf,
    /// File type.
    pub kind: Kind,
    /// Unix permission bits, including setuid, setgid and sticky (at most `0o7777`).
    pub mode: u32,
    /// Owner's user ID. Standard Docker clients always send 0.
    pub uid: u32,
    /// Owner's group ID. Standard Docker clients always send 0.
    pub gid: u32,
    /// Modification time.
    pub modified: Timestamp,
    /// Extended attributes.
    pub xattrs: BTreeMap<String, Vec<u8>>,
}

/// The file type of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// A regular file, with its size in bytes at the time of listing.
    File(u64),
    /// A directory.
    Directory,
    /// A symlink and its target, which may point outside the directory.
    Symlink(PathBuf),
    /// A hard link. Holds the path of its target, which is an earlier entry in the transfer.
    HardLink(PathBuf),
    /// A block device, with its major and minor numbers.
    BlockDevice(u32, u32),
    /// A character device, with its major and minor numbers.
    CharacterDevice(u32, u32),
    /// A named pipe.
    Fifo,
    /// A socket.
    Socket,
}
