//! The destination directories of a copy. Each directory is created in the new layer when the copy first
//! writes to that directory.

use super::{CopyError, Result};
use crate::files::attributes::{Attributes, modified, open_dir, times};
use crate::files::tree::{Entry, PathEnd, ResolvedPath, TreeDir};
use gantry_images::unpack::opaque_mark;
use gantry_linux::root::FileTime;
use rustix::fs::{AtFlags, FileType, Mode, XattrFlags};
use rustix::io::Errno;
use std::cell::OnceCell;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

/// A destination directory in the image.
#[derive(Debug)]
pub(super) struct Target {
    above: Option<Rc<Target>>,
    name: OsString,
    /// View of the directory before it is created in the new layer.
    below: TreeDir,
    /// View of the directory once it exists in the new layer.
    made: OnceCell<TreeDir>,
    /// Metadata with which to create the directory if it does not exist in any layer.
    new: Attributes,
}

impl Target {
    /// Returns the destination directory for a resolved path. If directories along the path are missing, they
    /// are created later and get their metadata from `new`.
    pub fn at(place: ResolvedPath, new: &Attributes) -> Result<Rc<Target>> {
        let ResolvedPath { dirs, end } = place;
        let mut target: Option<Rc<Target>> = None;
        for dir in dirs {
            let name = dir.path().file_name().unwrap_or_default().to_owned();
            target = Some(Rc::new(Target::new(target, name, dir, new.clone())));
        }
        let mut target = target.ok_or_else(|| CopyError::NotADir(PathBuf::new()))?;
        match end {
            PathEnd::Dir => {}
            PathEnd::File(entry) => return Err(CopyError::NotADirectory(target.below.path_of(&entry.name))),
            PathEnd::Missing(names) => {
                for name in names {
                    let below = target.view().missing(&name);
                    target = Rc::new(Target::new(Some(target), name, below, new.clone()));
                }
            }
        }
        Ok(target)
    }

    fn new(above: Option<Rc<Target>>, name: OsString, below: TreeDir, new: Attributes) -> Target {
        let made = OnceCell::new();
        if below.top().is_some() {
            let _ = made.set(below.clone());
        }
        Target { above, name, below, made, new }
    }

    /// Returns the target for a subdirectory.
    ///
    /// # Errors
    ///
    /// Fails if `name` exists and is not a directory, even if it is a symlink to one.
    pub fn child(self: &Rc<Target>, name: &OsStr, new: Attributes) -> Result<Rc<Target>> {
        let view = self.view();
        let below = match view.look(name)? {
            Some(entry) if entry.kind == FileType::Directory => view.enter(&entry)?,
            Some(_) => return Err(CopyError::NotADir(view.path_of(name))),
            None => view.missing(name),
        };
        Ok(Rc::new(Target::new(Some(Rc::clone(self)), name.to_owned(), below, new)))
    }

    /// Returns the current merged view of the directory.
    pub fn view(&self) -> &TreeDir {
        self.made.get().unwrap_or(&self.below)
    }

    /// Returns the directory's file descriptor if this copy operation created the directory. Such a directory
    /// cannot contain preexisting entries.
    pub fn fresh(&self) -> Option<&Arc<OwnedFd>> {
        self.made.get().filter(|_| !self.below.exists())?.only_top()
    }

    /// Creates the directory in the new layer if necessary and returns the merged view.
    pub fn made(&self) -> Result<&TreeDir> {
        if let Some(made) = self.made.get() {
            return Ok(made);
        }
        let Some(above) = &self.above else { return Err(CopyError::NotADir(PathBuf::from("/"))) };
        let parent = above.made()?;
        let made = if self.below.exists() { self.copy_up(parent) } else { self.make(parent) };
        let fd = made.map_err(|source| self.failed("create directory", source))?;
        Ok(self.made.get_or_init(|| self.below.with_top(fd)))
    }

