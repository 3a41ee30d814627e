//! The storage in a bucket of S3.
//!
//! ```text
//! PREFIX/blobs/sha256/<digest>     as in a folder
//! PREFIX/repositories/…            as in a folder
//! PREFIX/uploads/<random>          a large blob whose digest is not known yet
//! PREFIX/marks/<random>            shows how far the lists are
//! PREFIX/lease                     which registry writes
//! ```
//!
//! An object must be readable as soon as it is written. Lists may be late: they are completed by what this process has
//! written lately, and a collection waits until they have caught up with earlier processes.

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

/// How long a change is remembered for late lists.
const RECENT_CHANGE_TTL: Duration = Duration::from_secs(10 * 60);
/// How long the start waits for the server.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a collection looks whether the lists have caught up, with growing pauses: for three seconds.
const MAX_SETTLE_ATTEMPTS: u32 = 6;

/// A storage in a bucket. Cloning is cheap.
#[derive(Clone, Debug)]
pub(crate) struct BucketStorage(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    pub bucket: Bucket,
    /// Empty, or with a slash at its end.
    prefix: String,
    /// Where parts wait.
    pub spool: PathBuf,
    pub runtime: Handle,
    /// The keys that uploads of this process write to.
    pub uploading: GcLock<String>,
    lease: Lease,
    knows_format: AtomicBool,
    recent_changes: Mutex<RecentChanges>,
}

/// When each key was written; `None` if it was removed.
#[derive(Debug)]
struct RecentChanges {
    changes: BTreeMap<String, (Option<SystemTime>, Instant)>,
    cleaned: Instant,
}

impl BucketStorage {
    /// Reads the settings, and sends nothing. `data` is the registry's own folder.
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

    /// Succeeds if the server gives any answer soon. A daemon must not wait for all attempts before it starts.
    pub fn answers(&self) -> Result<()> {
        let asked = async {
            tokio::time::timeout(STARTUP_TIMEOUT, self.0.bucket.head(&self.key(FORMAT_RECORD))).await
        };
        let silent = |_| {
            Problem::Waiting(format!(
                "the registry waits for its bucket: no answer within {STARTUP_TIMEOUT:?}"
            ))
        };
        self.wait(asked).map(drop).map_err(silent)
    }

    /// Refuses a bucket that can't be read, or that a newer program has written. Says whether it is a new one.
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

    /// Succeeds if this registry may change the bucket now.
    fn may_change(&self) -> Result<()> {
        if !self.0.knows_format.load(Ordering::Relaxed) {
            return self.hold();
        }
        self.wait(self.0.lease.check())
    }

    /// Succeeds if what is written to this key now will stay.
    pub(super) fn may_write(&self, key: &str) -> Result<()> {
        self.may_change()?;
        self.0.bucket.pending_delete(key).map_or(Ok(()), |rest| {
            Err(Problem::Waiting(format!(
                "the bucket has not answered the removal of {key}; the registry waits {} s more, until that request has expired",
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

    /// This process knows the times of its own writes more exactly than the server tells them.
    fn time(&self, object: &Object) -> SystemTime {
        self.recent_changes().changes.get(&object.key).and_then(|(time, _)| *time).unwrap_or(object.modified)
    }

    fn remove(&self, key: String) -> Result<()> {
        self.may_change()?;
        self.wait(self.0.bucket.delete(&key))?;
        self.recent_changes().changes.insert(key, (None, Instant::now()));
        Ok(())
    }

    /// The keys in a folder, as the server lists them.
    fn listed(&self, dir: &str) -> Result<Vec<String>> {
        let listing = self.wait(self.0.bucket.list(&self.key(dir)))?;
        Ok(listing.objects.into_iter().map(|object| object.key).collect())
    }

    /// Whether a key has the form of those that uploads write to. The bucket may hold the objects of others, too.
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
        // A write that fails may have happened. Then it must not stay hidden as removed.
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

    /// The time of an object changes only with a copy of it. So only the claims in memory protect an old blob.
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

    /// The process is about to end, and its runtime with it. A lease that stays runs out by itself.
    fn release(&self) -> Result<()> {
        let released =
            self.wait(async { tokio::time::timeout(Duration::from_secs(2), self.0.lease.release()).await });
        released.unwrap_or_else(|_| {
            Err(Problem::Waiting("the bucket does not answer: its lease runs out by itself".to_owned()))
        })
    }

    /// Lists that show a mark of this process show what earlier processes have written. A mark that is not shown in time
    /// stays, so the next collection succeeds even if the lists are always late.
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
            "the lists of the bucket are late: nothing is collected until they show the object {mark}"
        )))
    }

    fn clear_uploads(&self) -> Result<u64> {
        let mut cleared = 0;
        // Only this process writes, so what it does not use is abandoned.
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
