//! Detects whether a file has changed since it was read.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// File metadata that changes when the file is written or replaced. Uses ctime, which applications cannot
/// backdate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

impl FileStamp {
    /// Reads a file's stamp. Call this function before reading the file's content. If the file is modified
    /// during the read, the next stamp then differs, so the modification is not missed.
    pub fn from_path(path: &Path) -> io::Result<FileStamp> {
        let meta = std::fs::metadata(path)?;
        Ok(FileStamp {
            device: meta.dev(),
            inode: meta.ino(),
            size: meta.len(),
            changed: (meta.ctime(), meta.ctime_nsec()),
        })
    }
}
