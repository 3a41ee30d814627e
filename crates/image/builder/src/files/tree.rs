//! A tree is a read-only view of files: image layers as overlayfs would merge them, or one plain folder.
//!
//! Nothing is mounted. A folder of the tree is open in each layer that has a part of it, and each step of a path goes from one open
//! folder to the next. Links are read here and not followed by the kernel. So no link and no `..` leads out of the tree, even if
//! somebody changes it meanwhile.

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

/// To whom the files of a tree belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Layers of images. Nobody changes them. They have the marks of overlayfs.
    Layers,
    /// A plain folder that nobody changes: a kept context, a checked out repository.
    Kept,
    /// A folder of the host that its owner may change at any time. Its files count as those of root.
    Foreign,
}

/// What holds for all folders of a tree.
#[derive(Debug)]
struct Rules {
    origin: Origin,
    /// What is left out.
    ignored: Patterns,
    /// What is known of the files already.
    index: Option<Arc<Index>>,
    /// The files stay as long as this does.
    guard: Option<TreeGuard>,
    /// What was looked at, if the tree is watched.
    trail: Option<StatFingerprint>,
}

/// Whatever keeps the files of a tree.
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
    /// Trees with the same identity have the same files, always.
    identity: Option<Digest>,
}

/// After this many links a path counts as a loop (MAXSYMLINKS of path_resolution(7)).
const MAX_SYMLINKS: usize = 40;

/// Where a path ends.
#[derive(Debug)]
pub struct ResolvedPath {
    /// The folders on the way, the root first. There is at least that.
    pub dirs: Vec<TreeDir>,
    /// What is in the last of them.
    pub end: PathEnd,
}

/// What a path means.
#[derive(Debug)]
pub enum PathEnd {
    /// The last folder itself.
    Dir,
    /// Something else, in the last folder.
    File(Entry),
    /// Nothing: these names are missing in the last folder.
    Missing(Vec<OsString>),
}

impl Tree {
    fn new(dirs: Vec<OwnedFd>, rules: Rules) -> Tree {
        Tree { root: TreeDir::root(dirs, Arc::new(rules)), identity: None }
    }

    /// No files.
    pub fn empty() -> Tree {
        Tree::new(Vec::new(), Rules::new(Origin::Layers))
    }

    /// Merges layers, the topmost first. Without a layer the tree is empty.
    pub fn of_layers(layers: &[PathBuf]) -> Result<Tree> {
        let dirs = layers.iter().map(|layer| open(layer)).collect::<Result<Vec<_>>>()?;
        Ok(Tree::new(dirs, Rules::new(Origin::Layers)))
    }

    /// A plain folder that nobody changes any more, and what is known of its files.
    pub(crate) fn of_kept(path: &Path, index: Option<Arc<Index>>, guard: TreeGuard) -> Result<Tree> {
        let rules = Rules { index, guard: Some(guard), ..Rules::new(Origin::Kept) };
        Ok(Tree::new(vec![open(path)?], rules))
    }

    /// An open plain folder that nobody changes any more.
    pub(crate) fn of_open(dir: OwnedFd) -> Tree {
        Tree::new(vec![dir], Rules::new(Origin::Kept))
    }

    /// An open folder of the host, without the files that the patterns ignore.
    pub fn of_host(dir: OwnedFd, ignored: Patterns) -> Tree {
        let rules = Rules { ignored, ..Rules::new(Origin::Foreign) };
        Tree::new(vec![dir], rules)
    }

    /// The same tree with a name that no other files ever have.
    pub(crate) fn identified(self, name: &str) -> Tree {
        Tree { identity: Some(Digest::from_content(name.as_bytes())), ..self }
    }

    /// What tells the tree from others, if nobody ever changes it.
    pub(crate) fn identity(&self) -> Option<Digest> {
        self.identity
    }

    /// The same files without some of them. What was left out before comes back.
    pub fn without(&self, ignored: Patterns) -> Tree {
        let Rules { origin, index, guard, .. } = self.root.rules();
        let rules =
            Rules { origin: *origin, ignored, index: index.clone(), guard: guard.clone(), trail: None };
        Tree { root: self.root.with_rules(Arc::new(rules)), identity: None }
    }

    /// The same tree. If others can change it, it keeps a trail from now on.
    pub fn watched(&self) -> Tree {
        if self.origin() != Origin::Foreign {
            return self.clone();
        }
        let (ignored, trail) = (self.root.rules().ignored.clone(), Some(StatFingerprint::default()));
        let rules = Rules { ignored, trail, ..Rules::new(Origin::Foreign) };
        Tree { root: self.root.with_rules(Arc::new(rules)), identity: None }
    }

    /// A sum of the inodes and change times of all that was looked at in a watched tree.
    pub fn trail(&self) -> Option<u64> {
        self.root.rules().trail.as_ref().map(StatFingerprint::sum)
    }

    /// To whom the files belong.
    pub fn origin(&self) -> Origin {
        self.root.origin()
    }

    /// Its root.
    pub fn root(&self) -> &TreeDir {
        &self.root
    }

    /// Finds what a path means. All links on the way are followed within the tree, also the last one.
    pub fn find(&self, path: impl AsRef<Path>) -> Result<ResolvedPath> {
        self.root.find(path)
    }

    /// Whether a path leads to a folder.
    pub fn has_dir(&self, path: &str) -> Result<bool> {
        Ok(matches!(self.find(path)?.end, PathEnd::Dir))
    }

    /// Opens a regular file of the tree.
    pub fn open(&self, path: &str) -> Result<File> {
        let place = self.find(path)?;
        match &place.end {
            PathEnd::File(entry) if entry.kind == FileType::RegularFile => place.dir().open(entry),
            _ => Err(TreeError::NotFound(path.into())),
        }
    }

    /// Reads a text file of the tree, up to `limit` bytes; none if there is no such file.
    pub fn read(&self, path: &str, limit: u64) -> Result<Option<Vec<u8>>> {
        use std::io::Read;
        let place = match self.find(path) {
            Err(TreeError::NotADir(_)) => return Ok(None),
            other => other?,
        };
        let PathEnd::File(entry) = &place.end else { return Ok(None) };
        let dir = place.dir();
        let mut content = Vec::new();
        let read = dir.open(entry)?.take(limit).read_to_end(&mut content);
        read.map_err(dir.refused("read", &entry.name))?;
        Ok(Some(content))
    }
}

impl ResolvedPath {
    /// The last folder on the way.
    pub fn dir(&self) -> &TreeDir {
        &self.dirs[self.dirs.len() - 1]
    }
}

impl TreeDir {
    /// As [`Tree::find`], with this folder as the root.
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

/// The names of a path that are still to be looked up.
#[derive(Default)]
struct PendingComponents(Vec<OsString>);

impl PendingComponents {
    /// Puts the names of a path before the others.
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
