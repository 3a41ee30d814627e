//! Copies files to and from containers as tar streams (`docker cp` and `docker export`).
//!
//! Container files are untrusted and may change concurrently, so the kernel resolves every path beneath the
//! container's root. Archives are packed and unpacked on blocking threads and streamed through a socket pair,
//! never buffered in full.

use super::Containers;
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Error, Forbidden, Result, invalid, io, parameter};
use crate::request::PathStat;
use crate::rootfs::{self, Access, RootedPath};
use gantry_images::layer::Decoder;
use gantry_images::pack;
use gantry_images::tarball::TarReader;
use gantry_images::unpack::{Limits, Options, Replace, Whiteouts, unpack_with};
use gantry_linux::root::{Links, Root};
use gantry_linux::userns::IdMap;
use gantry_model::container::{UserNamespace, clean_path};
use jiff::Timestamp;
use rustix::fs::{FileType, Stat};
use std::collections::HashMap;
use std::io::{BufReader, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

const CHUNK_SIZE: usize = 128 * 1024;

/// A tar stream from or to a container.
pub type ArchiveReader = Box<dyn tokio::io::AsyncRead + Send + Unpin>;

impl Containers {
    fn resolve_path(&self, container: &Container, path: &str, access: Access) -> Result<RootedPath> {
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let is_usual = container.record().spec.users == UserNamespace::Usual;
        let private = container.record().private_root.map(crate::ids::block);
        let remap = self.context.config.remap.as_ref().filter(|_| is_usual).or(private.as_ref());
        let labels = container.record().spec.program.labels.clone();
        rootfs::resolve_path(container, &path, access, remap, |name| {
            self.volumes.check_team(name, &labels)?;
            self.volumes.mount_temporarily(name)
        })
    }

    /// Returns metadata for a path in a container. A symlink in the last component is followed only if the
    /// path ends in `/` or `/.`.
    ///
    /// # Errors
    ///
    /// Fails if the container or path does not exist, the file system cannot be mounted, or a path ending in
    /// `/` is not a directory.
    pub async fn archive_stat(&self, reference: &str, path: &str) -> Result<PathStat> {
        let (this, container) = (self.clone(), self.index.find(reference)?);
        let (path, reference) = (path.to_owned(), reference.to_owned());
        blocking("inspecting a path", move || {
            let place = this.resolve_path(&container, &path, Access::Read)?;
            stat_of(&place, &path, &reference)
        })
        .await
    }

    /// Returns the file or directory at `path` in a container as a tar stream.
    ///
    /// Each entry name starts with the last component of `path`. That prefix is `.` if the path has the form
    /// `DIR/.`, and `/` if the path is the root. Clients replace the prefix with the destination name.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`Self::archive_stat`], or if the stream cannot be created.
    pub async fn archive_get(&self, reference: &str, path: &str) -> Result<(PathStat, ArchiveReader)> {
        let (this, container) = (self.clone(), self.index.find(reference)?);
        let (asked, named) = (path.to_owned(), reference.to_owned());
        let (stat, place) = {
            let container = Arc::clone(&container);
            blocking("inspecting a path", move || {
                let place = this.resolve_path(&container, &asked, Access::Read)?;
                Ok((stat_of(&place, &asked, &named)?, place))
            })
            .await?
        };
        let name = stat.name.clone();
        let links = if follows(path) { Links::Follow } else { Links::Keep };
        let reader = packed(move |out| pack_path(&place, links, &name, out))?;
        self.index.event(&container, "archive-path", &[]);
        Ok((stat, reader))
    }

    /// Extracts a tar stream (plain, gzip or zstd) into a directory in a container.
    ///
    /// `keep_kind` forbids replacing a directory with a non-directory and vice versa. If `own` is set and the
    /// container has a configured user, that user owns the files. In all other cases, the files keep the
    /// archive's numeric owners.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, `path` is not a writable directory, or the archive cannot be
    /// read or extracted.
    pub async fn archive_put(
        &self,
        reference: &str,
        path: &str,
        mut archive: ArchiveReader,
        keep_kind: bool,
        own: bool,
    ) -> Result<()> {
        let container = self.index.find(reference)?;
        let (near, far) = UnixStream::pair().map_err(io("create a pipe for", path))?;
        near.set_nonblocking(true).map_err(io("create a pipe for", path))?;
        let mut near = tokio::net::UnixStream::from_std(near).map_err(io("create a pipe for", path))?;
        let feeding = gantry_task::spawn(async move {
            // If extraction fails, the socket closes and the copy stops. The extraction thread reports the
            // error.
            let copied = tokio::io::copy(&mut archive, &mut near).await;
            drop(near);
            copied
        });
        let (this, owner) = (self.clone(), Arc::clone(&container));
        let (path, reference) = (path.to_owned(), reference.to_owned());
        // The container must not start while its layers are mounted for writing. The process can exit at any
        // time, so we only know whether we mounted them once the path is resolved.
        let operation = container.operation.lock().await;
        let (free, is_freed) = tokio::sync::oneshot::channel();
        let locked = async move { is_freed.await.is_err().then_some(operation) };
        let unpacking = blocking("unpacking an archive", move || {
            let place = this.resolve_path(&owner, &path, Access::Write)?;
            if place.is_of_process() {
                // The receiver is dropped if the client disconnected.
                let _ = free.send(());
            }
            if !place.writable {
                return Err(Forbidden::ReadOnlyRoot.into());
            }
            let target = dir_at(&place, &path, &reference)?;
            let user = if own { user_of(&owner)? } else { None };
            let unpack = || unpack_into(target, far, &path, keep_kind, user, place.shift.as_ref());
            match &place.shift {
                Some(shift) => {
                    shift.as_root(unpack).map_err(io("switch to the container's UID and GID for", &path))?
                }
                None => unpack(),
            }
        });
        let (unpacked, operation) = tokio::join!(unpacking, locked);
        drop(operation);
        let fed = feeding.await;
        unpacked?;
        if let Ok(Err(error)) = fed {
            return Err(invalid("failed to read the complete archive", error));
        }
        self.index.event(&container, "extract-to-dir", &[]);
        Ok(())
    }

    /// Exports a container's file system, excluding volumes, as a tar stream.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, its layers cannot be mounted, or the stream cannot be created.
    pub async fn export(&self, reference: &str) -> Result<ArchiveReader> {
        let container = self.index.find(reference)?;
        let subject = Arc::clone(&container);
        let root = blocking("mounting layers", move || rootfs::own_files(&subject)).await?;
        self.index.event(&container, "export", &[]);
        packed(move |out| pack::pack(&root, out, Whiteouts::Literal).map_err(std::io::Error::other))
    }
}

/// Returns whether to follow a symlink in the last path component.
fn follows(path: &str) -> bool {
    path.ends_with('/') || path.ends_with("/.")
}

fn missing(path: &str, container: &str) -> Error {
    Error::NoSuchPath { path: path.to_owned(), container: container.to_owned() }
}

fn stat_of(place: &RootedPath, asked: &str, container: &str) -> Result<PathStat> {
    let links = if follows(asked) { Links::Follow } else { Links::Keep };
    let no_dir = || parameter(format!("{asked} in container {container}: not a directory"));
    let stat = place.root.stat(&place.path, links).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotADirectory if asked.ends_with('/') => no_dir(),
        std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory => missing(asked, container),
        _ => error.into(),
    })?;
    let kind = FileType::from_raw_mode(stat.st_mode);
    if asked.ends_with('/') && kind != FileType::Directory {
        return Err(no_dir());
    }
    let clean = clean_path(asked);
    let name = match clean.file_name() {
        _ if asked.trim_end_matches('/').rsplit('/').next() == Some(".") => ".".to_owned(),
        Some(name) => name.to_string_lossy().into_owned(),
        None => "/".to_owned(),
    };
    let link_target = match kind {
        FileType::Symlink => {
            let target = place.root.readlink(&place.path)?;
            let whole = clean.parent().unwrap_or(Path::new("/")).join(target);
            clean_path(&whole.to_string_lossy()).to_string_lossy().into_owned()
        }
        _ => String::new(),
    };
    let nanos = i32::try_from(stat.st_mtime_nsec).unwrap_or(0);
    let modified = Timestamp::new(stat.st_mtime, nanos).unwrap_or(Timestamp::UNIX_EPOCH);
    Ok(PathStat { name, size: stat.st_size, mode: go_mode(stat.st_mode), modified, link_target })
}

