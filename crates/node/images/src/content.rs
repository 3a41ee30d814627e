//! Content-addressed blob storage. A blob appears in the store only after it has been fully written, verified
//! and synced to disk.
//!
//! A blob is hashed while it is written to a temporary file. The file is then synced and renamed to the
//! blob's digest. A crash before the rename leaves only the temporary file, which is removed when the store
//! is next opened.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use gantry_model::digest::Digest;

use crate::hasher::Hasher;

/// An error reading or writing a blob.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    /// No blob with this digest exists.
    #[error("blob {0} not found")]
    Missing(Digest),
    /// The content does not have the expected digest.
    #[error("content does not match its digest: expected {expected}, got {actual}")]
    WrongDigest {
        /// The declared digest.
        expected: Digest,
        /// The digest computed from the content.
        actual: Digest,
    },
    /// The content does not have the expected length.
    #[error("content does not have the declared length: expected {expected} bytes, got {actual}")]
    WrongLength {
        /// The declared length in bytes.
        expected: u64,
        /// The number of bytes received.
        actual: u64,
    },
    /// The blob is too large to read into memory.
    #[error(
        "cannot read blob {digest} into memory: the blob is {size} bytes, and the limit is {limit} bytes"
    )]
    TooLarge {
        /// Digest of the blob.
        digest: Digest,
        /// Size of the blob in bytes.
        size: u64,
        /// Maximum size in bytes.
        limit: u64,
    },
    /// A file system operation failed.
    #[error("{operation} {}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Result of a content operation.
pub type Result<T> = std::result::Result<T, ContentError>;

pub(crate) fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ContentError {
    let path = path.to_path_buf();
    move |source| ContentError::Io { operation, path, source }
}

/// A directory of blobs, with staging directories on the same file system.
#[derive(Clone, Debug)]
pub struct ContentStore {
    dirs: Arc<Dirs>,
}

#[derive(Debug)]
struct Dirs {
    blobs: PathBuf,
    tmp: PathBuf,
    partial: PathBuf,
}

impl ContentStore {
    /// Opens or creates the store in `dir`. Only one process may have it open.
    ///
    /// Leftover files in `tmp` are removed. Files in `partial` are kept for the caller to resume or expire.
    ///
    /// # Errors
    ///
    /// Fails if `blobs/sha256`, `tmp` or `partial` cannot be created, or `tmp` cannot be cleared.
    pub fn open(dir: &Path) -> Result<ContentStore> {
        let dirs =
            Dirs { blobs: dir.join("blobs/sha256"), tmp: dir.join("tmp"), partial: dir.join("partial") };
        for path in [&dirs.blobs, &dirs.tmp, &dirs.partial] {
            fs::create_dir_all(path).map_err(io_error("create directory", path))?;
        }
        for entry in fs::read_dir(&dirs.tmp).map_err(io_error("list", &dirs.tmp))? {
            let path = entry.map_err(io_error("list", &dirs.tmp))?.path();
            if path.is_file() {
                fs::remove_file(&path).map_err(io_error("remove", &path))?;
            }
        }
        Ok(ContentStore { dirs: Arc::new(dirs) })
    }

