//! Reassembles the original tar of a layer from its unpacked files and the records of [`crate::tar_split`].

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use gantry_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use super::PackError;
use crate::tar_split::path_of;

/// Writes the original tar of the layer `diff`. Returns `false` if the layer has no tar-split metadata.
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

/// Opens a layer file through its parent directory, because the full path may exceed `PATH_MAX`.
fn open(root: &Root, path: &Path) -> Result<File, PackError> {
    let (dir, name) = root.parent_of(path)?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = rustix::fs::openat(&dir, &name, flags, Mode::empty());
    opened.map(File::from).map_err(|errno| PackError::Read { path: path.to_path_buf(), source: errno.into() })
}

/// Reads the next little-endian `u64`, or returns `None` at EOF.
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