/// Converts Unix mode bits to Go's `os.FileMode` representation.
fn go_mode(mode: u32) -> u32 {
    let kind = match FileType::from_raw_mode(mode) {
        FileType::Directory => 1 << 31,
        FileType::Symlink => 1 << 27,
        FileType::BlockDevice => 1 << 26,
        FileType::CharacterDevice => (1 << 26) | (1 << 21),
        FileType::Fifo => 1 << 25,
        FileType::Socket => 1 << 24,
        _ => 0,
    };
    let bit = |unix: u32, go: u32| if mode & unix == 0 { 0 } else { 1 << go };
    kind | bit(0o4000, 23) | bit(0o2000, 22) | bit(0o1000, 20) | (mode & 0o777)
}

/// Runs `pack` on a blocking thread and returns the output as a stream. If `pack` fails, the error is logged
/// and the stream ends early. A tar reader then detects that the archive is truncated.
fn packed(
    pack: impl FnOnce(&mut dyn Write) -> std::io::Result<()> + Send + 'static,
) -> Result<ArchiveReader> {
    let (near, far) = UnixStream::pair().map_err(io("create a pipe for", "archive"))?;
    near.set_nonblocking(true).map_err(io("create a pipe for", "archive"))?;
    let near = tokio::net::UnixStream::from_std(near).map_err(io("create a pipe for", "archive"))?;
    gantry_task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(CHUNK_SIZE, far);
        let done = pack(&mut out).and_then(|()| out.flush());
        match done {
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
            Err(error) => tracing::warn!(%error, "failed to archive container files"),
            Ok(()) => {}
        }
    });
    Ok(Box::new(near))
}

