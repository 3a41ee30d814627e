//! Executes `COPY` and `ADD` by writing directly into the upper directory of a new layer.
//!
//! The layer is not mounted, so this module emulates overlayfs copy-up: directories that receive files are
//! recreated with their metadata from the lower layers. The semantics are BuildKit's:
//!
//! - Symlinks in the destination path are followed. Within a copied directory, a file can replace a symlink,
//!   but a directory cannot.
//! - Copying a directory copies its contents. Missing parent directories get mode 755, subject to `--chmod`
//!   and `--chown`.
//! - Directories present on both sides are merged and take the source's metadata. The destination directory
//!   itself takes only the source's mtime.

mod archive;
mod links;
mod owner;
mod target;
mod write;

pub(crate) use archive::expand;
pub use archive::is_archive;

use super::attributes::{Attributes, Owner, modified};
use super::selection::{Match, Object, Scope, SelectionFilter, matches};
use super::tree::{PathEnd, ResolvedPath, Tree};
use crate::error::CopyError;
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Copy, Item, Mode, Selection};
use gantry_linux::root::FileTime;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use target::Target;
use write::Writer;

type Result<T> = std::result::Result<T, CopyError>;

impl CopyError {
    fn refused<E: Into<io::Error>>(operation: &'static str, path: PathBuf) -> impl FnOnce(E) -> CopyError {
        move |source| CopyError::Refused { operation, path, source: source.into() }
    }
}

/// The layer that a step writes.
#[derive(Debug, Clone, Copy)]
pub struct Layer<'a> {
    /// The layer's overlayfs upper directory, which must not be mounted.
    pub upper: &'a Path,
    /// Directories of the lower layers, from top to bottom.
    pub below: &'a [PathBuf],
    /// If `true`, files are always copied instead of being hard linked to the source. Required if the files
    /// will later be modified in place.
    pub has_own_files: bool,
}

/// The data for one item of a copy.
#[derive(Debug, Clone, Copy)]
pub enum Input<'a> {
    /// The source of [`Item::Files`], or the files of [`Item::Git`].
    Tree(&'a Tree),
    /// The file downloaded for an [`Item::Url`], and the file's mtime. The file is read starting at its
    /// current offset.
    File(&'a File, Option<FileTime>),
    /// No input, for items with inline content.
    Nothing,
}

/// Mode of downloaded files: accessible only to the owner.
const DOWNLOAD_MODE: u32 = 0o600;
const INLINE_FILE_MODE: u32 = 0o644;

/// Writes the files of a `COPY` or `ADD` into a layer. `inputs` has one element per item.
///
/// The source and the layer may share inodes afterward, so neither may be modified in place.
///
/// # Errors
///
/// Fails if a source or input is missing, a file conflicts with a directory, an archive cannot be unpacked,
/// or a system call fails. The layer is then incomplete and must be discarded.
pub fn copy(copy: &Copy, inputs: &[Input<'_>], layer: &Layer<'_>) -> Result<()> {
    let mut copier = Copier::new(copy, layer)?;
    for (index, item) in copy.items.iter().enumerate() {
        let input = inputs.get(index).copied().unwrap_or(Input::Nothing);
        match (item, input) {
            (Item::Files { selection, unpack, .. }, Input::Tree(tree)) => {
                let sieve = SelectionFilter::new(selection, &copy.exclude);
                copier.writer.links.source(tree)?;
                for found in matches(tree, selection)? {
                    copier.take(found, &sieve, *unpack)?;
                }
            }
            (Item::Git(_), Input::Tree(tree)) => {
                copier.writer.links.source(tree)?;
                let found = Match { name: OsString::new(), what: Object::Dir(tree.root().clone()) };
                copier.take(found, &SelectionFilter::open(&Patterns::default()), false)?;
            }
            (Item::Url { name, unpack, .. }, Input::File(file, modified)) => {
                if *unpack && archive::is_archive(file).map_err(CopyError::refused("read", name.into()))? {
                    copier.unpack(file, Path::new(name))?;
                    continue;
                }
                copier.file(OsStr::new(name), DOWNLOAD_MODE, modified, &mut &*file)?;
            }
            (Item::Text { name, content }, _) => {
                copier.file(OsStr::new(name), INLINE_FILE_MODE, None, &mut content.as_bytes())?;
            }
            _ => return Err(CopyError::NoInput(index)),
        }
    }
    Ok(())
}

/// Copies `path` into the plain directory `dir` without hard links to the source, so the copy can be
/// modified.
///
/// If `path` is a subdirectory of the tree, `dir` also takes its mode and owner.
///
/// # Errors
///
/// Fails if `path` is missing or unreadable, or if `dir` cannot be written.
pub fn fill(tree: &Tree, path: &str, dir: &Path) -> Result<()> {
    let copy = Copy {
        items: Vec::new(),
        target: "/".to_owned(),
        owner: None,
        mode: None,
        link: false,
        exclude: Patterns::default(),
    };
    let mut copier = Copier::new(&copy, &Layer { upper: dir, below: &[], has_own_files: true })?;
    for found in matches(tree, &Selection::Path(path.to_owned()))? {
        let own = match &found.what {
            // Skip the root: clients do not send the mode of the context directory itself.
            Object::Dir(source) if source.path().parent().is_some() => source.own_stat()?,
            _ => None,
        };
        copier.take(found, &SelectionFilter::open(&copy.exclude), false)?;
        if let Some(own) = own {
            let described = File::open(dir).and_then(|dir| Attributes::from_stat(&own).apply(&dir));
            described.map_err(CopyError::refused("change", PathBuf::from(path)))?;
        }
    }
    Ok(())
}

/// Creates a directory and any missing parents with mode 755. `owner` is `user[:group]` and defaults to root.
///
/// # Errors
///
/// Fails if a path component is not a directory, the image cannot be read, or the layer cannot be written.
pub fn make_dir(path: &str, owner: Option<&str>, layer: &Layer<'_>) -> Result<()> {
    let image = layer.image()?;
    let owner = owner.map(|owner| owner::resolve(&image, owner)).transpose()?;
    let place = image.find(path)?;
    if !matches!(place.end, PathEnd::Dir) {
        Target::at(place, &Attributes { owner, mode: 0o755, ..Attributes::default() })?.made()?;
    }
    Ok(())
}

impl Layer<'_> {
    /// Returns the merged view of this layer and the lower layers.
    fn image(&self) -> Result<Tree> {
        let layers: Vec<PathBuf> = std::iter::once(self.upper)
            .chain(self.below.iter().map(PathBuf::as_path))
            .map(Path::to_owned)
            .collect();
        Ok(Tree::of_layers(&layers)?)
    }
}

struct Copier<'a> {
    image: Tree,
    target: &'a str,
    /// Metadata for implicitly created parent directories.
    new: Attributes,
    writer: Writer<'a>,
}

