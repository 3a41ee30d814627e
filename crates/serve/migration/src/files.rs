//! File system helpers that include the path in their errors.

use crate::error::{Result, on};
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

pub fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(on("read", path))
}

/// Reads a single-line file and trims whitespace.
pub fn line(path: &Path) -> Result<String> {
    Ok(String::from_utf8_lossy(&read(path)?).trim().to_owned())
}

pub fn json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    serde_json::from_slice(&read(path)?).map_err(on("read", path))
}

/// Returns the sorted entries of a directory. A missing directory is treated as empty.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(on("list", dir))?,
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut paths: Vec<PathBuf> = paths.collect::<Result<_, _>>().map_err(on("list", dir))?;
    paths.sort();
    Ok(paths)
}

/// Returns the last component of a path.
pub fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Replaces a file atomically and durably. The new file is readable only by its owner.
pub fn replace(path: &Path, content: &[u8]) -> Result<()> {
    gantry_task::block_in_place(|| gantry_linux::file::replace_durably(path, content))
        .map_err(on("write", path))
}

/// Flushes the file system that contains `dir` to disk.
pub fn sync(dir: &Path) -> Result<()> {
    let open = File::open(dir).map_err(on("open", dir))?;
    gantry_task::block_in_place(|| rustix::fs::syncfs(open)).map_err(on("sync", dir))
}

/// Removes a file or directory tree if it exists, without following symlinks or crossing mount points.
pub fn remove(path: &Path) -> Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let parent = match File::open(parent) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        other => other.map_err(on("open", parent))?,
    };
    let remove = || gantry_linux::root::remove_tree_at(parent.as_fd(), name).and_then(|()| parent.sync_all());
    gantry_task::block_in_place(remove).map_err(on("remove", path))
}
