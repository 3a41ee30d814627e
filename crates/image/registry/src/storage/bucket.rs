//! S3 storage backend.
//!
//! ```text
//! PREFIX/blobs/sha256/<digest>     same as the directory backend
//! PREFIX/repositories/…            same as the directory backend
//! PREFIX/uploads/<random>          a large blob whose digest is not known yet
//! PREFIX/marks/<random>            marker used to detect stale listings
//! PREFIX/lease                     the write lease
//! ```
//!
//! Objects must have read-after-write consistency, but listings may be eventually consistent. Listings are
//! merged with this process's recent changes, and garbage collection waits until they reflect the writes of
//! earlier processes.

use parking_lot::{Mutex, MutexGuard};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use futures_util::{StreamExt, TryStreamExt};
use gantry_images::content::ContentError;
use gantry_model::digest::Digest;
use gantry_s3::{Address, Bucket, Condition, Object};
use tokio::runtime::Handle;

use super::blob_writer::BucketBlobWriter;
use super::lease::Lease;
use super::{
    BlobWriter, ChunkStream, FORMAT, FORMAT_RECORD, Result, Stat, Storage, lacks_format, random_name,
};
use crate::gc_lock::GcLock;
use crate::problem::Problem;

/// How long this process remembers the objects that it has written or deleted. The process uses this
/// information to correct bucket listings that are out of date.
const RECENT_CHANGE_TTL: Duration = Duration::from_secs(10 * 60);
/// How long to wait for the S3 server at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of times that garbage collection checks whether the bucket's listings are up to date. With
/// backoff, all attempts together take about three seconds.
const MAX_SETTLE_ATTEMPTS: u32 = 6;

/// Storage in an S3 bucket. Cloning is cheap.
#[derive(Clone, Debug)]
pub(crate) struct BucketStorage(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    pub bucket: Bucket,
    /// Key prefix; either empty or ending in a slash.
    prefix: String,
    /// Directory where parts are buffered before upload.
    pub spool: PathBuf,
    pub runtime: Handle,
    /// Keys of this process's in-progress uploads.
    pub uploading: GcLock<String>,
    lease: Lease,
    knows_format: AtomicBool,
    recent_changes: Mutex<RecentChanges>,
}

/// Recently changed keys with their write time, or `None` for a deletion.
#[derive(Debug)]
struct RecentChanges {
    changes: BTreeMap<String, (Option<SystemTime>, Instant)>,
    cleaned: Instant,
}

impl BucketStorage {
    /// Creates the backend without contacting the server. `data` is the registry's local directory.
    pub fn open(address: &Address, data: &Path, spool: &Path) -> Result<BucketStorage> {
        let bucket = Bucket::open(address).map_err(|error| Problem::Storage(Box::new(error)))?;
        let prefix: String = address.key().split_terminator('/').map(|part| format!("{part}/")).collect();
        Ok(BucketStorage(Arc::new(Shared {
            lease: Lease::new(bucket.clone(), format!("{prefix}lease"), data)?,
            bucket,
            prefix,
            spool: spool.to_owned(),
            runtime: Handle::try_current().map_err(|error| Problem::Storage(Box::new(error)))?,
            uploading: GcLock::new(),
            knows_format: AtomicBool::new(false),
            recent_changes: Mutex::new(RecentChanges { changes: BTreeMap::new(), cleaned: Instant::now() }),
        })))
    }

    /// Checks that the S3 server responds within the startup timeout, so that retries against an unreachable
    /// server do not delay daemon startup.
    pub fn answers(&self) -> Result<()> {
        let asked = async {
            tokio::time::timeout(STARTUP_TIMEOUT, self.0.bucket.head(&self.key(FORMAT_RECORD))).await
        };
        let silent = |_| {
            Problem::Waiting(format!(
                "the registry's bucket is unavailable: no response within {STARTUP_TIMEOUT:?}"
            ))
        };
        self.wait(asked).map(drop).map_err(silent)
    }

    /// Returns whether the bucket is uninitialized. Fails if it is unreadable or uses a newer format.
    pub fn is_new(&self) -> Result<bool> {
        lacks_format(self.record(FORMAT_RECORD)?.as_ref().map(|(text, _)| text.as_str()))
    }

