//! Extracts an image's files into a local directory.
//!
//! Images are untrusted, so every path is resolved beneath the destination. Extracted files are owned by the
//! current user, unless [`Owners::Archive`] is used.

use gantry_linux::root::{FileTime, Links, Owner, Root};
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use tar::{Entry, EntryType};

/// Who owns the extracted files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    /// The current user. Setuid and setgid bits and extended attributes are dropped.
    Caller,
    /// The users in the archive, with setuid and setgid bits and file capabilities. Requires root, and a
    /// destination that other users cannot reach.
    Archive,
}

/// Extracts a tar archive of a root file system.
pub fn unpack_rootfs(archive: impl Read, root: &Root, owners: Owners) -> io::Result<()> {
    let mut unpacker = Unpacker { root, owners, dirs: Vec::new() };
    let mut archive = tar::Archive::new(EndMarked(archive));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let Some(path) = clean(&entry.path()?)? else { continue };
        let is_link = entry.header().entry_type().is_hard_link();
        let link = entry.link_name()?.filter(|_| is_link).map(|link| clean(&link)).transpose()?.flatten();
        unpacker.put(&path, link.as_deref(), &mut entry)?;
    }
    unpacker.finish()
}

/// Converts `path` to a normalized path relative to the root. Returns `None` if `path` is the root itself.
/// Fails if `path` contains `..`.
fn clean(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => {
                return Err(io::Error::other(format!(
                    "path {} escapes the destination directory",
                    path.display()
                )));
            }
            _ => {}
        }
    }
    Ok((!clean.as_os_str().is_empty()).then_some(clean))
}

/// Reports the end of the input as an error. A complete archive ends with a marker, at which reading stops,
/// but the `tar` crate also accepts one that is cut off between two entries.
struct EndMarked<R>(R);

impl<R: Read> Read for EndMarked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => Err(io::Error::other("the archive is incomplete")),
            count => Ok(count),
        }
    }
}

/// Extracts files into a directory, leaving unrelated files untouched.
struct Unpacker<'a> {
    root: &'a Root,
    owners: Owners,
    /// Directory modes and timestamps, deferred until all files have been extracted.
    dirs: Vec<(PathBuf, u32, FileTime)>,
}

