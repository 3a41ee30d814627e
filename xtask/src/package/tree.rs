//! A directory in which the files of a package are put together.

use crate::{Outcome, create_directory, printed};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// Such a directory. Names are relative to it, and missing directories are made.
pub struct Tree(PathBuf);

impl Tree {
    /// An empty one.
    pub fn fresh(directory: PathBuf) -> Result<Tree, String> {
        remove(&directory)?;
        create_directory(&directory)?;
        Ok(Tree(directory))
    }

    /// The path of a name.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Makes a directory.
    pub fn directory(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.path(name);
        create_directory(&path)?;
        Ok(path)
    }

    /// The path for a new file.
    pub fn place(&self, name: &str) -> Result<PathBuf, String> {
        self.directory(name.rsplit_once('/').map_or("", |(directory, _)| directory))?;
        Ok(self.path(name))
    }

    /// Writes a file.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Outcome {
        let path = self.place(name)?;
        fs::write(&path, content).map_err(|e| format!("write {}: {e}", path.display()))
    }

    /// Makes a symbolic link.
    pub fn link(&self, name: &str, target: &str) -> Outcome {
        let path = self.place(name)?;
        std::os::unix::fs::symlink(target, &path)
            .map_err(|e| format!("make the link {}: {e}", path.display()))
    }

    /// Takes all files of another tree into a directory, without copying their contents.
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

    /// The names of all files, sorted.
    pub fn files(&self) -> Result<Vec<String>, String> {
        let found = printed(Command::new("find").arg(&self.0).args(["-type", "f", "-printf", "%P\\n"]))?;
        let mut names: Vec<String> = found.lines().map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Gives everything one time, and permissions that do not depend on the umask.
    pub fn settle(&self, epoch: u64) -> Outcome {
        printed(Command::new("chmod").args(["--recursive", "u=rwX,go=rX,a-s"]).arg(&self.0))?;
        let touch = ["-exec", "touch", "--no-dereference", &format!("--date=@{epoch}"), "{}", "+"];
        printed(Command::new("find").arg(&self.0).args(touch)).map(drop)
    }
}

/// The text of a file.
pub fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|e| format!("read {}: {e}", path.display()))
}

/// Removes a directory, if it is there.
pub fn remove(directory: &Path) -> Outcome {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("remove {}: {error}", directory.display()))
        }
        _ => Ok(()),
    }
}