    pub(super) fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        self.0.runtime.block_on(work)
    }

    pub(super) fn key(&self, path: &str) -> String {
        format!("{}{path}", self.0.prefix)
    }

    pub(super) fn blob_key(&self, digest: &Digest) -> String {
        self.key(&format!("blobs/sha256/{}", digest.hex()))
    }

    /// Checks that this registry holds the write lease.
    fn may_change(&self) -> Result<()> {
        if !self.0.knows_format.load(Ordering::Relaxed) {
            return self.hold();
        }
        self.wait(self.0.lease.check())
    }

    /// Checks that it is safe to write `key`. Fails if this registry does not hold the write lease. Also
    /// fails if an earlier request to delete `key` got no response, because that request could still delete
    /// the new object.
    pub(super) fn may_write(&self, key: &str) -> Result<()> {
        self.may_change()?;
        self.0.bucket.pending_delete(key).map_or(Ok(()), |rest| {
            Err(Problem::Waiting(format!(
                "cannot write {key} yet: an earlier delete request got no response and could delete the \
                 new object; retry in {}s",
                rest.as_secs()
            )))
        })
    }

    fn recent_changes(&self) -> MutexGuard<'_, RecentChanges> {
        let mut lately = self.0.recent_changes.lock();
        if lately.cleaned.elapsed() > RECENT_CHANGE_TTL {
            lately.changes.retain(|_, (_, changed)| changed.elapsed() < RECENT_CHANGE_TTL);
            lately.cleaned = Instant::now();
        }
        lately
    }

    pub(super) fn record_written(&self, key: String) {
        self.recent_changes().changes.insert(key, (Some(SystemTime::now()), Instant::now()));
    }

    /// Returns an object's modification time. If this process wrote the object recently, uses the locally
    /// recorded time, which is more precise than the server's.
    fn time(&self, object: &Object) -> SystemTime {
        self.recent_changes().changes.get(&object.key).and_then(|(time, _)| *time).unwrap_or(object.modified)
    }

    fn remove(&self, key: String) -> Result<()> {
        self.may_change()?;
        self.wait(self.0.bucket.delete(&key))?;
        self.recent_changes().changes.insert(key, (None, Instant::now()));
        Ok(())
    }

    /// Lists the keys in `dir` without merging recent changes.
    fn listed(&self, dir: &str) -> Result<Vec<String>> {
        let listing = self.wait(self.0.bucket.list(&self.key(dir)))?;
        Ok(listing.objects.into_iter().map(|object| object.key).collect())
    }

    /// Returns whether `key` matches the registry's naming scheme for blob uploads. Other applications may
    /// have uploads in the same bucket.
    fn is_of_upload(&self, key: &str) -> bool {
        let digits = |dir, count| {
            let name = key.strip_prefix(&self.key(dir));
            name.is_some_and(|name| name.len() == count && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
        };
        digits("uploads/", 32) || digits("blobs/sha256/", 64)
    }
}

impl Storage for BucketStorage {
    fn record(&self, path: &str) -> Result<Option<(String, SystemTime)>> {
        let found = self.wait(self.0.bucket.get(&self.key(path)))?;
        Ok(found
            .map(|found| (String::from_utf8_lossy(&found.content).into_owned(), self.time(&found.object))))
    }

    fn put_record(&self, path: &str, text: &str) -> Result<()> {
        let key = self.key(path);
        self.may_write(&key)?;
        // A failed write may still take effect, so clear the deletion record that would hide it from
        // listings.
        if let Entry::Occupied(known) = self.recent_changes().changes.entry(key.clone())
            && known.get().0.is_none()
        {
            known.remove();
        }
        self.wait(self.0.bucket.put(&key, text.to_owned().into(), Condition::Always))?;
        self.record_written(key);
        Ok(())
    }

    fn remove_record(&self, path: &str) -> Result<()> {
        self.remove(self.key(path))
    }