impl<'a> Copier<'a> {
    fn new(copy: &'a Copy, layer: &Layer<'_>) -> Result<Copier<'a>> {
        let image = layer.image()?;
        let owner = copy.owner.as_deref().map(|owner| owner::resolve(&image, owner)).transpose()?;
        let mode = match &copy.mode {
            // Docker creates parent directories with umask 022.
            Some(Mode::Exact(mode)) => mode & 0o755,
            _ => 0o755,
        };
        let new = Attributes { owner, mode, ..Attributes::default() };
        let mut writer = Writer::new(&image, owner, copy.mode.as_ref())?;
        if layer.has_own_files {
            writer.links.forbid();
        }
        Ok(Copier { image, target: &copy.target, new, writer })
    }

    /// Copies one file or directory that a source pattern matched.
    fn take(&mut self, found: Match, sieve: &SelectionFilter<'_>, unpack: bool) -> Result<()> {
        self.writer.links.next();
        match found.what {
            Object::Dir(dir) => {
                let target = Target::at(self.image.find(self.target)?, &self.new)?;
                target.made()?;
                self.writer.fill(&dir, &target, sieve, &Scope::default())?;
                self.writer.flush()?;
                match dir.own_stat()? {
                    Some(stat) => target.set_time(modified(&stat)),
                    None => Ok(()),
                }
            }
            Object::File(dir, entry) => {
                if unpack && entry.kind == rustix::fs::FileType::RegularFile {
                    let path = dir.path_of(&entry.name);
                    let file = dir.open(&entry)?;
                    if archive::is_archive(&file).map_err(CopyError::refused("read", path.clone()))? {
                        return self.unpack(&file, &path);
                    }
                }
                let (target, name) = self.destination(&found.name)?;
                self.writer.put(&dir, &entry, &target, &name)
            }
        }
    }

    /// Writes a downloaded or inline file.
    fn file(
        &mut self,
        name: &OsStr,
        mode: u32,
        time: Option<FileTime>,
        content: &mut dyn io::Read,
    ) -> Result<()> {
        let (target, name) = self.destination(name)?;
        let owner = self.new.owner.or(Some((0, 0)));
        let mode = self.writer.mode_of(mode);
        let attributes = Attributes { owner, mode, modified: time, xattrs: Vec::new() };
        self.writer.write(&target, &name, &attributes, content)
    }

    /// Returns the destination directory and name for a single file.
    fn destination(&self, name: &OsStr) -> Result<(Rc<Target>, OsString)> {
        let wants_dir = self.target.ends_with('/') || self.target.ends_with("/.");
        let ResolvedPath { dirs, end } = self.image.find(self.target)?;
        let (end, name) = match end {
            PathEnd::File(entry) if !wants_dir => (PathEnd::Dir, entry.name),
            PathEnd::Missing(mut names) if !wants_dir => {
                let last = names.pop().unwrap_or_default();
                (PathEnd::Missing(names), last)
            }
            end => (end, name.to_owned()),
        };
        Ok((Target::at(ResolvedPath { dirs, end }, &self.new)?, name))
    }
}

/// The values of `--chown` and `--chmod`.
type Access<'a> = (Option<Owner>, Option<&'a Mode>);
