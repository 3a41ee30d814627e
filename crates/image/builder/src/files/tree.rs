//! Read-only views of a plain directory, or of image layers merged with overlayfs semantics.
//!
//! Nothing is mounted. A directory holds one file descriptor per contributing layer, and paths are resolved
//! one component at a time. Symlinks are resolved in user space, so neither symlinks nor `..` can escape the
//! tree, even if it is modified concurrently.

mod dir;
mod ignored;

pub use dir::{Entry, TreeDir, carries};
pub(crate) use dir::{MAX_DEPTH, xattrs};

use super::index::Index;
use super::stat_cache::StatFingerprint;
use crate::error::TreeError;
use gantry_dockerfile::ignore::Patterns;
use gantry_model::digest::Digest;
use rustix::fs::{FileType, Mode, OFlags};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

type Result<T> = std::result::Result<T, TreeError>;

/// The kind of storage behind a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Immutable image layers, with overlayfs whiteouts and opaque directories.
    Layers,
    /// An immutable plain directory, such as a cached context or a Git checkout.
    Kept,
    /// A host directory that may change at any time. Its files are reported as owned by root.
    Foreign,
}

/// Settings shared by all directories of a tree.
#[derive(Debug)]
struct Rules {
    origin: Origin,
    /// Patterns of hidden files.
    ignored: Patterns,
    /// Precomputed digests, if available.
    index: Option<Arc<Index>>,
    /// Prevents the underlying files from being removed.
    guard: Option<TreeGuard>,
    /// Fingerprint of the entries visited so far. Set only in views created by [`Tree::watched`].
    trail: Option<StatFingerprint>,
}

/// An opaque handle that keeps a tree's files on disk.
type TreeGuard = Arc<dyn std::fmt::Debug + Send + Sync>;

impl Rules {
    fn new(origin: Origin) -> Rules {
        Rules { origin, ignored: Patterns::default(), index: None, guard: None, trail: None }
    }
}

/// A read-only view of files.
#[derive(Debug, Clone)]
pub struct Tree {
    root: TreeDir,
    /// Identifier of an immutable tree. Equal identities imply equal content.
    identity: Option<Digest>,
}

/// Maximum number of symlinks followed per path (`MAXSYMLINKS`; see path_resolution(7)).
const MAX_SYMLINKS: usize = 40;

/// The result of resolving a path in a tree.
#[derive(Debug)]
pub struct ResolvedPath {
    /// Existing directories along the path, starting with the root. Never empty.
    pub dirs: Vec<TreeDir>,
    /// The rest of the path, relative to the last directory.
    pub end: PathEnd,
}

/// The final part of a resolved path.
#[derive(Debug)]
pub enum PathEnd {
    /// The path names the last directory itself.
    Dir,
    /// The path names a non-directory in the last directory.
    File(Entry),
    /// These trailing components do not exist.
    Missing(Vec<OsString>),
}

impl Tree {
    fn new(dirs: Vec<OwnedFd>, rules: Rules) -> Tree {
        Tree { root: TreeDir::root(dirs, Arc::new(rules)), identity: None }
    }

    /// Returns an empty tree.
    pub fn empty() -> Tree {
        Tree::new(Vec::new(), Rules::new(Origin::Layers))
    }

    /// Merges layer directories, given from top to bottom. An empty slice yields an empty tree.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if a layer directory cannot be opened.
    pub fn of_layers(layers: &[PathBuf]) -> Result<Tree> {
        let dirs = layers.iter().map(|layer| open(layer)).collect::<Result<Vec<_>>>()?;
        Ok(Tree::new(dirs, Rules::new(Origin::Layers)))
    }

    /// Opens an immutable plain directory with an optional index.
    pub(crate) fn of_kept(path: &Path, index: Option<Arc<Index>>, guard: TreeGuard) -> Result<Tree> {
        let rules = Rules { index, guard: Some(guard), ..Rules::new(Origin::Kept) };
        Ok(Tree::new(vec![open(path)?], rules))
    }

    /// Creates a tree from an open, immutable plain directory.
    pub(crate) fn of_open(dir: OwnedFd) -> Tree {
        Tree::new(vec![dir], Rules::new(Origin::Kept))
    }

    /// Creates a tree from an open host directory, hiding the files that match `ignored`.
    pub fn of_host(dir: OwnedFd, ignored: Patterns) -> Tree {
        let rules = Rules { ignored, ..Rules::new(Origin::Foreign) };
        Tree::new(vec![dir], rules)
    }

    /// Sets the digest that identifies the tree's content to the hash of `name`. The caller must never use
    /// the same name for trees with different content.
    pub(crate) fn identified(self, name: &str) -> Tree {
        Tree { identity: Some(Digest::from_content(name.as_bytes())), ..self }
    }

    /// Returns a digest that identifies the tree's content, or `None` if it has no identity. Only immutable
    /// trees can have an identity.
    pub(crate) fn identity(&self) -> Option<Digest> {
        self.identity
    }

    /// Returns a view that hides the files matching `ignored`, replacing any previous patterns.
    pub fn without(&self, ignored: Patterns) -> Tree {
        let Rules { origin, index, guard, .. } = self.root.rules();
        let rules =
            Rules { origin: *origin, ignored, index: index.clone(), guard: guard.clone(), trail: None };
        Tree { root: self.root.with_rules(Arc::new(rules)), identity: None }
    }

