//! Archive extraction for `ADD`. Files are unpacked into a staging directory and then moved into place.

use super::target::Target;
use super::{Copier, CopyError, Result};
use crate::files::attributes::{Attributes, Owner, modified, open_dir};
use crate::files::tree::{Tree, TreeDir};
use gantry_images::layer::{Decoder, DecompressedReader};
use gantry_images::tarball::TarReader;
use gantry_images::unpack::{Limits, Options, Replace, Unpacked, Whiteouts, unpack_with};
use gantry_linux::root::{Root, remove_tree_at};
use rustix::fs::{FileType, Mode};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;
use std::rc::Rc;

/// Name of the staging directory in the new layer, chosen not to collide with image content.
const STAGING_DIR: &str = ".gantry-unpacked";

/// Returns whether a file is an optionally compressed tar archive, judging by its content. Rewinds the file.
///
/// # Errors
///
/// Fails if the file is not seekable.
pub fn is_archive(file: &File) -> io::Result<bool> {
    let mut start = file;
    start.seek(SeekFrom::Start(0))?;
    let first = Decoder::new(file).map(|decoder| TarReader::new(BufReader::new(decoder)).next_entry());
    start.seek(SeekFrom::Start(0))?;
    Ok(matches!(first, Ok(Ok(Some(_)))))
}

fn staging_error<E: Into<io::Error>>(archive: &Path) -> impl FnOnce(E) -> CopyError {
    CopyError::refused("stage archive", archive.to_owned())
}

impl Copier<'_> {
    /// Unpacks an archive into the destination, which is always treated as a directory.
    pub(super) fn unpack(&mut self, file: &File, path: &Path) -> Result<()> {
        let new = Attributes { mode: 0o755, ..self.new.clone() };
        let target = Target::at(self.image.find(self.target)?, &new)?;
        target.made()?;
        let layer = Target::at(self.image.find("/")?, &new)?;
        let top = layer.top()?;
        let before = rustix::fs::fstat(top).map_err(staging_error(path))?;
        remove_tree_at(top, OsStr::new(STAGING_DIR)).map_err(staging_error(path))?;
        rustix::fs::mkdirat(top, STAGING_DIR, Mode::RWXU).map_err(staging_error(path))?;
        let dir = open_dir(top, OsStr::new(STAGING_DIR)).map_err(staging_error(path))?;
        let root = dir.try_clone().map_err(staging_error(path))?;
        let unpacked = expand(file, path, Root::from_fd(root, self.target), self.new.owner)?;
        Merge { unpacked: &unpacked, root: target.view() }.merge(Tree::of_open(dir).root(), &target)?;
        remove_tree_at(top, OsStr::new(STAGING_DIR)).map_err(staging_error(path))?;
        if target.view().path() != Path::new("/") {
            layer.set_time(modified(&before))?;
        }
        Ok(())
    }
}

/// Unpacks a tar archive, which may be compressed. Error messages refer to the archive as `path`. If `owner`
/// is set, it replaces the owner of every entry.
pub(crate) fn expand(archive: impl Read, path: &Path, into: Root, owner: Option<Owner>) -> Result<Unpacked> {
    let limits = Limits::default();
    let plain =
        DecompressedReader::new(archive, limits).map_err(CopyError::refused("read", path.to_owned()))?;
    let mut archive = TarReader::new(BufReader::with_capacity(256 * 1024, plain));
    let options =
        Options { limits, whiteouts: Whiteouts::Literal, replace: Replace::Any, owner, shift: None };
    unpack_with(&mut archive, into, &options)
        .map_err(|source| CopyError::Unpack { path: path.to_owned(), source })
}

struct Merge<'a> {
    unpacked: &'a Unpacked,
    /// The destination directory, which acts as `/` when resolving symlinks.
    root: &'a TreeDir,
}

impl Merge<'_> {
    /// Moves the contents of a staged directory into an image directory.
    fn merge(&self, from: &TreeDir, into: &Rc<Target>) -> Result<()> {
        for entry in from.list()? {
            let view = into.view();
            let old = view.look(&entry.name)?.map(|old| old.kind);
            let is_dir = entry.kind == FileType::Directory;
            let path = from.path_of(&entry.name);
            // An implied directory has contents in the archive but no entry, and so no metadata.
            let is_implied =
                is_dir && self.unpacked.implied.contains(path.strip_prefix("/").unwrap_or(&path));
            match old {
                Some(FileType::Directory) if is_dir => {
                    let dir = from.enter(&entry)?;
                    let below = into.child(&entry.name, Attributes::default())?;
                    below.made()?;
                    self.merge(&dir, &below)?;
                    if let Some(stat) = dir.own_stat()?.filter(|_| !is_implied) {
                        let xattrs = dir.own_xattrs()?;
                        below.describe(&Attributes { xattrs, ..Attributes::from_stat(&stat) })?;
                    }
                }
                Some(FileType::Symlink) if is_implied => {
                    let link = view.path_of(&entry.name);
                    let place = self.root.find(link.strip_prefix(self.root.path()).unwrap_or(&link))?;
                    let new = Attributes { mode: 0o755, ..Attributes::default() };
                    self.merge(&from.enter(&entry)?, &Target::at(place, &new)?)?;
                }
                _ => into.move_here(from, &entry)?,
            }
        }
        Ok(())
    }
}
