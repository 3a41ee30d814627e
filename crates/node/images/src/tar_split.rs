//! The skeleton of a tar: all its bytes except the content of files. Together with the folder that the tar was unpacked
//! into, it gives the same tar again, byte for byte. So a layer that came as a plain tar keeps its digest, and is
//! neither stored twice nor compressed before somebody wants it.
//!
//! The file consists of records, compressed with zstd: a number of bytes, these bytes, the size of the file that follows
//! in the tar, the length of its path, the path. Numbers are little-endian. A record without a path has bytes only.

use std::ffi::OsStr;
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use gantry_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::error::Error;
use crate::pack::PackError;

/// The file beside the layer's folder `diff`.
const FILE_NAME: &str = "skeleton";
/// A record has at most so many bytes of the tar.
const MAX_RECORD_SIZE: usize = 1 << 20;

/// Where the skeleton of a layer is, whose files are in `diff`.
pub(crate) fn path_of(diff: &Path) -> PathBuf {
    diff.with_file_name(FILE_NAME)
}

/// Forgets the skeleton of a layer that will be packed otherwise.
pub(crate) fn discard(diff: &Path) -> Result<(), Error> {
    let path = path_of(diff);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(Error::io("remove", &path)),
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

/// Writes the tar that was unpacked into `diff`. `false`: it left no skeleton.
pub(crate) fn write_tar(diff: &Path, root: &Root, out: &mut dyn Write) -> Result<bool, PackError> {
    let path = path_of(diff);
    let broken = |source| PackError::Read { path: path.clone(), source };
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        other => other.map_err(broken)?,
    };
    let mut records = zstd::stream::read::Decoder::new(file).map_err(broken)?;
    while let Some(length) = number(&mut records).map_err(broken)? {
        copy(&mut records, length, out, &path)?;
        let mut next =
            || number(&mut records).and_then(|found| found.ok_or(io::ErrorKind::UnexpectedEof.into()));
        let (size, length) = (next().map_err(broken)?, next().map_err(broken)?);
        let mut name = Vec::new();
        records.by_ref().take(length).read_to_end(&mut name).map_err(broken)?;
        if !name.is_empty() {
            let name = Path::new(OsStr::from_bytes(&name));
            copy(&mut open(root, name)?, size, out, name)?;
        }
    }
    Ok(true)
}

/// Opens a file of the layer. Its whole path may be longer than the kernel takes.
fn open(root: &Root, path: &Path) -> Result<File, PackError> {
    let (dir, name) = root.parent_of(path)?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = rustix::fs::openat(&dir, &name, flags, Mode::empty());
    opened.map(File::from).map_err(|errno| PackError::Read { path: path.to_path_buf(), source: errno.into() })
}

/// The next number; `None` at the end of the skeleton.
fn number(records: &mut impl Read) -> io::Result<Option<u64>> {
    let mut bytes = Vec::with_capacity(8);
    records.take(8).read_to_end(&mut bytes)?;
    match <[u8; 8]>::try_from(bytes) {
        Ok(bytes) => Ok(Some(u64::from_le_bytes(bytes))),
        Err(bytes) if bytes.is_empty() => Ok(None),
        Err(_) => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn copy(from: &mut impl Read, size: u64, out: &mut dyn Write, path: &Path) -> Result<(), PackError> {
    let copied = io::copy(&mut from.take(size), out).map_err(PackError::Write)?;
    if copied == size {
        return Ok(());
    }
    Err(PackError::Read { path: path.to_path_buf(), source: io::ErrorKind::UnexpectedEof.into() })
}