    /// Returns the path of a blob, which need not exist.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dirs.blobs.join(digest.hex())
    }

    /// Returns the directory for temporary files.
    pub fn tmp(&self) -> &Path {
        &self.dirs.tmp
    }

    /// Returns whether the blob exists.
    pub fn has(&self, digest: &Digest) -> bool {
        self.size(digest).is_ok()
    }

    /// Returns a blob's size in bytes.
    ///
    /// # Errors
    ///
    /// Returns [`ContentError::Missing`] if the blob does not exist, or [`ContentError::Io`] if `stat` fails.
    pub fn size(&self, digest: &Digest) -> Result<u64> {
        self.stat(digest).map(|(size, _)| size)
    }

    /// Returns a blob's size in bytes and the time it was stored or last touched.
    ///
    /// # Errors
    ///
    /// Returns [`ContentError::Missing`] if the blob does not exist, or [`ContentError::Io`] if `stat` fails.
    pub fn stat(&self, digest: &Digest) -> Result<(u64, SystemTime)> {
        let path = self.path(digest);
        let missing_or = |source: io::Error| match source.kind() {
            io::ErrorKind::NotFound => ContentError::Missing(*digest),
            _ => ContentError::Io { operation: "stat", path: path.clone(), source },
        };
        let meta = fs::metadata(&path).map_err(missing_or)?;
        Ok((meta.len(), meta.modified().unwrap_or(SystemTime::UNIX_EPOCH)))
    }

    /// Opens a blob for reading. Its content was verified when it was stored.
    ///
    /// # Errors
    ///
    /// Returns [`ContentError::Missing`] if the blob does not exist, or [`ContentError::Io`] if it is
    /// unreadable.
    pub fn open_blob(&self, digest: &Digest) -> Result<File> {
        let path = self.path(digest);
        File::open(&path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => ContentError::Missing(*digest),
            _ => ContentError::Io { operation: "open", path, source },
        })
    }

    /// Reads a small blob, such as a manifest or config, into memory. The digest is verified on every read,
    /// because manifests and configs hold the digests that are used to verify all other content.
    ///
    /// # Errors
    ///
    /// Fails if the blob is missing, unreadable, larger than `limit` bytes or corrupt.
    pub fn read(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        let size = self.size(digest)?;
        if size > limit {
            return Err(ContentError::TooLarge { digest: *digest, size, limit });
        }
        let path = self.path(digest);
        let mut content = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
        self.open_blob(digest)?.take(limit).read_to_end(&mut content).map_err(io_error("read", &path))?;
        let actual = Digest::from_content(&content);
        if actual != *digest {
            return Err(ContentError::WrongDigest { expected: *digest, actual });
        }
        Ok(content)
    }

    /// Durably stores an in-memory blob and returns its digest. If the blob already exists, only its
    /// modification time is updated.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written, synced, renamed or touched.
    pub fn put(&self, content: &[u8]) -> Result<Digest> {
        let digest = Digest::from_content(content);
        if self.size(&digest).is_ok_and(|size| size == content.len() as u64) {
            self.touch(&digest)?;
            return Ok(digest);
        }
        let mut ingest = self.ingest()?;
        ingest.append(content)?;
        ingest.commit(Some(&digest), Some(content.len() as u64)).map(|stored| stored.digest)
    }

    /// Stores an in-memory blob without syncing it, so a host crash may lose it.
    ///
    /// # Errors
    ///
    /// Fails if the temporary file cannot be written or renamed.
    pub fn put_unsynced(&self, content: &[u8]) -> Result<Digest> {
        let digest = Digest::from_content(content);
        let (path, target) = (self.dirs.tmp.join(random_name()), self.path(&digest));
        fs::write(&path, content).map_err(io_error("write", &path))?;
        fs::rename(&path, &target).map_err(io_error("rename to", &target))?;
        Ok(digest)
    }

    /// Starts a new blob in a temporary file, which is removed when the ingest is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the temporary file cannot be created.
    pub fn ingest(&self) -> Result<Ingest> {
        let path = self.dirs.tmp.join(random_name());
        let open = OpenOptions::new().read(true).write(true).create_new(true).open(&path);
        let file = open.map_err(io_error("create", &path))?;
        Ok(Ingest::new(self.clone(), file, path, PartialPolicy::Remove))
    }

    /// Starts or resumes writing the partial blob `name`, which must be a plain file name. The file remains
    /// on disk when the returned [`Ingest`] is dropped.
    ///
    /// If the file already contains data, that data is hashed and passed to the callback `seen`.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened or read, or `seen` returns an error.
    pub fn resume(&self, name: &str, mut seen: impl FnMut(&[u8]) -> io::Result<()>) -> Result<Ingest> {
        let path = self.partial_path(name);
        let open = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let mut file = open.map_err(io_error("open", &path))?;
        let mut ingest = Ingest::new(
            self.clone(),
            file.try_clone().map_err(io_error("open", &path))?,
            path.clone(),
            PartialPolicy::Keep,
        );
        let mut buffer = vec![0u8; 256 * 1024];
        loop {
            let count = file.read(&mut buffer).map_err(io_error("read", &path))?;
            if count == 0 {
                return Ok(ingest);
            }
            ingest.hasher.update(&buffer[..count]);
            ingest.length += count as u64;
            seen(&buffer[..count]).map_err(io_error("resume", &path))?;
        }
    }

    /// Returns the path of the partial blob `name`.
    pub fn partial_path(&self, name: &str) -> PathBuf {
        self.dirs.partial.join(name)
    }

    /// Removes a named partial blob, if there is one.
    ///
    /// # Errors
    ///
    /// Fails if the file exists but cannot be deleted.
    pub fn discard_partial(&self, name: &str) -> Result<()> {
        remove_if_there(&self.partial_path(name))
    }

    /// Returns the total size of the partial blobs in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the `partial` directory cannot be listed.
    pub fn partials_size(&self) -> Result<u64> {
        let mut size = 0;
        for entry in fs::read_dir(&self.dirs.partial).map_err(io_error("list", &self.dirs.partial))? {
            let entry = entry.map_err(io_error("list", &self.dirs.partial))?;
            size += entry.metadata().map_or(0, |meta| meta.len());
        }
        Ok(size)
    }

    /// Removes the partial blobs last written before `time` and returns their names.
    ///
    /// # Errors
    ///
    /// Fails if the `partial` directory cannot be listed or a file cannot be deleted.
    pub fn expire_partials(&self, time: SystemTime) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dirs.partial).map_err(io_error("list", &self.dirs.partial))? {
            let entry = entry.map_err(io_error("list", &self.dirs.partial))?;
            let old = entry.metadata().and_then(|meta| meta.modified()).is_ok_and(|modified| modified < time);
            if old {
                remove_if_there(&entry.path())?;
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    /// Sets a blob's modification time to now, so that garbage collection treats it as new.
    ///
    /// # Errors
    ///
    /// Fails if the blob does not exist or its timestamp cannot be set.
    pub fn touch(&self, digest: &Digest) -> Result<()> {
        let path = self.path(digest);
        let file = self.open_blob(digest)?;
        file.set_modified(SystemTime::now()).map_err(io_error("touch", &path))
    }

    /// Removes a blob if it exists.
    ///
    /// # Errors
    ///
    /// Fails if the file exists but cannot be deleted.
    pub fn remove(&self, digest: &Digest) -> Result<()> {
        remove_if_there(&self.path(digest))
    }

    /// Lists all blobs in sorted order, ignoring files that are not named after a digest.
    ///
    /// # Errors
    ///
    /// Fails if the blob directory cannot be read.
    pub fn list(&self) -> Result<Vec<Digest>> {
        let blobs = &self.dirs.blobs;
        let mut digests = Vec::new();
        for entry in fs::read_dir(blobs).map_err(io_error("list", blobs))? {
            let name = entry.map_err(io_error("list", blobs))?.file_name();
            digests.extend(name.to_str().and_then(Digest::parse_hex));
        }
        digests.sort();
        Ok(digests)
    }
}

fn remove_if_there(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error("remove", path)(error)),
        _ => Ok(()),
    }
}

