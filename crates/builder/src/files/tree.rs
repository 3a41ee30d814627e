//! A tree is a read-only view of files: image layers as overlayfs would merge them, or one plain folder.
//!
//! Nothing is mounted. A folder of the tree is open in each layer that has a part of it, and each step of a path goes from one open
//! folder to the next. Links are read here and not followed by the kernel. So no link and no `..` leads out of the tree, even if
//! somebody changes it meanwhile.

mod folder;
mod ignored;

pub(crate) use folder::{DEEPEST, xattrs};
pub use folder::{Entry, Folder, carries};

use super::index::Index;
use super::seen::Trail;
use gantry_dockerfile::ignore::Patterns;
use gantry_model::digest::Digest;
use rustix::fs::{FileType, Mode, OFlags};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A tree that can't be read.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// There is no such file. The sentence is that of BuildKit.
    #[error("\"{}\": not found", .0.display())]
    NotFound(PathBuf),
    /// A file or a dangling link stands where the path needs a folder.
    #[error("{}: not a directory", .0.display())]
    NotAFolder(PathBuf),
    /// Links lead to links without an end.
    #[error("{}: too many levels of symbolic links", .0.display())]
    Loop(PathBuf),
    /// Folders lie in folders without an end.
    #[error("{}: too many folders in each other", .0.display())]
    TooDeep(PathBuf),
    /// The kernel refused.
    #[error("{act} {}", path.display())]
    Refused {
        /// What was tried.
        act: &'static str,
        /// The path in the tree.
        path: PathBuf,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
}

type Result<T> = std::result::Result<T, TreeError>;

impl TreeError {
    /// Whether something was there a moment ago and has gone: people work in their folders while they are built.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, TreeError::Refused { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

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
    keeper: Option<Keeper>,
    /// What was looked at, if the tree is watched.
    trail: Option<Trail>,
}

/// Whatever keeps the files of a tree.
type Keeper = Arc<dyn std::fmt::Debug + Send + Sync>;

impl Rules {
    fn of(origin: Origin) -> Rules {
        Rules { origin, ignored: Patterns::default(), index: None, keeper: None, trail: None }
    }
}

/// A read-only view of files.
#[derive(Debug, Clone)]
pub struct Tree {
    root: Folder,
    /// Trees with the same identity have the same files, always.
    identity: Option<Digest>,
}

/// After this many links a path counts as a loop (MAXSYMLINKS of path_resolution(7)).
const LINKS: usize = 40;

/// Where a path ends.
#[derive(Debug)]
pub struct Place {
    /// The folders on the way, the root first. There is at least that.
    pub folders: Vec<Folder>,
    /// What is in the last of them.
    pub end: End,
}

/// What a path means.
#[derive(Debug)]
pub enum End {
    /// The last folder itself.
    Folder,
    /// Something else, in the last folder.
    File(Entry),
    /// Nothing: these names are missing in the last folder.
    Missing(Vec<OsString>),
}

impl Tree {
    fn new(folders: Vec<OwnedFd>, rules: Rules) -> Tree {
        Tree { root: Folder::root(folders, Arc::new(rules)), identity: None }
    }

    /// No files.
    pub fn empty() -> Tree {
        Tree::new(Vec::new(), Rules::of(Origin::Layers))
    }

    /// Merges layers, the topmost first. Without a layer the tree is empty.
    pub fn of_layers(layers: &[PathBuf]) -> Result<Tree> {
        let folders = layers.iter().map(|layer| open(layer)).collect::<Result<Vec<_>>>()?;
        Ok(Tree::new(folders, Rules::of(Origin::Layers)))
    }

    /// A plain folder that nobody changes any more, and what is known of its files.
    pub(crate) fn of_kept(path: &Path, index: Option<Arc<Index>>, keeper: Keeper) -> Result<Tree> {
        let rules = Rules { index, keeper: Some(keeper), ..Rules::of(Origin::Kept) };
        Ok(Tree::new(vec![open(path)?], rules))
    }

    /// An open plain folder that nobody changes any more.
    pub(crate) fn of_open(folder: OwnedFd) -> Tree {
        Tree::new(vec![folder], Rules::of(Origin::Kept))
    }

    /// An open folder of the host, without the files that the patterns ignore.
    pub fn of_host(folder: OwnedFd, ignored: Patterns) -> Tree {
        let rules = Rules { ignored, ..Rules::of(Origin::Foreign) };
        Tree::new(vec![folder], rules)
    }

    /// The same tree with a name that no other files ever have.
    pub(crate) fn identified(self, name: &str) -> Tree {
        Tree { identity: Some(Digest::of(name.as_bytes())), ..self }
    }

    /// What tells the tree from others, if nobody ever changes it.
    pub(crate) fn identity(&self) -> Option<Digest> {
        self.identity
    }

