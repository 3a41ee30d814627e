//! Online mark-and-sweep garbage collection. Pushes and pulls continue while it runs.
//!
//! 1. Remove the manifests that the retention policy does not keep.
//! 2. Mark everything that the remaining manifests reference.
//! 3. Sweep unmarked blobs one at a time under the GC lock, skipping blobs that are leased or were referenced
//!    after marking began.
//! 4. Remove unused blob links and empty repositories.
//!
//! A storage error aborts the run, so unreadable data is never treated as missing.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use gantry_model::digest::Digest;

use crate::Registry;
use crate::manifest::References;
use crate::problem::Problem;
use crate::repository::Name;

type Result<T> = std::result::Result<T, Problem>;

/// Retention policy for untagged manifests.
///
/// A manifest is kept if it is younger than `age` or is one of the `newest` most recent untagged manifests in
/// its repository. Keeping a manifest also keeps its referrers (signatures, attestations) and the content
/// that it references.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// How long a manifest is kept after losing its last tag.
    pub age: Duration,
    /// Number of untagged manifests to keep per repository regardless of age.
    pub newest: usize,
}

impl Retention {
    /// Returns the policy with these limits, or `None` if there is neither, which keeps all manifests.
    pub fn new(age: Option<Duration>, newest: Option<usize>) -> Option<Self> {
        (age.is_some() || newest.is_some())
            .then(|| Self { age: age.unwrap_or_default(), newest: newest.unwrap_or_default() })
    }

    fn is_young(&self, time: SystemTime) -> bool {
        SystemTime::now().checked_sub(self.age).is_none_or(|cutoff| time > cutoff)
    }
}

/// The result of a garbage collection run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct GcReport {
    /// Number of untagged manifests removed.
    pub manifests: u64,
    /// Number of blobs removed.
    pub blobs: u64,
    /// Total size of the removed blobs in bytes.
    pub bytes: u64,
    /// Number of unreferenced blobs that were kept because a push in progress may need them.
    pub spared: u64,
    /// Number of empty repositories removed.
    pub repositories: u64,
    /// Number of abandoned uploads removed from the bucket.
    pub uploads: u64,
}

/// Storage that garbage collection would free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reclaimable {
    /// Number of removable blobs.
    pub blobs: u64,
    /// Total size of the removable blobs in bytes.
    pub bytes: u64,
}

impl Registry {
    /// Runs garbage collection. Performs blocking I/O.
    ///
    /// Removes unreferenced blobs that no push has used within `grace`, uploads that have been idle for
    /// `grace`, and untagged manifests that the configured retention policy does not keep.
    ///
    /// # Errors
    ///
    /// Returns [`Problem::ReadOnly`] for a read-only registry. Also fails if the bucket lease cannot be
    /// acquired or the storage cannot be read or modified.
    pub fn collect(&self, grace: Duration) -> Result<GcReport> {
        self.collect_by(grace, self.options.untagged)
    }

    /// Runs [`Registry::collect`] with `untagged` in place of the configured retention policy.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`Registry::collect`].
    pub fn collect_by(&self, grace: Duration, untagged: Option<Retention>) -> Result<GcReport> {
        if self.is_read_only {
            return Err(Problem::ReadOnly(
                "the registry is read-only. Run garbage collection on the writable registry that uses the \
                 same storage",
            ));
        }
        let _alone = self.collecting.lock();
        self.uploads.expire(grace);
        self.blob_leases.watch();
        let done = self.collect_all(grace, self.retention(untagged));
        self.blob_leases.end_watch(grace);
        if let Ok(GcReport { blobs: 1.., bytes, .. }) = &done {
            self.notify(crate::RegistryEvent::Collected(*bytes));
        }
        done
    }

