//! Tar-split metadata: every byte of a tar except the file contents.
//!
//! Combined with the unpacked directory, it reproduces the tar exactly. An uncompressed layer therefore keeps
//! its digest without being stored twice or compressed in advance.
//!
//! The file is a zstd-compressed sequence of records: the raw byte count, the raw bytes, the size of the file
//! that follows in the tar, the path length and the path. Numbers are little-endian. A record with an empty
//! path has only raw bytes. [`crate::pack::write_tar`] reads the records.

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Name of the metadata file, stored next to the layer's `diff` directory.
const FILE_NAME: &str = "skeleton";
/// Number of buffered raw bytes after which a record is written.
const MAX_RECORD_SIZE: usize = 1 << 20;

/// Returns the metadata path for the layer directory `diff`.
pub(crate) fn path_of(diff: &Path) -> PathBuf {
    diff.with_file_name(FILE_NAME)
}

/// Removes the metadata of a layer that will be repacked.
pub(crate) fn discard(diff: &Path) -> io::Result<()> {
    match std::fs::remove_file(path_of(diff)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// A writer that records tar-split metadata during unpacking.
pub(crate) struct Recorder {
    out: zstd::stream::write::Encoder<'static, File>,
    bytes: Vec<u8>,
    /// The first write error, which is deferred until [`Recorder::finish`].
    result: io::Result<()>,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recorder").field("result", &self.result).finish_non_exhaustive()
    }
}

impl Recorder {
    /// Creates the metadata file for a tar that is unpacked into `diff`.
    pub fn create(diff: &Path) -> io::Result<Recorder> {
        let out = zstd::stream::write::Encoder::new(File::create_new(path_of(diff))?, 1)?;
        Ok(Recorder { out, bytes: Vec::new(), result: Ok(()) })
    }

    /// Records raw tar bytes, such as headers and padding.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        if self.bytes.len() >= MAX_RECORD_SIZE {
            self.record(0, Path::new(""));
        }
    }

    /// Records that the content of `path` comes next in the tar.
    pub fn file(&mut self, path: &Path, size: u64) {
        self.record(size, path);
    }

    fn record(&mut self, size: u64, path: &Path) {
        let path = path.as_os_str().as_bytes();
        let write = |out: &mut dyn Write, bytes: &[u8]| {
            out.write_all(&(bytes.len() as u64).to_le_bytes())?;
            out.write_all(bytes)?;
            out.write_all(&size.to_le_bytes())?;
            out.write_all(&(path.len() as u64).to_le_bytes())?;
            out.write_all(path)
        };
        if self.result.is_ok() {
            self.result = write(&mut self.out, &self.bytes);
        }
        self.bytes.clear();
    }

    /// Writes the final record and returns any deferred error.
    pub fn finish(mut self) -> io::Result<()> {
        self.record(0, Path::new(""));
        self.result?;
        self.out.finish().map(drop)
    }
}
