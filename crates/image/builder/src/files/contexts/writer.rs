//! Writes the files of a context, confining client-supplied paths to its directory.

use crate::files::attributes::{Attributes, NEW_FILE, open_dir, times};
use crate::files::copy_pool::link_or_copy;
use crate::files::tree::xattrs;
use gantry_linux::root::{FileTime, Root};
use gantry_model::build::{Entry, Kind};
use rustix::fs::{AtFlags, FileType, Mode, RenameFlags};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

/// A writer for one context. Keeps the most recent parent directory open, because entries arrive grouped by
/// directory.
#[derive(Debug)]
pub(super) struct ContextWriter {
    root: Root,
    last: PathBuf,
    dir: OwnedFd,
}

impl ContextWriter {
    pub fn open(path: &Path) -> io::Result<ContextWriter> {
        let root = Root::open(path)?;
        let dir = root.open_dir("")?;
        Ok(ContextWriter { root, last: PathBuf::new(), dir })
    }

    /// Returns the open parent directory and the file name of `path`.
    fn at<'p>(&mut self, path: &'p Path) -> io::Result<(BorrowedFd<'_>, &'p OsStr)> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
        let parent = path.parent().unwrap_or(Path::new(""));
        if parent.as_os_str() != self.last.as_os_str() {
            self.dir = self.root.open_dir(parent)?;
            parent.clone_into(&mut self.last);
        }
        Ok((self.dir.as_fd(), name))
    }

    pub fn create(&mut self, path: &Path) -> io::Result<File> {
        let (dir, name) = self.at(path)?;
        Ok(rustix::fs::openat(dir, name, NEW_FILE, Mode::RUSR)?.into())
    }

    /// Creates a directory and returns the mtime that the caller must set after populating it.
    pub fn make_dir(&mut self, path: &Path, attributes: Attributes) -> io::Result<FileTime> {
        let (dir, name) = self.at(path)?;
        rustix::fs::mkdirat(dir, name, Mode::RWXU)?;
        let time = attributes.modified.unwrap_or_default();
        Attributes { modified: None, ..attributes }.apply(open_dir(dir, name)?)?;
        Ok(time)
    }

    /// Creates the directory `path` in the same way as `make_dir`. The metadata is copied from the directory
    /// at `path` in the context `other`.
    pub fn repeat_dir(&mut self, other: &mut ContextWriter, path: &Path) -> io::Result<FileTime> {
        let (from, name) = other.at(path)?;
        let dir = open_dir(from, name)?;
        let stat = rustix::fs::fstat(&dir)?;
        self.make_dir(path, Attributes { xattrs: xattrs(dir.as_fd())?, ..Attributes::from_stat(&stat) })
    }

    /// Hard links or copies a non-directory from `other`.
    pub fn link(&mut self, other: &mut ContextWriter, path: &Path) -> io::Result<()> {
        let (from, name) = other.at(path)?;
        let (to, _) = self.at(path)?;
        link_or_copy(from, to, name)
    }

    /// Atomically swaps a directory with the one at the same path in `other`.
    pub fn exchange(&mut self, other: &mut ContextWriter, path: &Path) -> io::Result<()> {
        let (from, name) = other.at(path)?;
        let (to, _) = self.at(path)?;
        Ok(rustix::fs::renameat_with(from, name, to, name, RenameFlags::EXCHANGE)?)
    }

    /// Creates a symlink, device node or FIFO.
    pub fn make_node(&mut self, entry: &Entry) -> io::Result<()> {
        let (dir, name) = self.at(&entry.path)?;
        let node = |kind, (major, minor): (u32, u32)| {
            rustix::fs::mknodat(dir, name, kind, Mode::RUSR, rustix::fs::makedev(major, minor))
        };
        match &entry.kind {
            Kind::Symlink(target) => rustix::fs::symlinkat(target, dir, name)?,
            Kind::BlockDevice(major, minor) => node(FileType::BlockDevice, (*major, *minor))?,
            Kind::CharacterDevice(major, minor) => node(FileType::CharacterDevice, (*major, *minor))?,
            _ => node(FileType::Fifo, (0, 0))?,
        }
        Attributes::sent(entry).apply_at(dir, name, matches!(entry.kind, Kind::Symlink(_)))
    }

    /// Creates `path` as a hard link to `first`.
    pub fn add_name(&mut self, first: &Path, path: &Path) -> io::Result<()> {
        Ok(self.root.hardlink(first, path)?)
    }

    pub fn set_time(&mut self, path: &Path, time: FileTime) -> io::Result<()> {
        let (dir, name) = self.at(path)?;
        Ok(rustix::fs::utimensat(dir, name, &times(time), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}