impl Unpacker<'_> {
    /// Applies the deferred directory modes and timestamps.
    fn finish(mut self) -> io::Result<()> {
        // Process children before their parents.
        self.dirs.sort_by(|(a, ..), (b, ..)| b.cmp(a));
        for (path, mode, time) in self.dirs {
            self.root.chmod(&path, mode)?;
            self.root.set_times(&path, Links::Keep, (time, time))?;
        }
        Ok(())
    }

    /// Gives a file the owner that it has in the archive. This clears setuid bits and file capabilities.
    fn set_owner(&self, path: &Path, header: &tar::Header) -> io::Result<()> {
        if self.owners == Owners::Caller {
            return Ok(());
        }
        // chown(2) takes the largest ID to mean "unchanged".
        let id =
            |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).ok_or(io::ErrorKind::InvalidData);
        let owner = Owner { uid: Some(id(header.uid()?)?), gid: Some(id(header.gid()?)?) };
        Ok(self.root.chown(path, Links::Keep, owner)?)
    }

    fn set_capabilities(&self, path: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        const NAME: &[u8] = b"security.capability";
        let records = entry.pax_extensions()?.filter(|_| self.owners == Owners::Archive);
        for record in records.into_iter().flatten() {
            match record {
                Ok(record) if record.key_bytes().strip_prefix(b"SCHILY.xattr.") == Some(NAME) => {
                    self.root.set_xattr(path, Links::Keep, OsStr::from_bytes(NAME), record.value_bytes())?;
                }
                Ok(_) => {}
                // The `tar` crate splits PAX records at every line feed.
                Err(_) => {
                    eprintln!("WARNING: skipping an unreadable extended attribute of {}", path.display())
                }
            }
        }
        Ok(())
    }

    fn make_way(&self, path: &Path) -> io::Result<()> {
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            self.root.mkdir_all(parent, 0o755)?;
        }
        match self.root.unlink(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Writes one entry. For a hard link, `link` is the path of a previously written file.
    fn put(&mut self, path: &Path, link: Option<&Path>, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let header = entry.header().clone();
        let mode = header.mode()? & if self.owners == Owners::Archive { 0o7777 } else { 0o1777 };
        let time = FileTime { seconds: header.mtime()?.cast_signed(), nanoseconds: 0 };
        let kind = header.entry_type();
        if kind.is_dir() {
            self.root.mkdir_all(path, 0o755)?;
            self.set_owner(path, &header)?;
            self.dirs.push((path.to_owned(), mode, time));
            return Ok(());
        }
        self.make_way(path)?;
        if let Some(first) = link {
            return Ok(self.root.hardlink(first, path)?);
        }
        match kind {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mut file = self.root.create_new(path, mode)?;
                io::copy(entry, &mut file)?;
                self.set_owner(path, &header)?;
                self.root.chmod(path, mode)?;
                self.set_capabilities(path, entry)?;
            }
            EntryType::Symlink => {
                let target = entry.link_name()?.ok_or(io::ErrorKind::InvalidData)?;
                self.root.symlink(target.as_os_str(), path)?;
                self.set_owner(path, &header)?;
            }
            _ => {
                eprintln!("WARNING: skipping {} because the file is a device or a pipe", path.display());
                return Ok(());
            }
        }
        Ok(self.root.set_times(path, Links::Keep, (time, time))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    /// Builds a tar archive from names and contents. `a/` is a directory and `a -> b` is a hard link.
    fn tarball(entries: &[(&str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, text) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_mode(if name.ends_with('/') { 0o555 } else { 0o644 });
            header.set_mtime(1_000_000_000);
            header.set_uid(0);
            header.set_gid(0);
            match name.split_once(" -> ") {
                Some((name, target)) => {
                    header.set_entry_type(EntryType::Link);
                    header.set_size(0);
                    builder.append_link(&mut header, name, target).unwrap();
                }
                None => {
                    header.set_entry_type(if name.ends_with('/') {
                        EntryType::Directory
                    } else {
                        EntryType::Regular
                    });
                    header.set_size(text.len() as u64);
                    builder.append_data(&mut header, name, text.as_bytes()).unwrap();
                }
            }
        }
        builder.into_inner().unwrap()
    }

    fn unpack(dir: &Path, archive: &[u8]) -> Result<(), String> {
        unpack_rootfs(archive, &Root::open(dir).unwrap(), Owners::Caller).map_err(|error| error.to_string())
    }

    #[test]
    fn files_come_into_the_directory_and_others_stay() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::write(at("mine"), "mine").unwrap();
        std::fs::write(at("app"), "old").unwrap();
        let archive = tarball(&[("d/", ""), ("d/f", "1"), ("d/g", "2"), ("d/h -> d/g", ""), ("app", "new")]);
        unpack(dir.path(), &archive).unwrap();
        let read = |name: &str| std::fs::read_to_string(at(name)).unwrap();
        assert_eq!([read("mine"), read("app"), read("d/f"), read("d/h")], ["mine", "new", "1", "2"]);
        let metadata = at("d").metadata().unwrap();
        assert_eq!((metadata.permissions().mode() & 0o777, metadata.mtime()), (0o555, 1_000_000_000));
        // Restore write permission so that an unprivileged user can clean up.
        std::fs::set_permissions(at("d"), std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn a_root_file_system_keeps_hard_links_and_must_be_complete() {
        let archive = tarball(&[("./a", "1"), ("./b -> ./a", "")]);
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(dir.path()).unwrap();
        unpack_rootfs(archive.as_slice(), &root, Owners::Caller).unwrap();
        assert_eq!(dir.path().join("b").metadata().unwrap().nlink(), 2);
        let error = unpack_rootfs(&archive[..1024], &root, Owners::Caller).unwrap_err();
        assert!(error.to_string().contains("incomplete"), "{error}");
    }

    #[test]
    fn a_hostile_image_can_not_leave_the_directory() {
        let outside = tempfile::tempdir().unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.path().join("way")).unwrap();
        // Resolved beneath the destination, the symlink is dangling.
        assert!(unpack(dir.path(), &tarball(&[("way/file", "x")])).is_err());
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);

        let mut bad = tarball(&[("aa/file", "x")]);
        bad[..2].copy_from_slice(b"..");
        // Recompute the tar header checksum.
        let sum: u32 = bad[..512]
            .iter()
            .enumerate()
            .map(|(at, b)| if (148..156).contains(&at) { 32 } else { u32::from(*b) })
            .sum();
        bad[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        assert!(unpack(dir.path(), &bad).unwrap_err().contains("escapes the destination directory"));
    }
}