/// Archives a path recursively under `name`.
fn pack_path(place: &RootedPath, links: Links, name: &str, out: &mut dyn Write) -> std::io::Result<()> {
    let stat = place.root.stat(&place.path, links)?;
    let base = name.as_bytes();
    let mut packer = Packer { tar: tar::Builder::new(out), seen: HashMap::new(), shift: place.shift.clone() };
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        packer.add(&place.root, &place.path, base, &stat)?;
        return packer.tar.finish();
    }
    let root = place.root.subroot(&place.path)?;
    packer.add(&root, Path::new(""), base, &stat)?;
    for found in pack::walk(&root).map_err(std::io::Error::other)? {
        packer.add(&root, &found.path, &beneath(base, &found.path), &found.stat)?;
    }
    packer.tar.finish()
}

/// Returns the entry name for `path` under `base`.
fn beneath(base: &[u8], path: &Path) -> Vec<u8> {
    let slash: &[u8] = if base.ends_with(b"/") { b"" } else { b"/" };
    [base, slash, path.as_os_str().as_bytes()].concat()
}

/// A tar writer that stores entry names byte for byte, even if they are not UTF-8. The tar library would
/// normalize names such as `./x` and `/x`.
struct Packer<'a> {
    tar: tar::Builder<&'a mut dyn Write>,
    /// Names of files with several hard links, by device and inode.
    seen: HashMap<(u64, u64), Vec<u8>>,
    shift: Option<IdMap>,
}

