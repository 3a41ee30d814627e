//! Errors from reading and copying the files of a build.

use gantry_images::unpack::UnpackError;
use std::io;
use std::path::PathBuf;

/// An error from reading a file tree.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// The path does not exist. The message matches BuildKit's.
    #[error("\"{}\": not found", .0.display())]
    NotFound(PathBuf),
    /// A path component that must be a directory is a file or a dangling symlink.
    #[error("{}: not a directory", .0.display())]
    NotADir(PathBuf),
    /// Path resolution exceeded the symlink limit.
    #[error("{}: too many levels of symbolic links", .0.display())]
    Loop(PathBuf),
    /// Directory nesting exceeds the depth limit.
    #[error("{}: too many nested directories", .0.display())]
    TooDeep(PathBuf),
    /// A file that must be read into memory is too large.
    #[error("failed to read {}: the file is larger than the limit of {limit} bytes", path.display())]
    TooLarge {
        /// The path in the tree.
        path: PathBuf,
        /// Maximum size in bytes.
        limit: u64,
    },
    /// A system call failed.
    #[error("{operation} {}", path.display())]
    Refused {
        /// The operation that failed.
        operation: &'static str,
        /// The path in the tree.
        path: PathBuf,
        /// The underlying OS error.
        #[source]
        source: io::Error,
    },
}

impl TreeError {
    /// Returns whether a file disappeared while it was being read, which happens when users edit the context
    /// during a build.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, TreeError::Refused { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// An error from copying files into a layer.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The source or the destination image could not be read.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// A directory would replace a non-directory. The message matches BuildKit's.
    #[error("cannot copy to non-directory: {}", .0.display())]
    NotADir(PathBuf),
    /// A file would replace a directory. The message matches BuildKit's.
    #[error("cannot replace to directory {} with file", .0.display())]
    DirInTheWay(PathBuf),
    /// A directory cannot be created because a non-directory exists at its path.
    #[error("mkdir {}: not a directory", .0.display())]
    NotADirectory(PathBuf),
    /// An archive could not be unpacked.
    #[error("failed to unpack {}", path.display())]
    Unpack {
        /// Path of the archive.
        path: PathBuf,
        /// The underlying extraction error.
        #[source]
        source: UnpackError,
    },
    /// The caller supplied no input for the copy item at this index.
    #[error("missing input for copy source {0}")]
    NoInput(usize),
    /// A system call failed.
    #[error("{operation} {}", path.display())]
    Refused {
        /// The operation that failed.
        operation: &'static str,
        /// The path in the image.
        path: PathBuf,
        /// The underlying OS error.
        #[source]
        source: io::Error,
    },
}
