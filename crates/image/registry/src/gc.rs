//! Collection of garbage: mark everything that manifests refer to, then sweep the rest, while pushes and
//! pulls continue.
//!
//! First, manifests are removed that the retention does not keep. Marking then runs beside everything else.
//! The sweep removes blobs one by one, each through the gate. It spares a blob
//! that a push relies on, or that a manifest has referred to since the marking. At the end, repositories
//! forget blobs that are not theirs, and empty repositories are removed. A storage that fails ends the collection: what
//! can't be read is never taken for missing.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use gantry_model::digest::Digest;

use crate::Registry;
use crate::manifest::References;
use crate::problem::Problem;
use crate::repository::Name;

type Result<T> = std::result::Result<T, Problem>;

/// Which manifests stay although no tag leads to them: young ones, and the newest of each repository.
/// Everything that they refer to, and everything about them (signatures, attestations), stays with them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// How long after the last tag went.
    pub age: Duration,
    /// How many in each repository, whatever their age.
    pub newest: usize,
}

impl Retention {
    fn is_young(&self, time: SystemTime) -> bool {
        SystemTime::now().checked_sub(self.age).is_none_or(|cutoff| time > cutoff)
    }
}

/// What a collection removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GcReport {
    /// Manifests without a tag.
    pub manifests: u64,
    /// Blobs.
    pub blobs: u64,
    /// Their size.
    pub bytes: u64,
    /// Unreferenced blobs that stay for pushes under way.
    pub spared: u64,
    /// Names of empty repositories.
    pub repositories: u64,
    /// Remains of abandoned uploads in a bucket.
    pub uploads: u64,
}

/// What a collection would free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reclaimable {
    /// Blobs.
    pub blobs: u64,
    /// Their size.
    pub bytes: u64,
}

impl Registry {
    /// Removes blobs that no manifest refers to and that no push within the last `grace` relies on. If the
    /// options say so, it also removes manifests that have long been without a tag. Uploads that were idle
    /// for as long end too. Blocks.
    pub fn collect(&self, grace: Duration) -> Result<GcReport> {
        self.collect_by(grace, self.options.untagged)
    }

    /// As [`Registry::collect`], with another retention than the options have.
    pub fn collect_by(&self, grace: Duration, untagged: Option<Retention>) -> Result<GcReport> {
        if self.is_read_only {
            return Err(Problem::ReadOnly("it is read-only, and leaves collections to the one that writes"));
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

    /// What [`Registry::collect`] would free now. Blocks.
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
        let mut waste = Reclaimable::default();
        for (digest, stat) in self.storage.blobs()? {
            if !live.contains(&digest) && !self.blob_leases.holds(&digest, stat.time, grace) {
                waste.blobs += 1;
                waste.bytes += stat.size;
            }
        }
        Ok(waste)
    }

    /// In a cache the time of a manifest is that of its last pull, and tags keep nothing.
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

    /// Everything that a repository's manifests refer to. A manifest that is damaged keeps only itself alive.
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

    /// Whether a push relies on a blob that is there.
    fn is_leased(&self, digest: &Digest, grace: Duration) -> Result<bool> {
        Ok(self.storage.stat(digest)?.is_some_and(|stat| self.blob_leases.holds(digest, stat.time, grace)))
    }

    /// A repository forgets the blobs that its own manifests do not refer to.
    fn drop_links(&self, name: &Name, own: &HashSet<Digest>, grace: Duration) -> Result<()> {
        for digest in self.repositories.blobs(name)?.into_iter().filter(|digest| !own.contains(digest)) {
            let Some(_pass) = self.gc_lock.take(digest) else { continue };
            if !self.is_leased(&digest, grace)? {
                self.repositories.unlink_blob(name, &digest)?;
            }
        }
        Ok(())
    }

    /// The manifests that neither a tag nor the retention keeps. Only in a cache they have tags.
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

    /// Whether an untagged manifest must stay for now, whatever refers to it.
    fn stays(&self, name: &Name, digest: &Digest, retention: &Retention, grace: Duration) -> Result<bool> {
        let manifest = self.repositories.manifest(name, digest)?;
        Ok(manifest.is_none_or(|(_, time)| retention.is_young(time)) || self.is_leased(digest, grace)?)
    }

    /// Forgets manifests that neither a tag nor the retention keeps.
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
            // Somebody may have come for it meanwhile. The claims know of each tag since the collection began.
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

/// Manifests and everything that they refer to.
fn with_references(all: HashMap<Digest, References>) -> impl Iterator<Item = Digest> {
    all.into_iter().flat_map(|(digest, found)| found.blobs.into_iter().chain(found.manifests).chain([digest]))
}

enum SweepOutcome {
    Removed(u64),
    Spared,
    Gone,
}

/// The untagged manifests that stand for themselves: no index contains them, and they are about nothing that
/// is here.
fn untagged_tops(all: &HashMap<Digest, References>, tagged: &HashSet<Digest>) -> Vec<Digest> {
    let children: HashSet<&Digest> = all.values().flat_map(|found| &found.manifests).collect();
    let alone = |(digest, found): &(&Digest, &References)| {
        let about = found.subject.is_some_and(|subject| all.contains_key(&subject));
        !tagged.contains(digest) && !children.contains(digest) && !about
    };
    all.iter().filter(alone).map(|(digest, _)| *digest).collect()
}

/// Manifests, those that they refer to, those that are about them, and so on.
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
