//! An entry is one name in a directory that a client sends for a build: a file, a folder, a link.

use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// One name with what belongs to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Where it is, seen from the directory.
    pub path: PathBuf,
    /// What it is.
    pub kind: Kind,
    /// Permissions as Unix has them, with setuid, setgid and sticky: `0o7777` at most.
    pub mode: u32,
    /// The owner; stock clients send 0.
    pub uid: u32,
    /// The group; stock clients send 0.
    pub gid: u32,
    /// When the content changed last.
    pub modified: Timestamp,
    /// Extended attributes.
    pub xattrs: BTreeMap<String, Vec<u8>>,
}

/// What an entry is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// A file with so many bytes, when it was listed.
    File(u64),
    /// A folder.
    Directory,
    /// A symbolic link to this path, which may lead anywhere.
    Symlink(PathBuf),
    /// Another name of a file that came before, by its path.
    HardLink(PathBuf),
    /// A block device with its numbers.
    BlockDevice(u32, u32),
    /// A character device with its numbers.
    CharacterDevice(u32, u32),
    /// A named pipe.
    Fifo,
    /// A socket.
    Socket,
}
