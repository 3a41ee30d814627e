//! Incremental transfer of a build context.
//!
//! As long as the incoming entries match the cached context, nothing is written to disk. When the first entry
//! differs, a directory is created for the new version of the context. Unchanged files are carried over from
//! the cached context only at the end of the transfer. If the client disconnects earlier, the cached context
//! therefore stays intact.

use super::writer::ContextWriter;
use super::{Context, ContextDir, Contexts, name_of, open_context, read_index};
use crate::error::{Result, io};
use crate::files::attributes::Attributes;
use crate::files::digest;
use crate::files::index::{Index, Kind, Record, order, stamp};
use crate::usage::record_use;
use gantry_images::hasher::Hasher;
use gantry_linux::root::FileTime;
use gantry_model::build::{Entry, Kind as Sent};
use gantry_model::digest::Digest;
use jiff::{SignedDuration, Timestamp};
use rustix::fs::FileType;
use std::cmp::Ordering;
use std::ffi::OsStr;
use std::fs;
use std::io::{self as std_io, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// If a file was modified less than this long before a transfer, its content is requested again in the next
/// transfer.
///
/// File system timestamps are coarse, so a different file, even from another project, could have the same
/// size and mtime.
const RACY_MTIME_WINDOW: SignedDuration = SignedDuration::from_secs(2);
/// Maximum number of files that are spot-checked in one transfer. A spot check compares a file's content with
/// the cached copy even though the file's metadata is unchanged.
///
/// The checks are needed because clients identify a directory only by its base name. The cached files could
/// therefore come from another project whose files have the same sizes and mtimes.
const MAX_COMPARED_FILES: usize = 64;
/// Maximum size in bytes of a file whose content is verified.
const MAX_COMPARED_FILE_SIZE: u64 = 64 * 1024;
/// Files up to this many bytes are buffered and written in one call.
const SMALL_FILE_SIZE: usize = 64 * 1024;

/// A context transfer in progress. Dropping it discards the received data.
#[derive(Debug)]
pub struct Incoming {
    contexts: Contexts,
    key: String,
    old: Option<PreviousContext>,
    /// Number of leading entries that match the cached context.
    same: usize,
    begun: Timestamp,
    checks: ContentChecks,
    fresh: Option<NewContext>,
}

/// The context previously cached under the same key.
#[derive(Debug)]
struct PreviousContext {
    context_dir: Arc<ContextDir>,
    index: Arc<Index>,
}

/// A file whose content is being received.
#[derive(Debug)]
pub struct File {
    number: usize,
    attributes: Attributes,
    content: Option<Box<Content>>,
    /// If the file's content was requested only to verify the cached copy, the digest of the cached copy.
    known: Option<Digest>,
}

impl File {
    /// Returns whether the content is only verified against the cache instead of being stored.
    pub fn is_compared(&self) -> bool {
        self.known.is_some()
    }

    fn digest(self) -> Digest {
        let content = self.content.unwrap_or_default().hasher.finish();
        digest::of_object(FileType::RegularFile, &self.attributes, content.as_bytes())
    }
}

/// State of the spot checks, which verify that cached files have the same content as the client's files.
#[derive(Debug, Default)]
struct ContentChecks {
    count: usize,
    have_failed: bool,
}

impl ContentChecks {
    /// Requests the content of a file whose metadata is unchanged, to compare it with the cache. Returns
    /// `None` if the file is too large or enough files have been checked.
    fn request_content(&mut self, entry: &Entry, known: Option<Digest>) -> Option<File> {
        let is_cheap = matches!(entry.kind, Sent::File(size) if size <= MAX_COMPARED_FILE_SIZE);
        if !is_cheap || self.count == MAX_COMPARED_FILES {
            return None;
        }
        self.count += 1;
        Some(File { number: 0, attributes: Attributes::sent(entry), content: None, known })
    }
}

/// Whether the content of an entry must be transferred.
enum EntryNeed {
    /// The content is required.
    Wanted(File),
    /// The cached context already contains the entry, with this digest.
    Known(Digest),
    /// The entry has no content.
    Complete,
}

#[derive(Debug, Default)]
struct Content {
    hasher: Hasher,
    size: u64,
    /// Data not yet written to the file.
    buffer: Vec<u8>,
    file: Option<fs::File>,
}

impl Incoming {
    pub(super) fn new(contexts: Contexts, key: &str) -> Incoming {
        let context_dir = contexts.kept().get(&name_of(key)).cloned();
        let old = context_dir.and_then(|context_dir| {
            let index = read_index(&context_dir);
            let index = index.inspect_err(|error| {
                tracing::warn!(error = error.whole(), "ignoring an unreadable cached build context")
            });
            Some(PreviousContext { context_dir, index: Arc::new(index.ok()?) })
        });
        Incoming {
            contexts,
            key: key.to_owned(),
            old,
            same: 0,
            begun: Timestamp::now(),
            checks: ContentChecks::default(),
            fresh: None,
        }
    }

    /// Adds the next entry and returns a handle if the client must send its content.
    ///
    /// Entries must be sorted bytewise by name, with each directory before its contents.
    ///
    /// # Errors
    ///
    /// Fails if the path is invalid or too long, or if the entry cannot be created on disk.
    pub fn entry(&mut self, entry: Entry) -> std_io::Result<Option<File>> {
        let stamp = stamp(&entry);
        if self.fresh.is_none() {
            let old = self.old.as_ref().and_then(|old| old.index.get(self.same));
            if old.is_some_and(|old| old.stamp == stamp && old.path == entry.path.as_os_str().as_bytes()) {
                self.same += 1;
                return Ok(self.checks.request_content(&entry, old.map(|old| old.digest)));
            }
        }
        let taken = self.fresh().and_then(|fresh| fresh.take(&entry, stamp));
        match taken.map_err(std_io::Error::other)? {
            EntryNeed::Wanted(file) => Ok(Some(file)),
            EntryNeed::Known(digest) => Ok(self.checks.request_content(&entry, Some(digest))),
            EntryNeed::Complete => Ok(None),
        }
    }

    /// Appends `data` to a file.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be created or written.
    pub fn write(&mut self, file: &mut File, data: &[u8]) -> std_io::Result<()> {
        if file.known.is_some() {
            file.content.get_or_insert_default().hasher.update(data);
            return Ok(());
        }
        let written = self.fresh().and_then(|fresh| fresh.write(file, data));
        written.map_err(std_io::Error::other)
    }

    /// Completes a file after its last chunk.
    ///
    /// # Errors
    ///
    /// Fails if buffered data cannot be written or the file's metadata cannot be applied.
    pub fn finish(&mut self, file: File) -> std_io::Result<()> {
        if let Some(known) = file.known {
            self.checks.have_failed |= file.digest() != known;
            return Ok(());
        }
        self.fresh().and_then(|fresh| fresh.finish(file)).map_err(std_io::Error::other)
    }

    /// Returns whether a spot check showed that the cached context came from a different directory than the
    /// directory that the client is sending.
    ///
    /// If so, the caller must call [`Incoming::done`] to evict the cached context, and must then repeat the
    /// transfer.
    pub fn is_misled(&self) -> bool {
        self.checks.have_failed
    }

    /// Completes the transfer and caches the context.
    ///
    /// # Errors
    ///
    /// Fails if [`Incoming::is_misled`] is true, or if unchanged files, hard links or the index cannot be
    /// written.
    pub fn done(mut self) -> std_io::Result<Arc<Context>> {
        if self.is_misled() {
            self.contexts.forget(&self.key);
            return Err(std_io::Error::other("the cached build context belongs to a different directory"));
        }
        self.end().map_err(std_io::Error::other)
    }

    fn end(&mut self) -> Result<Arc<Context>> {
        if self.fresh.is_none()
            && let Some(old) = self.old.take_if(|old| old.index.len() == self.same)
        {
            record_use(&old.context_dir.dir)?;
            return open_context(old.context_dir, Some(old.index));
        }
        self.fresh()?;
        let Some(fresh) = self.fresh.take() else { return Err(io("receive", &self.key)(gone())) };
        let place = Arc::clone(&fresh.context_dir);
        let may_take =
            fresh.old.as_ref().is_some_and(|(old, _)| self.contexts.give_up(&self.key, &old.context_dir));
        self.contexts.keep(&self.key, place, fresh.end(may_take)?)
    }

    /// Returns the new context. The first call creates it from the entries that have matched the cached
    /// context so far.
    fn fresh(&mut self) -> Result<&mut NewContext> {
        if self.fresh.is_none() {
            let place = self.contexts.create_context_dir(&name_of(&self.key))?;
            let mut fresh = NewContext::new(place, self.old.take(), self.begun - RACY_MTIME_WINDOW)?;
            for _ in 0..self.same {
                fresh.repeat()?;
            }
            self.fresh = Some(fresh);
        }
        self.fresh.as_mut().ok_or_else(|| io("receive", &self.key)(gone()))
    }
}

fn gone() -> std_io::Error {
    std_io::ErrorKind::NotFound.into()
}

/// A new version of a context, under construction.
#[derive(Debug)]
struct NewContext {
    context_dir: Arc<ContextDir>,
    files: ContextWriter,
    index: Index,
    old: Option<(PreviousContext, ContextWriter)>,
    /// Position in the old index from which to search for the next incoming entry.
    next: usize,
    /// Unchanged entries, as `(position in the new index, position in the old index)`.
    repeated: Vec<(usize, usize)>,
    /// The hard links to create, each with its target path. The links are created at the end of the transfer,
    /// when all targets exist.
    links: Vec<(usize, PathBuf)>,
    /// Directory mtimes, applied at the end because adding files changes them.
    times: Vec<(PathBuf, FileTime)>,
    /// Files modified after this time could change again without a new mtime.
    sure_until: Timestamp,
}

impl NewContext {
    fn new(
        context_dir: Arc<ContextDir>,
        old: Option<PreviousContext>,
        sure_until: Timestamp,
    ) -> Result<NewContext> {
        let open = |context_dir: &ContextDir| {
            ContextWriter::open(&context_dir.files()).map_err(io("open", context_dir.files()))
        };
        let files = open(&context_dir)?;
        let old = old.map(|old| open(&old.context_dir).map(|files| (old, files))).transpose()?;
        let (repeated, links, times) = Default::default();
        Ok(NewContext {
            context_dir,
            files,
            index: Index::new(),
            old,
            next: 0,
            repeated,
            links,
            times,
            sure_until,
        })
    }

    /// Reuses the next record of the old context.
    fn repeat(&mut self) -> Result<()> {
        let Some((old, files)) = &mut self.old else { return Ok(()) };
        let Some(record) = old.index.get(self.next) else { return Ok(()) };
        let path = Path::new(OsStr::from_bytes(record.path));
        if record.kind == Kind::Dir {
            let time = self.files.repeat_dir(files, path).map_err(io("recreate directory", path))?;
            self.times.push((path.to_owned(), time));
        }
        self.repeated.push((self.index.push(&record).map_err(io("list", path))?, self.next));
        self.next += 1;
        Ok(())
    }

    /// Carries the unchanged files over from the old context by creating hard links. If `may_take` is set, a
    /// directory that is entirely unchanged is moved out of the old context instead.
    fn take_over(&mut self, may_take: bool) -> Result<()> {
        let Some((old, files)) = &mut self.old else { return Ok(()) };
        let mut rest = self.repeated.as_slice();
        while let [(new, before), later @ ..] = rest {
            rest = later;
            let Some(record) = self.index.get(*new) else { continue };
            let path = Path::new(OsStr::from_bytes(record.path));
            match record.kind {
                Kind::Dir if may_take => {
                    let count = self.index.count_below(*new);
                    // Positions strictly increase, so if the directory's last entry lines up, all its entries
                    // do.
                    let is_same = count > 0
                        && old.index.count_below(*before) == count
                        && later.get(count - 1) == Some(&(new + count, before + count));
                    // Some file systems lack RENAME_EXCHANGE. Fall back to linking each file.
                    if is_same && self.files.exchange(files, path).is_ok() {
                        rest = &later[count..];
                    }
                }
                Kind::Dir | Kind::Nothing => {}
                Kind::Other | Kind::HardLink => {
                    self.files.link(files, path).map_err(io("reuse cached file", path))?
                }
            }
        }
        Ok(())
    }

    /// If an entry is unchanged, returns the entry's cached digest. A hard link never counts as unchanged,
    /// because the link's target may have changed.
    fn known(&mut self, entry: &Entry, stamp: &Digest) -> Option<Digest> {
        let (old, _) = self.old.as_ref()?;
        let path = entry.path.as_os_str().as_bytes();
        while let Some(record) = old.index.get(self.next) {
            match order(record.path, path) {
                Ordering::Less => self.next += 1,
                Ordering::Equal => {
                    let is_same = record.kind != Kind::HardLink && record.stamp == *stamp;
                    return is_same.then_some(record.digest);
                }
                Ordering::Greater => return None,
            }
        }
        None
    }

    fn take(&mut self, entry: &Entry, stamp: Digest) -> Result<EntryNeed> {
        if let Some(known) = self.known(entry, &stamp) {
            return self.repeat().map(|()| EntryNeed::Known(known));
        }
        let path = &entry.path;
        let attributes = Attributes::sent(entry);
        let digest = known_digest(&entry.kind, &attributes);
        let is_sure = !matches!(entry.kind, Sent::File(_)) || entry.modified < self.sure_until;
        let stamp = if is_sure { stamp } else { digest::ZERO_DIGEST };
        let record = Record {
            kind: Kind::from_entry(entry),
            size: 0,
            stamp,
            digest,
            path: path.as_os_str().as_bytes(),
        };
        match &entry.kind {
            // Sockets are skipped because a copy would have no listener.
            Sent::Socket | Sent::File(_) => {}
            Sent::HardLink(first) => self.links.push((self.index.len(), first.clone())),
            Sent::Directory => {
                let made =
                    self.files.make_dir(path, attributes.clone()).map_err(io("create directory", path))?;
                self.times.push((path.clone(), made));
            }
            _ => self.files.make_node(entry).map_err(io("create", path))?,
        }
        let number = self.index.push(&record).map_err(io("list", path))?;
        Ok(match entry.kind {
            Sent::File(_) => EntryNeed::Wanted(File { number, attributes, content: None, known: None }),
            _ => EntryNeed::Complete,
        })
    }

    fn path(&self, number: usize) -> PathBuf {
        self.index.get(number).map(|record| OsStr::from_bytes(record.path).into()).unwrap_or_default()
    }

    fn write(&mut self, file: &mut File, data: &[u8]) -> Result<()> {
        let content = file.content.get_or_insert_default();
        content.hasher.update(data);
        content.size += data.len() as u64;
        if content.file.is_none() && content.buffer.len() + data.len() <= SMALL_FILE_SIZE {
            content.buffer.extend_from_slice(data);
            return Ok(());
        }
        let path = self.path(file.number);
        if content.file.is_none() {
            let mut created = self.files.create(&path).map_err(io("create", &path))?;
            created.write_all(&std::mem::take(&mut content.buffer)).map_err(io("write", &path))?;
            content.file = Some(created);
        }
        let written = content.file.as_mut().map_or(Ok(()), |file| file.write_all(data));
        written.map_err(io("write", &path))
    }

    fn finish(&mut self, file: File) -> Result<()> {
        let File { number, attributes, content, .. } = file;
        let mut content = content.unwrap_or_default();
        let path = self.path(number);
        let mut complete = || -> std_io::Result<()> {
            let mut file = match content.file.take() {
                Some(file) => file,
                None => self.files.create(&path)?,
            };
            file.write_all(&content.buffer)?;
            attributes.apply(&file)
        };
        complete().map_err(io("write", &path))?;
        let digest =
            digest::of_object(FileType::RegularFile, &attributes, content.hasher.finish().as_bytes());
        self.index.complete(number, &digest, content.size);
        Ok(())
    }

    /// Carries over unchanged files, applies the deferred hard links and mtimes, and returns the index.
    fn end(mut self, may_take: bool) -> Result<Index> {
        self.take_over(may_take)?;
        for (number, first) in std::mem::take(&mut self.links) {
            let path = self.path(number);
            self.files.add_name(&first, &path).map_err(io("link", &path))?;
            if let Some(digest) = self.index.find(&first).map(|record| record.digest) {
                self.index.complete(number, &digest, 0);
            }
        }
        for (path, time) in self.times.iter().rev() {
            self.files.set_time(path, *time).map_err(io("set the modification time of", path))?;
        }
        Ok(self.index)
    }
}

/// Computes an entry's digest from its metadata. A regular file gets a placeholder digest, which is replaced
/// when the file's content arrives.
fn known_digest(kind: &Sent, attributes: &Attributes) -> Digest {
    let device = |major: &u32, minor: &u32| rustix::fs::makedev(*major, *minor).to_le_bytes();
    let of = |kind, content: &[u8]| digest::of_object(kind, attributes, content);
    match kind {
        Sent::Directory => of(FileType::Directory, &[]),
        Sent::Symlink(target) => of(FileType::Symlink, target.as_os_str().as_bytes()),
        Sent::BlockDevice(major, minor) => of(FileType::BlockDevice, &device(major, minor)),
        Sent::CharacterDevice(major, minor) => of(FileType::CharacterDevice, &device(major, minor)),
        Sent::Fifo => of(FileType::Fifo, &device(&0, &0)),
        Sent::File(_) | Sent::HardLink(_) | Sent::Socket => digest::ZERO_DIGEST,
    }
}