/// Generates a unique name for a temporary file.
pub(crate) fn random_name() -> String {
    let mut bytes = [0u8; 16];
    if getrandom::fill(&mut bytes).is_err() {
        // Fall back to a counter: the name only has to be unique within this process.
        static COUNTER: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
        let count = COUNTER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        bytes[..8].copy_from_slice(&count.to_le_bytes());
    }
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartialPolicy {
    Remove,
    Keep,
}

/// A committed blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredBlob {
    /// Digest of the content.
    pub digest: Digest,
    /// Size in bytes.
    pub size: u64,
}

/// The bytes of a blob after which the kernel is asked to begin writing them to disk.
const WRITEBACK_INTERVAL: u64 = 8 << 20;

/// A writer for a new blob, which becomes visible on [`Ingest::commit`].
#[derive(Debug)]
pub struct Ingest {
    store: ContentStore,
    file: File,
    path: PathBuf,
    hasher: Hasher,
    length: u64,
    leftover: PartialPolicy,
}

impl Ingest {
    fn new(store: ContentStore, file: File, path: PathBuf, leftover: PartialPolicy) -> Ingest {
        Ingest { store, file, path, hasher: Hasher::default(), length: 0, leftover }
    }

    /// Appends `bytes` to the blob.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written, for example because the disk is full.
    pub fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(io_error("write", &self.path))?;
        self.hasher.update(bytes);
        let before = self.length;
        self.length += bytes.len() as u64;
        if before / WRITEBACK_INTERVAL != self.length / WRITEBACK_INTERVAL {
            // This only shortens the sync in `commit`, which also reports any error.
            drop(gantry_linux::file::start_writeback(self.file.as_fd()));
        }
        Ok(())
    }

    /// Returns the number of bytes written so far.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Opens the file for reading while it is written. The handle stays valid after the commit.
    pub(crate) fn reader(&self) -> Result<File> {
        File::open(&self.path).map_err(io_error("open", &self.path))
    }

    /// Returns the digest of the data written so far.
    pub fn digest(&self) -> Digest {
        self.hasher.clone().finish()
    }

    /// Discards the data written so far.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be truncated or rewound.
    pub fn restart(&mut self) -> Result<()> {
        self.file.set_len(0).map_err(io_error("truncate", &self.path))?;
        self.file.seek(SeekFrom::Start(0)).map_err(io_error("seek", &self.path))?;
        self.hasher = Hasher::default();
        self.length = 0;
        Ok(())
    }

    /// Verifies `digest` and `length`, if given, and durably adds the blob to the store.
    ///
    /// # Errors
    ///
    /// Returns [`ContentError::WrongDigest`] or [`ContentError::WrongLength`] on a mismatch and deletes the
    /// data, even for a resumable blob. Also fails if the file cannot be synced or renamed.
    pub fn commit(mut self, digest: Option<&Digest>, length: Option<u64>) -> Result<StoredBlob> {
        let actual = self.digest();
        let stored = StoredBlob { digest: actual, size: self.length };
        if let Some(expected) = length.filter(|expected| *expected != self.length) {
            self.leftover = PartialPolicy::Remove;
            return Err(ContentError::WrongLength { expected, actual: self.length });
        }
        if let Some(expected) = digest.filter(|expected| **expected != actual) {
            self.leftover = PartialPolicy::Remove;
            return Err(ContentError::WrongDigest { expected: *expected, actual });
        }
        gantry_task::block_in_place(|| self.file.sync_data()).map_err(io_error("sync", &self.path))?;
        let target = self.store.path(&actual);
        fs::rename(&self.path, &target).map_err(io_error("rename to", &target))?;
        // The temporary file has been renamed, so there is nothing left to clean up.
        self.leftover = PartialPolicy::Keep;
        sync_dir(&self.store.dirs.blobs)?;
        Ok(stored)
    }
}