    /// The same files without some of them. What was left out before comes back.
    pub fn without(&self, ignored: Patterns) -> Tree {
        let Rules { origin, index, keeper, .. } = self.root.rules();
        let rules =
            Rules { origin: *origin, ignored, index: index.clone(), keeper: keeper.clone(), trail: None };
        Tree { root: self.root.with_rules(Arc::new(rules)), identity: None }
    }

    /// The same tree. If others can change it, it keeps a trail from now on.
    pub fn watched(&self) -> Tree {
        if self.origin() != Origin::Foreign {
            return self.clone();
        }
        let (ignored, trail) = (self.root.rules().ignored.clone(), Some(Trail::default()));
        let rules = Rules { ignored, trail, ..Rules::of(Origin::Foreign) };
        Tree { root: self.root.with_rules(Arc::new(rules)), identity: None }
    }

    /// A sum of the inodes and change times of all that was looked at in a watched tree.
    pub fn trail(&self) -> Option<u64> {
        self.root.rules().trail.as_ref().map(Trail::sum)
    }

    /// To whom the files belong.
    pub fn origin(&self) -> Origin {
        self.root.origin()
    }

    /// Its root.
    pub fn root(&self) -> &Folder {
        &self.root
    }

    /// Finds what a path means. All links on the way are followed within the tree, also the last one.
    pub fn find(&self, path: impl AsRef<Path>) -> Result<Place> {
        self.root.find(path)
    }

    /// Whether a path leads to a folder.
    pub fn has_folder(&self, path: &str) -> Result<bool> {
        Ok(matches!(self.find(path)?.end, End::Folder))
    }

    /// Opens a regular file of the tree.
    pub fn open(&self, path: &str) -> Result<File> {
        let place = self.find(path)?;
        match &place.end {
            End::File(entry) if entry.kind == FileType::RegularFile => place.folder().open(entry),
            _ => Err(TreeError::NotFound(path.into())),
        }
    }

    /// Reads a text file of the tree, up to `limit` bytes; none if there is no such file.
    pub fn read(&self, path: &str, limit: u64) -> Result<Option<Vec<u8>>> {
        use std::io::Read;
        let place = match self.find(path) {
            Err(TreeError::NotAFolder(_)) => return Ok(None),
            other => other?,
        };
        let End::File(entry) = &place.end else { return Ok(None) };
        let folder = place.folder();
        let mut content = Vec::new();
        let read = folder.open(entry)?.take(limit).read_to_end(&mut content);
        read.map_err(folder.refused("read", &entry.name))?;
        Ok(Some(content))
    }
}

impl Place {
    /// The last folder on the way.
    pub fn folder(&self) -> &Folder {
        &self.folders[self.folders.len() - 1]
    }
}

impl Folder {
    /// As [`Tree::find`], with this folder as the root.
    pub fn find(&self, path: impl AsRef<Path>) -> Result<Place> {
        let path = path.as_ref();
        let mut ahead = Ahead::default();
        ahead.push(path.as_os_str());
        let mut folders = vec![self.clone()];
        let mut missing: Vec<OsString> = Vec::new();
        let mut links = 0;
        while let Some(name) = ahead.next() {
            if name == ".." {
                if missing.pop().is_none() && folders.len() > 1 {
                    folders.pop();
                }
                continue;
            }
            let folder = &folders[folders.len() - 1];
            let found = if missing.is_empty() { folder.look(&name)? } else { None };
            match found {
                None if folder.depth() + missing.len() > DEEPEST => {
                    return Err(TreeError::TooDeep(
                        folder.path_of(&missing.first().cloned().unwrap_or(name)),
                    ));
                }
                None => missing.push(name),
                Some(entry) if entry.kind == FileType::Directory => folders.push(folder.enter(&entry)?),
                Some(entry) if entry.kind == FileType::Symlink => {
                    links += 1;
                    if links > LINKS {
                        return Err(TreeError::Loop(path.to_owned()));
                    }
                    let target = folder.read_link(&entry)?;
                    if target.as_bytes().starts_with(b"/") {
                        folders.truncate(1);
                    }
                    ahead.push(&target);
                }
                Some(entry) if ahead.is_empty() => return Ok(Place { folders, end: End::File(entry) }),
                Some(entry) => return Err(TreeError::NotAFolder(folder.path_of(&entry.name))),
            }
        }
        let end = if missing.is_empty() { End::Folder } else { End::Missing(missing) };
        Ok(Place { folders, end })
    }
}

/// The names of a path that are still to be looked up.
#[derive(Default)]
struct Ahead(Vec<OsString>);

impl Ahead {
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
        act: "open",
        path: path.to_owned(),
        source: error.into(),
    })
}
