//! Reports the disk usage of the build cache and prunes the cache. The build cache consists of step results,
//! cache mounts and build contexts.
//!
//! This module implements `docker system df` and `docker builder prune` for the build cache. If a pruned
//! step's layers belong to an image, only the step's cache record is removed.

use crate::Builder;
use crate::error::{Result, blocking, io};
use gantry_images::catalog::StepRecord;
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::path::Path;
use std::time::SystemTime;

/// An entry in the build cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheRecord {
    /// Unique ID of the entry.
    pub id: String,
    /// Type of the entry.
    pub kind: CacheRecordKind,
    /// Human-readable description.
    pub description: String,
    /// Size in bytes, excluding parents.
    pub size: u64,
    /// Creation time.
    pub created: Timestamp,
    /// Time of last use by a build.
    pub used: Timestamp,
    /// Number of builds that used the entry. Always 0 for contexts and cache mounts.
    pub uses: u64,
    /// Whether a running build is using the entry.
    pub is_busy: bool,
    /// Whether an image also uses this entry's files. If so, pruning the entry frees no disk space.
    pub is_shared: bool,
    /// IDs of the entries that this one builds on.
    pub parents: Vec<String>,
}

/// The type of a build cache entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CacheRecordKind {
    /// The result of a step.
    Step,
    /// The directory of a `RUN --mount=type=cache`.
    CacheMount,
    /// A cached build context.
    Context,
}

/// Selects the build cache entries to prune.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneRequest {
    /// Entry types to prune. Empty matches all types.
    pub kinds: Vec<CacheRecordKind>,
    /// Entry IDs to prune. Empty matches all IDs.
    pub ids: Vec<String>,
    /// If set, only entries last used before this time are pruned.
    pub unused_since: Option<Timestamp>,
    /// Whether to also prune entries that are shared with images.
    pub with_shared: bool,
    /// Storage limits. The most recently used matching entries are kept as long as they fit within these
    /// limits.
    pub limits: StorageLimits,
}

/// The storage limits of `buildx prune`. A limit of 0 means that it is not set. If no limit is set, all
/// matching entries are pruned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StorageLimits {
    /// Bytes that may be kept regardless of the other limits.
    pub reserved: u64,
    /// Maximum number of bytes to keep.
    pub max_used: u64,
    /// Target amount of free disk space in bytes.
    pub min_free: u64,
}

impl StorageLimits {
    /// Returns how many bytes of cache entries to keep. `used` is the current size of the entries, and `free`
    /// is the free disk space. Returns `None` if no entries should be kept.
    fn bytes_to_keep(self, used: u64, free: u64) -> Option<u64> {
        let by_disk = used.saturating_sub(self.min_free.saturating_sub(free));
        let limits = [(self.max_used > 0).then_some(self.max_used), (self.min_free > 0).then_some(by_disk)];
        let most = limits.into_iter().flatten().min().unwrap_or(0).max(self.reserved);
        (most > 0).then_some(most)
    }
}

impl PruneRequest {
    /// Selects the entries to remove, least recently used first. `free` is the free disk space in bytes.
    fn choose(&self, kept: &[CacheRecord], free: u64) -> Vec<CacheRecord> {
        let mut chosen: Vec<CacheRecord> = kept.iter().filter(|one| self.means(one)).cloned().collect();
        chosen.sort_by_key(|one| std::cmp::Reverse(one.used));
        let room =
            self.limits.bytes_to_keep(chosen.iter().fold(0, |sum, one| one.size.saturating_add(sum)), free);
        let mut size = 0_u64;
        let newest = chosen.iter().take_while(|one| {
            size = size.saturating_add(one.size);
            room.is_some_and(|room| size <= room)
        });
        let count = newest.count();
        chosen.drain(..count);
        chosen.reverse();
        chosen
    }

    fn means(&self, one: &CacheRecord) -> bool {
        !one.is_busy
            && (self.kinds.is_empty() || self.kinds.contains(&one.kind))
            && (self.ids.is_empty() || self.ids.contains(&one.id))
            && self.unused_since.is_none_or(|time| one.used < time)
            && (self.with_shared || !one.is_shared)
    }
}

/// Updates a directory's mtime, which pruning treats as its time of last use.
pub(crate) fn record_use(dir: &Path) -> Result<()> {
    let noted = File::open(dir).and_then(|dir| dir.set_modified(SystemTime::now()));
    noted.map_err(io("update the last-used time of", dir))
}

/// Returns the mtime of `path`, or the Unix epoch if it is unavailable.
pub(crate) fn last_change(path: &Path) -> Timestamp {
    let modified = path.metadata().and_then(|meta| meta.modified()).ok();
    modified.and_then(|time| Timestamp::try_from(time).ok()).unwrap_or(Timestamp::UNIX_EPOCH)
}

