//! Reports file metadata, file contents and directory listings as seen from inside the container.

use rustix::fs::FileType;
use serde_json::{Value, json};

/// Returns a file's type, mode, owner, device number, size and symlink target, or `null` if it does not
/// exist. Does not follow symlinks.
pub fn stat(path: &str) -> Value {
    let Ok(found) = rustix::fs::lstat(path) else { return Value::Null };
    let kind = match FileType::from_raw_mode(found.st_mode) {
        FileType::CharacterDevice => "c",
        FileType::BlockDevice => "b",
        FileType::Fifo => "p",
        FileType::Directory => "d",
        FileType::Symlink => "l",
        FileType::RegularFile => "f",
        _ => "?",
    };
    json!({
        "type": kind,
        "mode": format!("{:o}", found.st_mode & 0o7777),
        "uid": found.st_uid,
        "gid": found.st_gid,
        "major": rustix::fs::major(found.st_rdev),
        "minor": rustix::fs::minor(found.st_rdev),
        "size": found.st_size,
        "target": std::fs::read_link(path).ok().map(|target| target.to_string_lossy().into_owned()),
    })
}

/// Returns the trimmed contents of a file, or the errno name if it cannot be read.
pub fn read(path: &str) -> Value {
    match std::fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).trim().into(),
        Err(error) => json!({ "error": crate::syscalls::name(&error) }),
    }
}

/// Returns the sorted entries of a directory, or the errno name if it cannot be read.
pub fn list(path: &str) -> Value {
    match std::fs::read_dir(path) {
        Ok(entries) => {
            let mut names: Vec<String> =
                entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
            names.sort();
            names.into()
        }
        Err(error) => json!({ "error": crate::syscalls::name(&error) }),
    }
}