impl Packer<'_> {
    /// Adds an entry to the archive, unless the file no longer exists.
    fn add(&mut self, root: &Root, path: &Path, name: &[u8], stat: &Stat) -> std::io::Result<()> {
        let kind = FileType::from_raw_mode(stat.st_mode);
        let mut header = tar::Header::new_gnu();
        header.set_mode(stat.st_mode & 0o7777);
        let owner = (stat.st_uid, stat.st_gid);
        let (uid, gid) = self.shift.as_ref().map_or(owner, |shift| shift.inside(owner));
        header.set_uid(u64::from(uid));
        header.set_gid(u64::from(gid));
        header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or(0));
        header.set_size(0);
        if kind == FileType::RegularFile && stat.st_nlink > 1 {
            if let Some(first) = self.seen.get(&(stat.st_dev, stat.st_ino)).cloned() {
                header.set_entry_type(tar::EntryType::Link);
                return self.append(header, name, &first, std::io::empty());
            }
            self.seen.insert((stat.st_dev, stat.st_ino), name.to_owned());
        }
        match kind {
            FileType::Directory => {
                header.set_entry_type(tar::EntryType::Directory);
                self.append(header, &beneath(name, Path::new("")), b"", std::io::empty())
            }
            FileType::Symlink => {
                let Ok(target) = root.readlink(path) else { return Ok(()) };
                header.set_entry_type(tar::EntryType::Symlink);
                self.append(header, name, target.as_os_str().as_bytes(), std::io::empty())
            }
            FileType::RegularFile => {
                let Ok(file) = root.open_regular(path, Links::Keep) else { return Ok(()) };
                let size = u64::try_from(stat.st_size).unwrap_or(0);
                header.set_entry_type(tar::EntryType::Regular);
                header.set_size(size);
                // If the file changes size concurrently, pad it with zeros or truncate it.
                let content = file.chain(std::io::repeat(0)).take(size);
                self.append(header, name, b"", content)
            }
            FileType::CharacterDevice | FileType::BlockDevice => {
                let block = kind == FileType::BlockDevice;
                header.set_entry_type(if block { tar::EntryType::Block } else { tar::EntryType::Char });
                header.set_device_major(rustix::fs::major(stat.st_rdev))?;
                header.set_device_minor(rustix::fs::minor(stat.st_rdev))?;
                self.append(header, name, b"", std::io::empty())
            }
            FileType::Fifo => {
                header.set_entry_type(tar::EntryType::Fifo);
                self.append(header, name, b"", std::io::empty())
            }
            // Sockets cannot be archived.
            _ => Ok(()),
        }
    }

    fn append(
        &mut self,
        mut header: tar::Header,
        name: &[u8],
        link: &[u8],
        content: impl Read,
    ) -> std::io::Result<()> {
        self.long(tar::EntryType::GNULongLink, link)?;
        self.long(tar::EntryType::GNULongName, name)?;
        let old = header.as_old_mut();
        fill(&mut old.name, name);
        fill(&mut old.linkname, link);
        header.set_cksum();
        self.tar.append(&header, content)
    }

    /// Writes a GNU long-name entry if `name` does not fit in the header.
    fn long(&mut self, kind: tar::EntryType, name: &[u8]) -> std::io::Result<()> {
        if name.len() <= NAME_FIELD_LEN {
            return Ok(());
        }
        let mut header = tar::Header::new_gnu();
        fill(&mut header.as_old_mut().name, b"././@LongLink");
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_size(name.len() as u64 + 1);
        header.set_cksum();
        self.tar.append(&header, name.chain(&b"\0"[..]))
    }
}

/// Size of the name field in a tar header, in bytes.
const NAME_FIELD_LEN: usize = 100;

fn fill(field: &mut [u8; NAME_FIELD_LEN], name: &[u8]) {
    field.fill(0);
    let length = name.len().min(NAME_FIELD_LEN);
    field[..length].copy_from_slice(&name[..length]);
}

/// Opens the destination directory for extraction.
fn dir_at(place: &RootedPath, asked: &str, container: &str) -> Result<Root> {
    let is_dir = |root: Root| match root.open_dir("") {
        Ok(_) => Ok(root),
        Err(error) => Err(error),
    };
    place.root.subroot(&place.path).and_then(is_dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => missing(asked, container),
        std::io::ErrorKind::NotADirectory => parameter("extraction point is not a directory"),
        _ => error.into(),
    })
}

/// Resolves the container's configured user to a UID and GID.
fn user_of(container: &Container) -> Result<Option<(u32, u32)>> {
    let record = container.record().clone();
    if record.spec.program.user.is_empty() {
        return Ok(None);
    }
    let identity = rootfs::identity(&record.rootfs, &record.spec.program.user, &[])?;
    Ok(Some((identity.uid, identity.gid)))
}

