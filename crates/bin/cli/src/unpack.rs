//! Extracts the files of an image or a container into a local directory.
//!
//! Archives are untrusted, so no symlink below the destination is followed. Only POSIX calls are used.

use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;
use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use tar::{Entry, EntryType};

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Who owns the extracted files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    /// The current user. Setuid and setgid bits and extended attributes are dropped.
    Caller,
    /// The users in the archive, with setuid and setgid bits and file capabilities. Requires root.
    Archive,
}

/// Extracts a tar archive into the existing directory `dir`, and leaves unrelated files untouched. `rename`
/// maps the paths in the archive to paths below `dir`. Returns the size of the files, in bytes.
pub fn unpack(
    archive: impl Read,
    dir: &Path,
    owners: Owners,
    rename: impl Fn(&Path) -> PathBuf,
) -> io::Result<u64> {
    let mut unpacker =
        Unpacker { root: fs::open(dir, DIRECTORY, Mode::empty())?, owners, dirs: Vec::new(), bytes: 0 };
    let place = |path: &Path| clean(path).and_then(|_| clean(&rename(path)));
    let mut archive = tar::Archive::new(EndMarked(archive));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let Some(path) = place(&entry.path()?)? else { continue };
        let is_link = entry.header().entry_type().is_hard_link();
        let link = entry.link_name()?.filter(|_| is_link).map(|link| place(&link)).transpose()?.flatten();
        let put = unpacker.put(&path, link.as_deref(), &mut entry);
        put.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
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

struct Unpacker {
    root: OwnedFd,
    owners: Owners,
    /// Directory modes and timestamps, deferred until all files have been extracted.
    dirs: Vec<(PathBuf, u32, Timestamps)>,
    bytes: u64,
}

impl Unpacker {
    /// Opens a directory below the root, and creates what is missing of it.
    fn open_dir(&self, path: &Path) -> io::Result<OwnedFd> {
        path.iter().try_fold(self.root.try_clone()?, |parent, name| {
            let open = || fs::openat(&parent, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty());
            match open() {
                Err(Errno::NOENT) => {
                    fs::mkdirat(&parent, name, Mode::from_raw_mode(0o755))?;
                    Ok(open()?)
                }
                Err(Errno::LOOP | Errno::NOTDIR) => Err(io::Error::other(format!(
                    "{} is a file or a symlink, not a directory",
                    name.display()
                ))),
                opened => Ok(opened?),
            }
        })
    }

    /// Returns the directory and the name of a file.
    fn locate<'p>(&self, path: &'p Path) -> io::Result<(OwnedFd, &'p std::ffi::OsStr)> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidData)?;
        Ok((self.open_dir(parent)?, name))
    }

    /// Applies the deferred directory modes and timestamps.
    fn finish(mut self) -> io::Result<u64> {
        // Process children before their parents.
        self.dirs.sort_by(|(a, ..), (b, ..)| b.cmp(a));
        for (path, mode, times) in &self.dirs {
            let dir = File::from(self.open_dir(path)?);
            dir.set_permissions(Permissions::from_mode(*mode))?;
            fs::futimens(&dir, times)?;
        }
        Ok(self.bytes)
    }

    /// Returns the owner to give a file, if any. Setting it clears setuid bits and file capabilities.
    fn owner(&self, header: &tar::Header) -> io::Result<Option<(Option<Uid>, Option<Gid>)>> {
        if self.owners == Owners::Caller {
            return Ok(None);
        }
        // chown(2) takes the largest ID to mean "unchanged".
        let id =
            |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).ok_or(io::ErrorKind::InvalidData);
        Ok(Some((Some(Uid::from_raw(id(header.uid()?)?)), Some(Gid::from_raw(id(header.gid()?)?)))))
    }

    fn set_capabilities(&self, path: &Path, file: &File, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        const NAME: &[u8] = b"security.capability";
        let records = entry.pax_extensions()?.filter(|_| self.owners == Owners::Archive);
        for record in records.into_iter().flatten() {
            match record {
                Ok(record) if record.key_bytes().strip_prefix(b"SCHILY.xattr.") == Some(NAME) => {
                    fs::fsetxattr(file, NAME, record.value_bytes(), fs::XattrFlags::empty())?;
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

    /// Writes one entry. For a hard link, `link` is the path of a previously written file.
    fn put(&mut self, path: &Path, link: Option<&Path>, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let (header, (parent, name)) = (entry.header(), self.locate(path)?);
        let mode = header.mode()? & if self.owners == Owners::Archive { 0o7777 } else { 0o1777 };
        let time = Timespec { tv_sec: header.mtime()?.cast_signed(), tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        let (kind, owner) = (header.entry_type(), self.owner(header)?);
        let chown = || {
            owner.map_or(Ok(()), |(uid, gid)| fs::chownat(&parent, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW))
        };
        let make_way =
            || fs::unlinkat(&parent, name, AtFlags::empty()).or_else(|it| (it == Errno::NOENT).ok_or(it));
        match (kind, link) {
            (_, Some(first)) => {
                let (first_parent, first_name) = self.locate(first)?;
                make_way()?;
                return Ok(fs::linkat(first_parent, first_name, &parent, name, AtFlags::empty())?);
            }
            (EntryType::Directory, _) => {
                self.open_dir(path)?;
                self.dirs.push((path.to_owned(), mode, times));
                return Ok(chown()?);
            }
            (EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse, _) => {
                make_way()?;
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let mut file = File::from(fs::openat(&parent, name, flags, Mode::from_raw_mode(0o600))?);
                self.bytes += io::copy(entry, &mut file)?;
                chown()?;
                file.set_permissions(Permissions::from_mode(mode))?;
                self.set_capabilities(path, &file, entry)?;
            }
            (EntryType::Symlink, _) => {
                make_way()?;
                fs::symlinkat(&*entry.link_name()?.ok_or(io::ErrorKind::InvalidData)?, &parent, name)?;
                chown()?;
            }
            _ => {
                eprintln!("WARNING: skipping {} because the file is a device or a pipe", path.display());
                return Ok(());
            }
        }
        Ok(fs::utimensat(&parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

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
        super::unpack(archive, dir, Owners::Caller, Path::to_owned)
            .map(drop)
            .map_err(|error| error.to_string())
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
        unpack(dir.path(), &archive).unwrap();
        assert_eq!(dir.path().join("b").metadata().unwrap().nlink(), 2);
        let error = unpack(dir.path(), &archive[..1024]).unwrap_err();
        assert!(error.contains("incomplete"), "{error}");
    }

    #[test]
    fn a_hostile_image_can_not_leave_the_directory() {
        let outside = tempfile::tempdir().unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.path().join("way")).unwrap();
        assert!(unpack(dir.path(), &tarball(&[("way/file", "x")])).is_err());
        assert!(unpack(dir.path(), &tarball(&[("way/", "")])).unwrap_err().contains("not a directory"));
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