    /// Returns how much [`Registry::collect`] would free. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the repositories, manifests or blobs cannot be read from storage.
    pub fn reclaimable(&self, grace: Duration) -> Result<Reclaimable> {
        let mut live = HashSet::new();
        for name in self.repositories.names()? {
            let mut all = self.references_in(&name)?;
            if let Some(retention) = &self.retention(self.options.untagged) {
                self.unkept(&name, &all, retention, grace)?
                    .keys()
                    .for_each(|digest| drop(all.remove(digest)));
            }
            live.extend(with_references(all));
        }
        let mut reclaimable = Reclaimable::default();
        for (digest, stat) in self.storage.blobs()? {
            if !live.contains(&digest) && !self.blob_leases.holds(&digest, stat.time, grace) {
                reclaimable.blobs += 1;
                reclaimable.bytes += stat.size;
            }
        }
        Ok(reclaimable)
    }

    /// Returns the retention policy to apply. A normal registry uses `untagged`. In a pull-through cache,
    /// every manifest expires a fixed time after it was last pulled, even if the manifest is tagged.
    fn retention(&self, untagged: Option<Retention>) -> Option<Retention> {
        self.cache.as_ref().map(|cache| Retention { age: cache.keep, newest: 0 }).or(untagged)
    }

    fn collect_all(&self, grace: Duration, untagged: Option<Retention>) -> Result<GcReport> {
        self.storage.hold()?;
        self.storage.settle()?;
        let mut done = GcReport::default();
        let (mut live, mut own) = (HashSet::new(), Vec::new());
        for name in self.repositories.names()? {
            let mut all = self.references_in(&name)?;
            if let Some(retention) = &untagged {
                done.manifests += self.drop_unkept(&name, &mut all, retention, grace)?;
            }
            own.push((
                name,
                all.values().flat_map(|found| found.blobs.iter().copied()).collect::<HashSet<_>>(),
            ));
            live.extend(with_references(all));
        }
        for (digest, _) in self.storage.blobs()?.into_iter().filter(|(digest, _)| !live.contains(digest)) {
            match self.sweep(&digest, grace)? {
                SweepOutcome::Removed(size) => {
                    done.blobs += 1;
                    done.bytes += size;
                }
                SweepOutcome::Spared => done.spared += 1,
                SweepOutcome::Gone => {}
            }
        }
        for (name, own) in &own {
            self.drop_links(name, own, grace)?;
            done.repositories += u64::from(self.repositories.remove_if_empty(name)?);
        }
        done.uploads = self.storage.clear_uploads()?;
        Ok(done)
    }

    /// Returns, for each manifest in a repository, the digests that it references. A corrupt manifest is
    /// treated as referencing nothing.
    fn references_in(&self, name: &Name) -> Result<HashMap<Digest, References>> {
        let mut found = HashMap::new();
        for digest in self.repositories.manifests(name)? {
            let Some((media_type, _)) = self.repositories.manifest(name, &digest)? else { continue };
            found.insert(digest, self.references_of(&digest, &media_type)?);
        }
        Ok(found)
    }

    fn sweep(&self, digest: &Digest, grace: Duration) -> Result<SweepOutcome> {
        let Some(_pass) = self.gc_lock.take(*digest) else { return Ok(SweepOutcome::Spared) };
        let Some(stat) = self.storage.stat(digest)? else { return Ok(SweepOutcome::Gone) };
        if self.blob_leases.holds(digest, stat.time, grace) {
            return Ok(SweepOutcome::Spared);
        }
        self.storage.remove_blob(digest)?;
        Ok(SweepOutcome::Removed(stat.size))
    }

    /// Returns whether the blob exists and is leased by a push.
    fn is_leased(&self, digest: &Digest, grace: Duration) -> Result<bool> {
        Ok(self.storage.stat(digest)?.is_some_and(|stat| self.blob_leases.holds(digest, stat.time, grace)))
    }

    /// Unlinks the blobs that none of the repository's manifests reference.
    fn drop_links(&self, name: &Name, own: &HashSet<Digest>, grace: Duration) -> Result<()> {
        for digest in self.repositories.blobs(name)?.into_iter().filter(|digest| !own.contains(digest)) {
            let Some(_pass) = self.gc_lock.take(digest) else { continue };
            if !self.is_leased(&digest, grace)? {
                self.repositories.unlink_blob(name, &digest)?;
            }
        }
        Ok(())
    }