    /// Returns a view that hashes the entries it reads into a single fingerprint (see [`Tree::trail`]). An
    /// immutable tree is returned unchanged.
    pub fn watched(&self) -> Tree {
        if self.origin() != Origin::Foreign {
            return self.clone();
        }
        let (ignored, trail) = (self.root.rules().ignored.clone(), Some(StatFingerprint::default()));
        let rules = Rules { ignored, trail, ..Rules::new(Origin::Foreign) };
        Tree { root: self.root.with_rules(Arc::new(rules)), identity: None }
    }

    /// If [`Tree::watched`] created this view, returns a hash of the inode numbers and ctimes of the entries
    /// visited so far. For any other view, returns `None`.
    pub fn trail(&self) -> Option<u64> {
        self.root.rules().trail.as_ref().map(StatFingerprint::sum)
    }

    /// Returns the kind of storage behind the tree.
    pub fn origin(&self) -> Origin {
        self.root.origin()
    }

    /// Returns the root directory.
    pub fn root(&self) -> &TreeDir {
        &self.root
    }

    /// Resolves a path, following symlinks within the tree in every component, including the last.
    ///
    /// # Errors
    ///
    /// Fails if an intermediate component is not a directory, the symlink or depth limit is exceeded, or a
    /// system call fails. A missing path is not an error.
    pub fn find(&self, path: impl AsRef<Path>) -> Result<ResolvedPath> {
        self.root.find(path)
    }

    /// Returns whether `path` resolves to a directory.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`Tree::find`].
    pub fn has_dir(&self, path: &str) -> Result<bool> {
        Ok(matches!(self.find(path)?.end, PathEnd::Dir))
    }

    /// Opens a regular file for reading.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::NotFound`] if `path` is missing or is not a regular file. Also fails if it cannot
    /// be resolved or opened.
    pub fn open(&self, path: &str) -> Result<File> {
        let place = self.find(path)?;
        match &place.end {
            PathEnd::File(entry) if entry.kind == FileType::RegularFile => place.dir().open(entry),
            _ => Err(TreeError::NotFound(path.into())),
        }
    }

    /// Reads a whole file. Returns `None` if `path` is missing or is a directory.
    ///
    /// # Errors
    ///
    /// Fails if `path` is a special file, is larger than `limit` bytes, exceeds the symlink or depth limit,
    /// or cannot be read.
    pub fn read(&self, path: &str, limit: u64) -> Result<Option<Vec<u8>>> {
        use std::io::Read;
        let place = match self.find(path) {
            Err(TreeError::NotADir(_)) => return Ok(None),
            other => other?,
        };
        let PathEnd::File(entry) = &place.end else { return Ok(None) };
        let dir = place.dir();
        let mut content = Vec::new();
        let read = dir.open(entry)?.take(limit.saturating_add(1)).read_to_end(&mut content);
        read.map_err(dir.refused("read", &entry.name))?;
        if content.len() as u64 > limit {
            return Err(TreeError::TooLarge { path: path.into(), limit });
        }
        Ok(Some(content))
    }
}

impl ResolvedPath {
    /// Returns the deepest existing directory along the path.
    pub fn dir(&self) -> &TreeDir {
        &self.dirs[self.dirs.len() - 1]
    }
}

impl TreeDir {
    /// Resolves a path with this directory as the root.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`Tree::find`].
    pub fn find(&self, path: impl AsRef<Path>) -> Result<ResolvedPath> {
        let path = path.as_ref();
        let mut ahead = PendingComponents::default();
        ahead.push(path.as_os_str());
        let mut dirs = vec![self.clone()];
        let mut missing: Vec<OsString> = Vec::new();
        let mut links = 0;
        while let Some(name) = ahead.next() {
            if name == ".." {
                if missing.pop().is_none() && dirs.len() > 1 {
                    dirs.pop();
                }
                continue;
            }
            let dir = &dirs[dirs.len() - 1];
            let found = if missing.is_empty() { dir.look(&name)? } else { None };
            match found {
                None if dir.depth() + missing.len() > MAX_DEPTH => {
                    return Err(TreeError::TooDeep(dir.path_of(&missing.first().cloned().unwrap_or(name))));
                }
                None => missing.push(name),
                Some(entry) if entry.kind == FileType::Directory => dirs.push(dir.enter(&entry)?),
                Some(entry) if entry.kind == FileType::Symlink => {
                    links += 1;
                    if links > MAX_SYMLINKS {
                        return Err(TreeError::Loop(path.to_owned()));
                    }
                    let target = dir.read_link(&entry)?;
                    if target.as_bytes().starts_with(b"/") {
                        dirs.truncate(1);
                    }
                    ahead.push(&target);
                }
                Some(entry) if ahead.is_empty() => {
                    return Ok(ResolvedPath { dirs, end: PathEnd::File(entry) });
                }
                Some(entry) => return Err(TreeError::NotADir(dir.path_of(&entry.name))),
            }
        }
        let end = if missing.is_empty() { PathEnd::Dir } else { PathEnd::Missing(missing) };
        Ok(ResolvedPath { dirs, end })
    }
}

/// A stack of path components awaiting resolution.
#[derive(Default)]
struct PendingComponents(Vec<OsString>);

impl PendingComponents {
    /// Prepends the components of `path`.
    fn push(&mut self, path: &OsStr) {
        let names = path.as_bytes().split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b"."));
        self.0.extend(names.rev().map(|name| OsStr::from_bytes(name).to_owned()));
    }

    fn next(&mut self) -> Option<OsString> {
        self.0.pop()
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn open(path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map_err(|error| TreeError::Refused {
        operation: "open",
        path: path.to_owned(),
        source: error.into(),
    })
}