impl Write for Ingest {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Ingest {
    fn drop(&mut self) {
        if self.leftover == PartialPolicy::Remove
            && let Err(error) = remove_if_there(&self.path)
        {
            tracing::warn!(%error, "failed to remove a temporary blob; the blob will be removed at the next startup");
        }
    }
}

/// Syncs a directory to make renames in it durable.
pub(crate) fn sync_dir(path: &Path) -> Result<()> {
    gantry_task::block_in_place(|| File::open(path).and_then(|dir| dir.sync_all()))
        .map_err(io_error("sync directory", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("gty-{}-content-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        path
    }

    #[test]
    fn only_verified_content_gets_a_name() {
        let dir = scratch("verify");
        let store = ContentStore::open(&dir).expect("open");
        let digest = store.put(b"hello").expect("put");
        assert_eq!(store.read(&digest, 10).expect("read"), b"hello");
        let mut ingest = store.ingest().expect("ingest");
        ingest.append(b"other").expect("append");
        assert!(matches!(ingest.commit(Some(&digest), None), Err(ContentError::WrongDigest { .. })));
        let mut ingest = store.ingest().expect("ingest");
        ingest.append(b"hell").expect("append");
        assert!(matches!(ingest.commit(None, Some(5)), Err(ContentError::WrongLength { .. })));
        assert_eq!(store.list().expect("list"), [digest]);
        assert_eq!(fs::read_dir(dir.join("tmp")).expect("tmp").count(), 0);
        fs::remove_dir_all(dir).expect("clean up");
    }

    #[test]
    fn leftovers_of_a_dead_process_go_and_partials_are_resumed() {
        let dir = scratch("resume");
        let store = ContentStore::open(&dir).expect("open");
        fs::write(dir.join("tmp/left"), "x").expect("write");
        store.resume("part", |_| Ok(())).expect("resume").append(b"hel").expect("append");
        let store = ContentStore::open(&dir).expect("open again");
        assert!(!dir.join("tmp/left").exists());
        let mut seen = Vec::new();
        let mut ingest = store
            .resume("part", |bytes| {
                seen.extend_from_slice(bytes);
                Ok(())
            })
            .expect("resume");
        assert_eq!((ingest.length(), &seen[..]), (3, &b"hel"[..]));
        ingest.append(b"lo").expect("append");
        assert_eq!(ingest.commit(None, Some(5)).expect("commit").digest, Digest::from_content(b"hello"));
        assert!(!dir.join("partial/part").exists());
        fs::remove_dir_all(dir).expect("clean up");
    }

    #[test]
    fn a_blob_damaged_on_disk_is_noticed_when_it_is_read() {
        let dir = scratch("damage");
        let store = ContentStore::open(&dir).expect("open");
        let digest = store.put(b"document").expect("put");
        fs::write(store.path(&digest), "dOcument").expect("damage");
        assert!(matches!(store.read(&digest, 100), Err(ContentError::WrongDigest { .. })));
        assert!(matches!(store.read(&digest, 3), Err(ContentError::TooLarge { .. })));
        fs::remove_dir_all(dir).expect("clean up");
    }
}