    /// Returns the expired manifests with their tags. Tagged manifests expire only in a pull-through cache.
    fn unkept(
        &self,
        name: &Name,
        all: &HashMap<Digest, References>,
        retention: &Retention,
        grace: Duration,
    ) -> Result<HashMap<Digest, Vec<String>>> {
        let mut tags = self.repositories.tagged(name)?;
        let mut roots: HashSet<Digest> = tags.keys().copied().filter(|_| self.cache.is_none()).collect();
        let mut tops = Vec::new();
        for digest in untagged_tops(all, &roots) {
            tops.extend(self.repositories.manifest(name, &digest)?.map(|(_, time)| (time, digest)));
        }
        tops.sort_by_key(|top| std::cmp::Reverse(*top));
        let stay = tops
            .iter()
            .enumerate()
            .filter(|(place, (time, _))| *place < retention.newest || retention.is_young(*time));
        roots.extend(stay.map(|(_, (_, digest))| *digest));
        let kept = reachable_from(all, roots);
        let mut unkept = HashMap::new();
        for digest in all.keys().filter(|digest| !kept.contains(digest)) {
            if !self.stays(name, digest, retention, grace)? {
                unkept.insert(*digest, tags.remove(digest).unwrap_or_default());
            }
        }
        Ok(unkept)
    }

    /// Returns whether garbage collection must skip an untagged manifest because the manifest is recent,
    /// leased or already removed.
    fn stays(&self, name: &Name, digest: &Digest, retention: &Retention, grace: Duration) -> Result<bool> {
        let manifest = self.repositories.manifest(name, digest)?;
        Ok(manifest.is_none_or(|(_, time)| retention.is_young(time)) || self.is_leased(digest, grace)?)
    }

    /// Removes expired manifests and returns their number.
    fn drop_unkept(
        &self,
        name: &Name,
        all: &mut HashMap<Digest, References>,
        retention: &Retention,
        grace: Duration,
    ) -> Result<u64> {
        let mut dropped = 0;
        for (digest, tags) in self.unkept(name, all, retention, grace)? {
            let Some(_pass) = self.gc_lock.take(digest) else { continue };
            // A client may have used the manifest in the meantime. The leases record every tag written since
            // this run began.
            if !self.stays(name, &digest, retention, grace)? {
                self.forget_manifest(
                    name,
                    &digest,
                    &tags,
                    all.remove(&digest).and_then(|found| found.subject),
                )?;
                dropped += 1;
            }
        }
        Ok(dropped)
    }
}

/// Returns the digests of the manifests and of everything they reference.
fn with_references(all: HashMap<Digest, References>) -> impl Iterator<Item = Digest> {
    all.into_iter().flat_map(|(digest, found)| found.blobs.into_iter().chain(found.manifests).chain([digest]))
}

enum SweepOutcome {
    Removed(u64),
    Spared,
    Gone,
}

/// Returns the standalone untagged manifests. A manifest is standalone if it is neither listed in an index
/// nor a referrer of another stored manifest.
fn untagged_tops(all: &HashMap<Digest, References>, tagged: &HashSet<Digest>) -> Vec<Digest> {
    let children: HashSet<&Digest> = all.values().flat_map(|found| &found.manifests).collect();
    let alone = |(digest, found): &(&Digest, &References)| {
        let about = found.subject.is_some_and(|subject| all.contains_key(&subject));
        !tagged.contains(digest) && !children.contains(digest) && !about
    };
    all.iter().filter(alone).map(|(digest, _)| *digest).collect()
}

/// Returns the manifests in `kept` together with their child manifests and referrers, recursively.
fn reachable_from(all: &HashMap<Digest, References>, mut kept: HashSet<Digest>) -> HashSet<Digest> {
    let mut about: HashMap<Digest, Vec<Digest>> = HashMap::new();
    for (digest, found) in all {
        if let Some(subject) = found.subject {
            about.entry(subject).or_default().push(*digest);
        }
    }
    let mut open: Vec<Digest> = kept.iter().copied().collect();
    while let Some(digest) = open.pop() {
        let children = all.get(&digest).into_iter().flat_map(|found| &found.manifests);
        for next in children.chain(about.get(&digest).into_iter().flatten()) {
            if kept.insert(*next) {
                open.push(*next);
            }
        }
    }
    kept
}
