//! The skeleton of a tar: all its bytes except the content of files. Together with the folder that the tar was unpacked
//! into, it gives the same tar again, byte for byte. So a layer that came as a plain tar keeps its digest, and is
//! neither stored twice nor compressed before somebody wants it.
//!
//! The file consists of records, compressed with zstd: a number of bytes, these bytes, the size of the file that follows
//! in the tar, the length of its path, the path. Numbers are little-endian. A record without a path has bytes only.
//! [`crate::pack::write_tar`] reads them back.

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The file beside the layer's folder `diff`.
const FILE_NAME: &str = "skeleton";
/// A record has at most so many bytes of the tar.
const MAX_RECORD_SIZE: usize = 1 << 20;

/// Where the skeleton of a layer is, whose files are in `diff`.
pub(crate) fn path_of(diff: &Path) -> PathBuf {
    diff.with_file_name(FILE_NAME)
}

/// Forgets the skeleton of a layer that will be packed otherwise.
pub(crate) fn discard(diff: &Path) -> io::Result<()> {
    match std::fs::remove_file(path_of(diff)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Writes the skeleton of a tar that is being unpacked.
pub(crate) struct Recorder {
    out: zstd::stream::write::Encoder<'static, File>,
    bytes: Vec<u8>,
    /// The first failure. The reader of the tar hears of it at the end.
    result: io::Result<()>,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recorder").field("result", &self.result).finish_non_exhaustive()
    }
}

impl Recorder {
    /// Begins the skeleton of a tar that is unpacked into `diff`.
    pub fn create(diff: &Path) -> io::Result<Recorder> {
        let out = zstd::stream::write::Encoder::new(File::create_new(path_of(diff))?, 1)?;
        Ok(Recorder { out, bytes: Vec::new(), result: Ok(()) })
    }

    /// The tar has these bytes here.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        if self.bytes.len() >= MAX_RECORD_SIZE {
            self.record(0, Path::new(""));
        }
    }

    /// The tar has the content of this file here.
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

    /// Ends the skeleton with the tar.
    pub fn finish(mut self) -> io::Result<()> {
        self.record(0, Path::new(""));
        self.result?;
        self.out.finish().map(drop)
    }
}
