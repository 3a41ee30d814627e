//! Copies files from a source tree into destination directories.

use super::links::Links;
use super::target::Target;
use super::{Access, CopyError, Result};
use crate::files::attributes::{Attributes, NEW_FILE, Owner, times};
use crate::files::copy_pool::{CopyMethod, CopyPool};
use crate::files::selection::{Scope, SelectionFilter, Verdict};
use crate::files::tree::{Entry, Origin, Tree, TreeDir, xattrs};
use gantry_dockerfile::Mode;
use gantry_linux::root::FileTime;
use rustix::fs::{AtFlags, FileType, Stat};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Files below this size in bytes are copied through a buffer.
const SMALL_FILE_SIZE: usize = 64 * 1024;

pub(super) struct Writer<'a> {
    access: Access<'a>,
    pub links: Links,
    buffer: Vec<u8>,
    pool: CopyPool,
    /// The mtimes to set on directories after the copy pool has finished. Directories are identified by path,
    /// because keeping them all open could exhaust the file descriptors.
    times: Vec<(PathBuf, FileTime)>,
}

impl<'a> Writer<'a> {
    pub fn new(image: &Tree, owner: Option<Owner>, mode: Option<&'a Mode>) -> Result<Writer<'a>> {
        let (pool, times) = Default::default();
        Ok(Writer {
            access: (owner, mode),
            links: Links::new(image)?,
            buffer: vec![0; SMALL_FILE_SIZE],
            pool,
            times,
        })
    }

    /// Recursively copies the contents of `from` that pass the filter.
    pub fn fill(
        &mut self,
        from: &TreeDir,
        target: &Rc<Target>,
        sieve: &SelectionFilter<'_>,
        scope: &Scope,
    ) -> Result<()> {
        for entry in from.list()? {
            let is_dir = entry.kind == FileType::Directory;
            match sieve.classify(scope, &entry.name, is_dir) {
                Verdict::Leave => {}
                Verdict::Take(_) if !is_dir => match self.put(from, &entry, target, &entry.name) {
                    Err(CopyError::Tree(error)) if error.is_gone() => {}
                    other => other?,
                },
                Verdict::Take(scope) => {
                    let dir = from.enter(&entry)?;
                    let new = Attributes { mode: 0o700, ..Attributes::default() };
                    let below = target.child(&entry.name, new)?;
                    below.made()?;
                    self.fill(&dir, &below, sieve, &scope)?;
                    self.describe_dir(&below, self.dir_attributes(&dir)?)?;
                }
                Verdict::Enter(scope) => {
                    let dir = from.enter(&entry)?;
                    let below = target.child(&entry.name, self.dir_attributes(&dir)?)?;
                    self.fill(&dir, &below, sieve, &scope)?;
                }
            }
        }
        Ok(())
    }

    /// Applies a directory's metadata. If the copy pool is still busy, the mtime is set later, because adding
    /// a file to the directory would change the mtime again.
    fn describe_dir(&mut self, dir: &Target, mut look: Attributes) -> Result<()> {
        if self.pool.is_busy() {
            let path = dir.view().path();
            self.times.extend(look.modified.take().map(|time| (path.to_owned(), time)));
        }
        dir.describe(&look)
    }

    /// Waits for pending copies and applies the deferred mtimes.
    pub fn flush(&mut self) -> Result<()> {
        let done = self.pool.done();
        done.map_err(|(path, source)| CopyError::Refused { operation: "link", path, source })?;
        let Some(layer) = self.links.layer().top() else { return Ok(()) };
        for (path, time) in self.times.drain(..) {
            let inside = path.strip_prefix("/").unwrap_or(&path);
            rustix::fs::utimensat(layer, inside, &times(time), AtFlags::SYMLINK_NOFOLLOW)
                .map_err(CopyError::refused("set the modification time of", path.clone()))?;
        }
        Ok(())
    }

    /// Returns the metadata for the copy of `dir`.
    fn dir_attributes(&self, dir: &TreeDir) -> Result<Attributes> {
        let Some(stat) = dir.own_stat()? else {
            return Ok(Attributes { mode: 0o755, ..Attributes::default() });
        };
        Ok(Attributes { xattrs: dir.own_xattrs()?, ..self.changed(&stat) })
    }

    /// Returns a source's metadata with `--chown` and `--chmod` applied.
    pub fn changed(&self, stat: &Stat) -> Attributes {
        let (owner, mode) = self.access;
        let mut attributes = Attributes::from_stat(stat);
        attributes.owner = owner.or(attributes.owner);
        if let Some(mode) = mode {
            let is_dir = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
            attributes.mode = mode.apply(attributes.mode, is_dir);
        }
        attributes
    }

    /// Applies `--chmod` to a file mode.
    pub fn mode_of(&self, mode: u32) -> u32 {
        self.access.1.map_or(mode, |change| change.apply(mode, false))
    }

    /// Copies a non-directory entry.
    pub fn put(&mut self, from: &TreeDir, entry: &Entry, target: &Target, name: &OsStr) -> Result<()> {
        match entry.kind {
            FileType::RegularFile => self.put_file(from, entry, target, name),
            FileType::Symlink => {
                let to = from.read_link(entry)?;
                target.put(name, "symlink", |top| rustix::fs::symlinkat(&to, top, name))?;
                self.describe(from, entry, target, name)
            }
            kind => {
                let stat = from.stat(entry)?;
                if kind == FileType::CharacterDevice && stat.st_rdev == 0 {
                    // A 0:0 character device would act as a whiteout. overlayfs rejects it as well.
                    return Err(CopyError::refused("mknod", target.view().path_of(name))(Errno::PERM));
                }
                let mode = rustix::fs::Mode::from_raw_mode(0o600);
                target.put(name, "mknod", |top| rustix::fs::mknodat(top, name, kind, mode, stat.st_rdev))?;
                self.describe(from, entry, target, name)
            }
        }
    }

    /// Applies the source's metadata to a symlink or special file without opening it.
    fn describe(&self, from: &TreeDir, entry: &Entry, target: &Target, name: &OsStr) -> Result<()> {
        let attributes = self.changed(&from.stat(entry)?);
        let applied = attributes.apply_at(target.top()?, name, entry.kind == FileType::Symlink);
        applied.map_err(CopyError::refused("change", target.view().path_of(name)))
    }

    fn put_file(&mut self, from: &TreeDir, entry: &Entry, target: &Target, name: &OsStr) -> Result<()> {
        let may_link = self.links.may_link(from, entry, target.view().path());
        let are_many = self.links.are_many();
        let is_plain = are_many && self.access == (None, None);
        if is_plain && self.submit_to_pool(from, entry, target, name, may_link)? {
            return Ok(());
        }
        if is_plain && may_link && self.link(from, entry, target, name)? {
            return Ok(());
        }
        let stat = from.stat(entry)?;
        let attributes = self.changed(&stat);
        let stays = attributes.has_same_owner_and_mode(&stat) && (are_many || Links::is_large(stat.st_size));
        if may_link && stays && self.link(from, entry, target, name)? {
            return Ok(());
        }
        let file = (stat.st_nlink > 1).then_some((stat.st_dev, stat.st_ino));
        if let Some(copy) = file.and_then(|file| self.links.copy_of(file)) {
            return self.link_copy(copy, target, name);
        }
        self.copy_file(from, entry, &stat, attributes, target, name)?;
        self.links.was_copied(file, || target.view().path_of(name));
        Ok(())
    }

    /// Submits a file to the copy pool. Call this only for files whose metadata needs no changes. Returns
    /// `false` if the pool cannot handle the file, for example because the destination directory already
    /// existed.
    fn submit_to_pool(
        &mut self,
        from: &TreeDir,
        entry: &Entry,
        target: &Target,
        name: &OsStr,
        may_link: bool,
    ) -> Result<bool> {
        let Some(fresh) = target.fresh().filter(|_| name == entry.name) else { return Ok(false) };
        let how = match may_link {
            true => CopyMethod::Link,
            // The pool does not track inodes, so it cannot preserve hard links.
            false if from.stat(entry)?.st_nlink > 1 => return Ok(false),
            false => CopyMethod::Copy((from.origin() == Origin::Foreign).then_some((0, 0))),
        };
        self.pool.submit(how, from.shared_holder(entry), (fresh, target.view().path()), name);
        if may_link {
            let noted = self.links.was_linked(entry);
            noted.map_err(CopyError::refused("mark the layer of", target.view().path_of(name)))?;
        }
        Ok(true)
    }

    fn copy_file(
        &mut self,
        from: &TreeDir,
        entry: &Entry,
        stat: &Stat,
        attributes: Attributes,
        target: &Target,
        name: &OsStr,
    ) -> Result<()> {
        let mut content = from.open(entry)?;
        let xattrs = xattrs(content.as_fd());
        let xattrs = xattrs.map_err(from.refused("read extended attributes of", &entry.name))?;
        let attributes = Attributes { xattrs, ..attributes };
        if usize::try_from(stat.st_size).is_ok_and(|size| size < SMALL_FILE_SIZE) {
            return self.write(target, name, &attributes, &mut content);
        }
        let file = self.create(target, name)?;
        // Copies in the kernel, using reflinks where the file system supports them.
        let copied = io::copy(&mut content, &mut &file).and_then(|_| attributes.apply(&file));
        copied.map_err(CopyError::refused("copy", target.view().path_of(name)))
    }

    /// Hard links the source file. Returns `false` if it must be copied instead.
    fn link(&mut self, from: &TreeDir, entry: &Entry, target: &Target, name: &OsStr) -> Result<bool> {
        let (holder, none) = (from.holder(entry), AtFlags::empty());
        match target.try_put(name, |top| rustix::fs::linkat(holder, &entry.name, top, name, none))? {
            // Different file system, link limit reached, or immutable file.
            Err(Errno::XDEV | Errno::MLINK | Errno::PERM) => return Ok(false),
            other => other.and_then(|()| self.links.was_linked(entry)),
        }
        .map_err(CopyError::refused("link", target.view().path_of(name)))?;
        Ok(true)
    }

    /// Creates a hard link to a file that was already copied.
    fn link_copy(&self, copy: &Path, target: &Target, name: &OsStr) -> Result<()> {
        let copy = copy.strip_prefix("/").unwrap_or(copy);
        let Some(layer) = self.links.layer().top() else { return Ok(()) };
        target.put(name, "link", |top| rustix::fs::linkat(layer, copy, top, name, AtFlags::empty()))
    }

    /// Writes a new file.
    pub fn write(
        &mut self,
        target: &Target,
        name: &OsStr,
        attributes: &Attributes,
        content: &mut dyn Read,
    ) -> Result<()> {
        let mut file = self.create(target, name)?;
        let mut pour = || -> io::Result<()> {
            loop {
                match content.read(&mut self.buffer) {
                    Ok(0) => return attributes.apply(&file),
                    Ok(count) => file.write_all(&self.buffer[..count])?,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
        };
        pour().map_err(CopyError::refused("write", target.view().path_of(name)))
    }

    fn create(&self, target: &Target, name: &OsStr) -> Result<File> {
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        target.put(name, "create", |top| rustix::fs::openat(top, name, NEW_FILE, mode)).map(File::from)
    }
}
