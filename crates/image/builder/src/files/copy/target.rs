//! A target is a folder of the image that files are put into. The new layer gets it as soon as something is.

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

/// A folder of the image that files are put into.
#[derive(Debug)]
pub(super) struct Target {
    above: Option<Rc<Target>>,
    name: OsString,
    /// What the image has of it, without a part in the new layer.
    below: TreeDir,
    /// The same with that part.
    made: OnceCell<TreeDir>,
    /// What it looks like if it is new.
    new: Attributes,
}

impl Target {
    /// The folder at a place. The folders that are missing there become new ones.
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

    /// A folder in this one.
    ///
    /// # Errors
    /// Something else has the name, even if it is a link to a folder.
    pub fn child(self: &Rc<Target>, name: &OsStr, new: Attributes) -> Result<Rc<Target>> {
        let view = self.view();
        let below = match view.look(name)? {
            Some(entry) if entry.kind == FileType::Directory => view.enter(&entry)?,
            Some(_) => return Err(CopyError::NotADir(view.path_of(name))),
            None => view.missing(name),
        };
        Ok(Rc::new(Target::new(Some(Rc::clone(self)), name.to_owned(), below, new)))
    }

    /// What the image has of it now.
    pub fn view(&self) -> &TreeDir {
        self.made.get().unwrap_or(&self.below)
    }

    /// The folder, if this copy has made it and so nothing else can be in it.
    pub fn fresh(&self) -> Option<&Arc<OwnedFd>> {
        self.made.get().filter(|_| !self.below.exists())?.only_top()
    }

    /// The folder with its part in the new layer, which is made if need be.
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

    /// The part in the new layer.
    pub fn top(&self) -> Result<BorrowedFd<'_>> {
        let made = self.made()?;
        made.top().ok_or_else(|| self.failed("open", io::ErrorKind::NotFound.into()))
    }

    /// Makes the folder in the new layer look as it does below. That does not count as a change of the folder above.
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
            // Nothing was found, so this is a whiteout.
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

    /// Runs `create`, which makes something of this name in the new layer. What had the name gives way, but no folder does.
    pub fn put<T>(
        &self,
        name: &OsStr,
        operation: &'static str,
        create: impl Fn(BorrowedFd<'_>) -> rustix::io::Result<T>,
    ) -> Result<T> {
        self.try_put(name, create)?.map_err(CopyError::refused(operation, self.view().path_of(name)))
    }

    /// As [`Target::put`], for a caller that knows what else to do if the kernel refuses.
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
            // What a lower layer has is hidden by a new file.
            Some(entry) if !view.is_on_top(&entry) => Ok(()),
            _ => match rustix::fs::unlinkat(self.top()?, name, AtFlags::empty()) {
                Err(Errno::NOENT) => Ok(()),
                other => other.map_err(CopyError::refused("replace", view.path_of(name))),
            },
        }
    }

    /// Moves a file or a whole folder here, whatever has its name. The image must not have a folder where one is moved to.
    pub fn move_here(&self, from: &TreeDir, entry: &Entry) -> Result<()> {
        let (view, top, name) = (self.made()?, self.top()?, entry.name.as_os_str());
        let old = view.look(name)?.filter(|old| view.is_on_top(old));
        let replace = || -> io::Result<()> {
            gantry_linux::root::remove_tree_at(top, name)?;
            rustix::fs::renameat(from.holder(entry), name, top, name)?;
            if entry.kind == FileType::Directory && old.is_some() {
                // What was replaced may have hidden a folder of the layers below.
                set_opaque(&open_dir(top, name)?)?;
            }
            Ok(())
        };
        replace().map_err(CopyError::refused("replace", view.path_of(name)))
    }

    /// Gives the folder in the new layer other attributes.
    pub fn describe(&self, attributes: &Attributes) -> Result<()> {
        let top = self.top()?;
        attributes.apply(top).map_err(|source| self.failed("change", source))
    }

    /// Sets the time of its last change.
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
