//! The files of a context as they are written. The paths come from a client, but none leads out of the folder.

use crate::files::attributes::{Attributes, NEW_FILE, open_folder, times};
use crate::files::crew::link_or_copy;
use crate::files::tree::xattrs;
use gantry_linux::root::{FileTime, Root};
use gantry_model::build::{Entry, Kind};
use rustix::fs::{AtFlags, FileType, Mode, RenameFlags};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

/// The files of a context. The folder that was used last is open, because files come folder by folder.
#[derive(Debug)]
pub(super) struct Written {
    root: Root,
    last: PathBuf,
    folder: OwnedFd,
}

impl Written {
    pub fn open(path: &Path) -> io::Result<Written> {
        let root = Root::open(path)?;
        let folder = root.open_dir("")?;
        Ok(Written { root, last: PathBuf::new(), folder })
    }

    /// The open folder of a path, and the last name.
    fn at<'p>(&mut self, path: &'p Path) -> io::Result<(BorrowedFd<'_>, &'p OsStr)> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
        let parent = path.parent().unwrap_or(Path::new(""));
        if parent.as_os_str() != self.last.as_os_str() {
            self.folder = self.root.open_dir(parent)?;
            parent.clone_into(&mut self.last);
        }
        Ok((self.folder.as_fd(), name))
    }

    pub fn create(&mut self, path: &Path) -> io::Result<File> {
        let (folder, name) = self.at(path)?;
        Ok(rustix::fs::openat(folder, name, NEW_FILE, Mode::RUSR)?.into())
    }

    /// Makes a folder. Gives its time, which must be set when all files are in it.
    pub fn make_folder(&mut self, path: &Path, attributes: Attributes) -> io::Result<FileTime> {
        let (folder, name) = self.at(path)?;
        rustix::fs::mkdirat(folder, name, Mode::RWXU)?;
        let time = attributes.modified.unwrap_or_default();
        Attributes { modified: None, ..attributes }.apply(open_folder(folder, name)?)?;
        Ok(time)
    }

    /// The same with the attributes of a folder in another context.
    pub fn repeat_folder(&mut self, other: &mut Written, path: &Path) -> io::Result<FileTime> {
        let (from, name) = other.at(path)?;
        let folder = open_folder(from, name)?;
        let stat = rustix::fs::fstat(&folder)?;
        self.make_folder(path, Attributes { xattrs: xattrs(folder.as_fd())?, ..Attributes::of(&stat) })
    }

    /// Takes over something from another context that is no folder.
    pub fn link(&mut self, other: &mut Written, path: &Path) -> io::Result<()> {
        let (from, name) = other.at(path)?;
        let (to, _) = self.at(path)?;
        link_or_copy(from, to, name)
    }

    /// Exchanges a folder, and all that is in it, with that of another context.
    pub fn exchange(&mut self, other: &mut Written, path: &Path) -> io::Result<()> {
        let (from, name) = other.at(path)?;
        let (to, _) = self.at(path)?;
        Ok(rustix::fs::renameat_with(from, name, to, name, RenameFlags::EXCHANGE)?)
    }

    /// Makes something that is neither a folder nor a regular file.
    pub fn make_node(&mut self, entry: &Entry) -> io::Result<()> {
        let (folder, name) = self.at(&entry.path)?;
        let node = |kind, (major, minor): (u32, u32)| {
            rustix::fs::mknodat(folder, name, kind, Mode::RUSR, rustix::fs::makedev(major, minor))
        };
        match &entry.kind {
            Kind::Symlink(target) => rustix::fs::symlinkat(target, folder, name)?,
            Kind::BlockDevice(major, minor) => node(FileType::BlockDevice, (*major, *minor))?,
            Kind::CharacterDevice(major, minor) => node(FileType::CharacterDevice, (*major, *minor))?,
            _ => node(FileType::Fifo, (0, 0))?,
        }
        Attributes::sent(entry).apply_at(folder, name, matches!(entry.kind, Kind::Symlink(_)))
    }

    /// Gives a file another name.
    pub fn add_name(&mut self, first: &Path, path: &Path) -> io::Result<()> {
        Ok(self.root.hardlink(first, path)?)
    }

    pub fn set_time(&mut self, path: &Path, time: FileTime) -> io::Result<()> {
        let (folder, name) = self.at(path)?;
        Ok(rustix::fs::utimensat(folder, name, &times(time), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}
