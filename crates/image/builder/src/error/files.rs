//! Errors from reading and copying the files of a build.

use gantry_images::unpack::UnpackError;
use std::io;
use std::path::PathBuf;

/// A tree that can't be read.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// There is no such file. The sentence is that of BuildKit.
    #[error("\"{}\": not found", .0.display())]
    NotFound(PathBuf),
    /// A file or a dangling link stands where the path needs a folder.
    #[error("{}: not a directory", .0.display())]
    NotADir(PathBuf),
    /// Links lead to links without an end.
    #[error("{}: too many levels of symbolic links", .0.display())]
    Loop(PathBuf),
    /// Folders lie in folders without an end.
    #[error("{}: too many folders in each other", .0.display())]
    TooDeep(PathBuf),
    /// The kernel refused.
    #[error("{operation} {}", path.display())]
    Refused {
        /// What was tried.
        operation: &'static str,
        /// The path in the tree.
        path: PathBuf,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
}

impl TreeError {
    /// Whether something was there a moment ago and has gone: people work in their folders while they are built.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, TreeError::Refused { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// Files that can't be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The source or the image can't be read.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// A folder would replace something else. The sentence is that of BuildKit.
    #[error("cannot copy to non-directory: {}", .0.display())]
    NotADir(PathBuf),
    /// A file would replace a folder. The sentence is that of BuildKit.
    #[error("cannot replace to directory {} with file", .0.display())]
    DirInTheWay(PathBuf),
    /// Something stands where a folder is to be made.
    #[error("mkdir {}: not a directory", .0.display())]
    NotADirectory(PathBuf),
    /// An archive can't be unpacked.
    #[error("unpack {}", path.display())]
    Unpack {
        /// The archive.
        path: PathBuf,
        /// The cause.
        #[source]
        source: UnpackError,
    },
    /// The caller did not bring what an item needs.
    #[error("source {0} of the copy is not there")]
    NoInput(usize),
    /// The kernel refused.
    #[error("{operation} {}", path.display())]
    Refused {
        /// What was tried.
        operation: &'static str,
        /// The path in the image.
        path: PathBuf,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
}