    /// Returns the directory's file descriptor in the new layer, creating the directory if necessary.
    pub fn top(&self) -> Result<BorrowedFd<'_>> {
        let made = self.made()?;
        made.top().ok_or_else(|| self.failed("open", io::ErrorKind::NotFound.into()))
    }

    /// Recreates a directory from a lower layer in the new layer, with the same metadata. The parent
    /// directory's mtime is left unchanged.
    fn copy_up(&self, parent: &TreeDir) -> io::Result<OwnedFd> {
        let Some(top) = parent.top() else { return Err(io::ErrorKind::NotFound.into()) };
        let before = rustix::fs::fstat(top)?;
        rustix::fs::mkdirat(top, &self.name, Mode::RWXU)?;
        let fd = open_dir(top, &self.name)?;
        let stat = self.below.own_stat().map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?;
        let xattrs = self.below.own_xattrs().map_err(io::Error::other)?;
        Attributes { xattrs, ..Attributes::from_stat(&stat) }.apply(&fd)?;
        rustix::fs::futimens(top, &times(modified(&before)))?;
        Ok(fd)
    }

    fn make(&self, parent: &TreeDir) -> io::Result<OwnedFd> {
        let Some(top) = parent.top() else { return Err(io::ErrorKind::NotFound.into()) };
        let is_hidden = match rustix::fs::mkdirat(top, &self.name, Mode::RWXU) {
            // The lookup found nothing, so the existing entry must be a whiteout.
            Err(Errno::EXIST) => {
                rustix::fs::unlinkat(top, &self.name, AtFlags::empty())?;
                rustix::fs::mkdirat(top, &self.name, Mode::RWXU)?;
                true
            }
            other => other.map(|()| false)?,
        };
        let fd = open_dir(top, &self.name)?;
        self.new.apply(&fd)?;
        if is_hidden {
            set_opaque(&fd)?;
        }
        Ok(fd)
    }

    /// Calls `create` to create the entry `name` in the new layer. If an entry with that name exists and is
    /// not a directory, the existing entry is replaced.
    pub fn put<T>(
        &self,
        name: &OsStr,
        operation: &'static str,
        create: impl Fn(BorrowedFd<'_>) -> rustix::io::Result<T>,
    ) -> Result<T> {
        self.try_put(name, create)?.map_err(CopyError::refused(operation, self.view().path_of(name)))
    }

    /// Works like [`Target::put`], but returns the raw errno from `create` so that the caller can try another
    /// method.
    pub fn try_put<T>(
        &self,
        name: &OsStr,
        create: impl Fn(BorrowedFd<'_>) -> rustix::io::Result<T>,
    ) -> Result<rustix::io::Result<T>> {
        let top = self.top()?;
        if self.view().has_lower() {
            self.make_way(name)?;
        }
        match create(top) {
            Err(Errno::EXIST) => {
                self.make_way(name)?;
                Ok(create(top))
            }
            other => Ok(other),
        }
    }

    fn make_way(&self, name: &OsStr) -> Result<()> {
        let view = self.view();
        match view.look(name)? {
            Some(entry) if entry.kind == FileType::Directory => {
                Err(CopyError::DirInTheWay(view.path_of(name)))
            }
            // The new file shadows the entry in the lower layer.
            Some(entry) if !view.is_on_top(&entry) => Ok(()),
            _ => match rustix::fs::unlinkat(self.top()?, name, AtFlags::empty()) {
                Err(Errno::NOENT) => Ok(()),
                other => other.map_err(CopyError::refused("replace", view.path_of(name))),
            },
        }
    }

    /// Moves a file or directory here, replacing any entry with the same name. Must not be used to move a
    /// directory onto an existing directory.
    pub fn move_here(&self, from: &TreeDir, entry: &Entry) -> Result<()> {
        let (view, top, name) = (self.made()?, self.top()?, entry.name.as_os_str());
        let old = view.look(name)?.filter(|old| view.is_on_top(old));
        let replace = || -> io::Result<()> {
            gantry_linux::root::remove_tree_at(top, name)?;
            rustix::fs::renameat(from.holder(entry), name, top, name)?;
            if entry.kind == FileType::Directory && old.is_some() {
                // The replaced entry may have hidden a lower directory, which must stay hidden.
                set_opaque(&open_dir(top, name)?)?;
            }
            Ok(())
        };
        replace().map_err(CopyError::refused("replace", view.path_of(name)))
    }

    /// Applies `attributes` to the directory in the new layer.
    pub fn describe(&self, attributes: &Attributes) -> Result<()> {
        let top = self.top()?;
        attributes.apply(top).map_err(|source| self.failed("change", source))
    }

    /// Sets the directory's mtime.
    pub fn set_time(&self, time: FileTime) -> Result<()> {
        let set = rustix::fs::futimens(self.top()?, &times(time));
        set.map_err(|errno| self.failed("change", errno.into()))
    }

    fn failed(&self, operation: &'static str, source: io::Error) -> CopyError {
        CopyError::refused(operation, self.below.path().to_owned())(source)
    }
}

fn set_opaque(fd: &OwnedFd) -> io::Result<()> {
    Ok(rustix::fs::fsetxattr(fd, opaque_mark(), b"y", XattrFlags::empty())?)
}