impl Builder {
    /// Lists all build cache entries.
    ///
    /// # Errors
    ///
    /// Fails if the cache mounts cannot be listed or measured.
    pub async fn cache_records(&self) -> Result<Vec<CacheRecord>> {
        let this = self.clone();
        blocking("listing the build cache", move || this.list_cache_records()).await
    }

    /// Removes the selected build cache entries and returns them.
    ///
    /// # Errors
    ///
    /// Fails if free disk space cannot be determined, or if entries cannot be listed or removed.
    pub async fn prune(&self, removal: PruneRequest) -> Result<Vec<CacheRecord>> {
        let this = self.clone();
        blocking("pruning the build cache", move || {
            let dir = &this.inner.config.dir;
            let disk = rustix::fs::statvfs(dir).map_err(|errno| io("measure", dir)(errno.into()))?;
            let chosen =
                removal.choose(&this.list_cache_records()?, disk.f_bavail.saturating_mul(disk.f_frsize));
            let ids = |kind: CacheRecordKind| -> Vec<String> {
                chosen.iter().filter(|one| one.kind == kind).map(|one| one.id.clone()).collect()
            };
            this.inner.contexts.remove(&ids(CacheRecordKind::Context));
            this.inner.caches.remove(&ids(CacheRecordKind::CacheMount))?;
            let steps: Vec<Digest> =
                ids(CacheRecordKind::Step).iter().filter_map(|id| Digest::parse_hex(id)).collect();
            if !steps.is_empty() {
                this.inner.images.forget_steps(&steps)?;
            }
            Ok(chosen)
        })
        .await
    }

    fn list_cache_records(&self) -> Result<Vec<CacheRecord>> {
        let mut kept = self.steps();
        kept.extend(self.inner.caches.list()?);
        kept.extend(self.inner.contexts.list());
        Ok(kept)
    }

    fn steps(&self) -> Vec<CacheRecord> {
        let images = &self.inner.images;
        let steps = images.steps();
        let of_images: HashSet<Digest> = images.chains().into_iter().collect();
        let tops: HashMap<Digest, Digest> =
            steps.iter().filter_map(|(key, step)| Some((step.chain().pop()?, *key))).collect();
        let show = |(key, step): &(Digest, StepRecord)| {
            let mut chain = step.chain();
            let top = chain.pop();
            CacheRecord {
                id: key.hex(),
                kind: CacheRecordKind::Step,
                description: step.description.clone(),
                size: step.size,
                created: step.created,
                used: step.used,
                uses: step.uses,
                is_busy: false,
                is_shared: top.is_some_and(|top| of_images.contains(&top)),
                parents: chain
                    .pop()
                    .and_then(|below| tops.get(&below))
                    .map(Digest::hex)
                    .into_iter()
                    .collect(),
            }
        };
        steps.iter().map(show).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(id: &str, size: u64, used: i64) -> CacheRecord {
        let used = Timestamp::from_second(used).unwrap();
        CacheRecord {
            id: id.to_owned(),
            kind: CacheRecordKind::Step,
            description: String::new(),
            size,
            created: used,
            used,
            uses: 1,
            is_busy: false,
            is_shared: id.starts_with("image"),
            parents: Vec::new(),
        }
    }

    #[test]
    fn the_longest_unused_goes_first_and_the_newest_stay() {
        let all = [kept("b", 10, 2), kept("a", 10, 1), kept("image", 10, 0), kept("c", 10, 3)];
        let ids = |removal: PruneRequest| -> String {
            removal.choose(&all, 100).iter().map(|one| one.id.as_str()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(ids(PruneRequest::default()), "a b c");
        assert_eq!(ids(PruneRequest { with_shared: true, ..PruneRequest::default() }), "image a b c");
        let within = |reserved, max_used, min_free| {
            ids(PruneRequest {
                limits: StorageLimits { reserved, max_used, min_free },
                ..PruneRequest::default()
            })
        };
        assert_eq!([within(25, 0, 0), within(0, 25, 0), within(25, 5, 0)], ["a"; 3]);
        assert_eq!([within(0, 0, 100), within(0, 0, 101), within(0, 0, 500)], ["", "a", "a b c"]);
        assert_eq!([within(0, 15, 101), within(10, 0, 500)], ["a b"; 2]);
        let since = Some(Timestamp::from_second(2).unwrap());
        assert_eq!(ids(PruneRequest { unused_since: since, ..PruneRequest::default() }), "a");
        assert_eq!(
            ids(PruneRequest { kinds: vec![CacheRecordKind::Context], ..PruneRequest::default() }),
            ""
        );
    }
}
