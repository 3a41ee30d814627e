//! Staging directories for package contents.

use crate::{Outcome, create_directory, printed};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// A staging directory. Paths are relative to it, and parent directories are created as needed.
pub struct Tree(PathBuf);

impl Tree {
    /// Creates an empty tree, removing any previous contents.
    pub fn fresh(directory: PathBuf) -> Result<Tree, String> {
        remove(&directory)?;
        create_directory(&directory)?;
        Ok(Tree(directory))
    }

    /// Resolves `name` relative to the tree.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Creates a directory and returns its path.
    pub fn directory(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.path(name);
        create_directory(&path)?;
        Ok(path)
    }

    /// Creates the parent directories of `name` and returns its path.
    pub fn place(&self, name: &str) -> Result<PathBuf, String> {
        self.directory(name.rsplit_once('/').map_or("", |(directory, _)| directory))?;
        Ok(self.path(name))
    }

    /// Writes a file.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Outcome {
        let path = self.place(name)?;
        fs::write(&path, content).map_err(|e| format!("failed to write {}: {e}", path.display()))
    }

    /// Creates a symlink.
    pub fn link(&self, name: &str, target: &str) -> Outcome {
        let path = self.place(name)?;
        std::os::unix::fs::symlink(target, &path)
            .map_err(|e| format!("failed to create symlink {}: {e}", path.display()))
    }

    /// Hard-links all files from `other` into the directory `name`.
    pub fn link_all(&self, other: &Tree, name: &str) -> Outcome {
        printed(
            Command::new("cp").args(["--archive", "--link"]).arg(other.path(".")).arg(self.directory(name)?),
        )
        .map(drop)
    }

    /// Compresses a file, or each file of a directory, to `NAME.gz`.
    pub fn compress(&self, name: &str) -> Outcome {
        printed(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(self.path(name))).map(drop)
    }

    /// Returns the sorted relative paths of all regular files.
    pub fn files(&self) -> Result<Vec<String>, String> {
        let found = printed(Command::new("find").arg(&self.0).args(["-type", "f", "-printf", "%P\\n"]))?;
        let mut names: Vec<String> = found.lines().map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Normalizes timestamps to `epoch` and makes permissions independent of the umask.
    pub fn settle(&self, epoch: u64) -> Outcome {
        printed(Command::new("chmod").args(["--recursive", "u=rwX,go=rX,a-s"]).arg(&self.0))?;
        let touch = ["-exec", "touch", "--no-dereference", &format!("--date=@{epoch}"), "{}", "+"];
        printed(Command::new("find").arg(&self.0).args(touch)).map(drop)
    }
}

/// Reads a file to a string.
pub fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|e| format!("failed to read {}: {e}", path.display()))
}

/// Renames a file or a directory.
pub fn rename(from: &Path, to: &Path) -> Outcome {
    fs::rename(from, to).map_err(|e| format!("failed to rename {} to {}: {e}", from.display(), to.display()))
}

/// Removes a directory recursively if it exists.
pub fn remove(directory: &Path) -> Outcome {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("failed to remove {}: {error}", directory.display()))
        }
        _ => Ok(()),
    }
}