fn unpack_into(
    target: Root,
    source: UnixStream,
    path: &str,
    keep_kind: bool,
    owner: Option<(u32, u32)>,
    shift: Option<&IdMap>,
) -> Result<()> {
    let decoder = Decoder::new(source).map_err(io("read archive for", path))?;
    let mut source = BufReader::with_capacity(CHUNK_SIZE, decoder);
    let mut reader = TarReader::new(&mut source);
    let refused = |error: gantry_images::unpack::UnpackError| {
        invalid(format!("failed to extract into {}", Path::new(path).display()), error)
    };
    let options = Options {
        limits: Limits::default(),
        whiteouts: Whiteouts::Literal,
        replace: if keep_kind { Replace::SameKind } else { Replace::Any },
        owner,
        shift,
    };
    unpack_with(&mut reader, target, &options).map_err(refused)?;
    // Drain trailing data so that the sender does not get a broken pipe.
    std::io::copy(&mut source, &mut std::io::sink()).map_err(io("read archive for", path))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_gos() {
        assert_eq!(go_mode(0o040_755), (1 << 31) | 0o755);
        assert_eq!(go_mode(0o120_777), (1 << 27) | 0o777);
        assert_eq!(go_mode(0o104_755), (1 << 23) | 0o755);
        assert_eq!(go_mode(0o041_777), (1 << 31) | (1 << 20) | 0o777);
    }

    #[test]
    fn names_are_written_as_they_are() {
        let dir = std::env::temp_dir().join(format!("gty-{}-names", std::process::id()));
        let odd = dir.join(std::ffi::OsStr::from_bytes(b"odd\xff"));
        std::fs::create_dir_all(&odd).unwrap();
        std::fs::write(odd.join("f"), "").unwrap();
        std::fs::hard_link(odd.join("f"), odd.join("twin")).unwrap();
        let long = "x".repeat(120);
        std::os::unix::fs::symlink(&long, dir.join("link")).unwrap();
        let packed_as = |name: &str| {
            let place = RootedPath::new(Root::open(&dir).unwrap(), "", true);
            let mut out = Vec::new();
            pack_path(&place, Links::Follow, name, &mut out).unwrap();
            let mut archive = tar::Archive::new(&out[..]);
            let entries = archive.entries().unwrap().map(|entry| {
                let entry = entry.unwrap();
                let link = entry.link_name_bytes().map(|link| link.into_owned()).unwrap_or_default();
                (entry.path_bytes().into_owned(), link)
            });
            let mut entries: Vec<_> = entries.collect();
            entries.sort();
            entries
        };
        let text = |bytes: &[u8]| bytes.to_vec();
        let dotted = [
            (text(b"./"), vec![]),
            (text(b"./link"), text(long.as_bytes())),
            (text(b"./odd\xff/"), vec![]),
            (text(b"./odd\xff/f"), vec![]),
            (text(b"./odd\xff/twin"), text(b"./odd\xff/f")),
        ];
        let found = packed_as(".");
        let whole: Vec<_> = packed_as("/").into_iter().map(|(name, _)| name).collect();
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(found, dotted);
        let rooted: [&[u8]; 5] = [b"/", b"/link", b"/odd\xff/", b"/odd\xff/f", b"/odd\xff/twin"];
        assert_eq!(whole, rooted);
    }

    #[test]
    fn trees_are_packed_under_their_name() {
        let dir = std::env::temp_dir().join(format!("gty-{}-pack", std::process::id()));
        let deep = dir.join("tree").join("d".repeat(120));
        std::fs::create_dir_all(&deep).unwrap();
        std::fs::write(deep.join("file"), "hello").unwrap();
        std::os::unix::fs::symlink("file", deep.join("link")).unwrap();
        std::fs::hard_link(deep.join("file"), deep.join("twin")).unwrap();
        let place = RootedPath::new(Root::open(&dir).unwrap(), "tree", true);
        let mut out = Vec::new();
        pack_path(&place, Links::Keep, "tree", &mut out).unwrap();
        let mut archive = tar::Archive::new(&out[..]);
        let mut names = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            let path = entry.path().unwrap().into_owned();
            assert!(path.as_os_str().as_bytes().starts_with(b"tree"));
            names.push((path.file_name().unwrap().to_string_lossy().into_owned(), text));
        }
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(names.len(), 5);
        assert!(names.contains(&("file".to_owned(), "hello".to_owned())));
        assert!(names.contains(&("link".to_owned(), String::new())));
        assert!(names.contains(&("twin".to_owned(), String::new())));
    }
}
