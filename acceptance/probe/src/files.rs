//! Files as a program in the container sees them: their metadata, their content, and the names in a
//! directory.

use rustix::fs::FileType;
use serde_json::{Value, json};

/// Type, mode, owner, device number, size and link target of a file. Symbolic links are not followed. `null`
/// if there is no such file.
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

/// The content of a file without surrounding white space, or the name of the error if it cannot be read.
pub fn read(path: &str) -> Value {
    match std::fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).trim().into(),
        Err(error) => json!({ "error": crate::syscalls::name(&error) }),
    }
}

/// The sorted names in a directory, or the name of the error if it cannot be read.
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