    fn list(&self, dir: &str) -> Result<Vec<String>> {
        let prefix = self.key(&format!("{dir}/"));
        let listing = self.wait(self.0.bucket.list(&prefix))?;
        let mut keys: BTreeSet<String> = listing.objects.into_iter().map(|object| object.key).collect();
        keys.extend(listing.dirs);
        let lately = self.recent_changes();
        let below = lately.changes.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        for (key, (written, _)) in below {
            match written {
                Some(_) => drop(keys.insert(key.clone())),
                None => drop(keys.remove(key)),
            }
        }
        let names = keys.iter().filter_map(|key| key.strip_prefix(&prefix)?.split('/').next());
        let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn stat(&self, digest: &Digest) -> Result<Option<Stat>> {
        let found = self.wait(self.0.bucket.head(&self.blob_key(digest)))?;
        Ok(found.map(|object| Stat { size: object.size, time: self.time(&object) }))
    }

    /// Returns `false` if the blob is missing or pending deletion.
    ///
    /// This backend does not update the blob's timestamp, because S3 would have to copy the whole object to
    /// do so. If a push reuses an old blob, only the in-memory lease protects the blob from garbage
    /// collection.
    fn touch(&self, digest: &Digest) -> Result<bool> {
        Ok(self.0.bucket.pending_delete(&self.blob_key(digest)).is_none() && self.stat(digest)?.is_some())
    }

    fn blobs(&self) -> Result<Vec<(Digest, Stat)>> {
        let prefix = self.key("blobs/sha256/");
        let listing = self.wait(self.0.bucket.list(&prefix))?;
        let blob = |object: &Object| {
            let digest = Digest::parse_hex(object.key.strip_prefix(&prefix)?)?;
            Some((digest, Stat { size: object.size, time: self.time(object) }))
        };
        Ok(listing.objects.iter().filter_map(blob).collect())
    }

    fn remove_blob(&self, digest: &Digest) -> Result<()> {
        self.remove(self.blob_key(digest))
    }

    fn blob_writer(&self) -> Result<Box<dyn BlobWriter>> {
        self.may_change()?;
        Ok(Box::new(BucketBlobWriter::new(self.clone(), self.key(&format!("uploads/{}", random_name()?)))))
    }

    fn document(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        let found = self.wait(self.0.bucket.get(&self.blob_key(digest)))?;
        let content = found.ok_or(ContentError::Missing(*digest))?.content;
        match (content.len() as u64, Digest::from_content(&content)) {
            (size, _) if size > limit => Err(ContentError::TooLarge { digest: *digest, size, limit }.into()),
            (_, actual) if actual != *digest => {
                Err(ContentError::WrongDigest { expected: *digest, actual }.into())
            }
            _ => Ok(content),
        }
    }

    fn read(&self, digest: &Digest, range: Range<u64>) -> ChunkStream {
        self.0.bucket.read(&self.blob_key(digest), range).map_err(io::Error::other).boxed()
    }

    fn address(&self, digest: &Digest) -> Option<String> {
        self.0.bucket.signed_address(&self.blob_key(digest)).ok()
    }

    fn hold(&self) -> Result<()> {
        let is_new = !self.0.knows_format.load(Ordering::Relaxed) && self.is_new()?;
        self.wait(self.0.lease.renew())?;
        if is_new {
            let format = FORMAT.to_string().into();
            self.wait(self.0.bucket.put(&self.key(FORMAT_RECORD), format, Condition::Always))?;
        }
        self.0.knows_format.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Releases the bucket's write lease. The timeout is short because the process is exiting. If the release
    /// fails, the lease expires on its own.
    fn release(&self) -> Result<()> {
        let released =
            self.wait(async { tokio::time::timeout(Duration::from_secs(2), self.0.lease.release()).await });
        released.unwrap_or_else(|_| {
            Err(Problem::Waiting(
                "timed out while releasing the registry's lease on the bucket; the lease will expire automatically".to_owned(),
            ))
        })
    }

    /// Waits until bucket listings include all earlier writes. To detect this, writes a marker object and
    /// polls until a listing includes the marker. After a timeout, the next call polls for the same marker,
    /// so retries eventually succeed even if listings always lag.
    fn settle(&self) -> Result<()> {
        let path = format!("marks/{}", self.0.lease.process());
        if self.record(&path)?.is_none() {
            self.put_record(&path, "")?;
        }
        let mark = self.key(&path);
        for look in 0..MAX_SETTLE_ATTEMPTS {
            std::thread::sleep(Duration::from_millis(100 * ((1 << look) / 2)));
            let marks = self.listed("marks/")?;
            if marks.contains(&mark) {
                return marks.into_iter().filter(|key| *key != mark).try_for_each(|key| self.remove(key));
            }
        }
        Err(Problem::Waiting(format!(
            "garbage collection is postponed because bucket listings are stale. The registry wrote the \
             marker object {mark}, but the bucket does not list the marker yet"
        )))
    }

    fn clear_uploads(&self) -> Result<u64> {
        let mut cleared = 0;
        // This process is the only writer, so any upload that it is not using is abandoned.
        let take =
            |key: &String| self.is_of_upload(key).then(|| self.0.uploading.take(key.clone())).flatten();
        for upload in self.wait(self.0.bucket.unfinished(&self.0.prefix))? {
            if let Some(_pass) = take(&upload.key) {
                self.may_change()?;
                self.wait(self.0.bucket.abort(&upload))?;
                cleared += 1;
            }
        }
        for key in self.listed("uploads/")? {
            if let Some(_pass) = take(&key) {
                self.remove(key)?;
                cleared += 1;
            }
        }
        Ok(cleared)
    }
}
