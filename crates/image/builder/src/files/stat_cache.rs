//! An in-memory cache of the digests of host files.
//!
//! Entries are keyed by inode number and ctime, because users cannot set these values. A recently changed
//! file is not cached. Kernel timestamps are coarse, so such a file could change again without getting a new
//! ctime.

use gantry_model::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::Stat;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of cached digests, about 20 MB.
const MAX_ENTRIES: usize = 200_000;
/// Minimum time in seconds since a file last changed (ctime) before its digest is cached. This guarantees
/// that any further change produces a different ctime.
const MIN_AGE_SECS: i64 = 2;

static DIGESTS: LazyLock<Mutex<HashMap<StatKey, Digest>>> = LazyLock::new(Mutex::default);

/// Identifies one version of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct StatKey {
    device: u64,
    inode: u64,
    size: i64,
    changed: (i64, u64),
}

impl StatKey {
    pub fn from_stat(stat: &Stat) -> StatKey {
        let changed = (stat.st_ctime, stat.st_ctime_nsec);
        StatKey { device: stat.st_dev, inode: stat.st_ino, size: stat.st_size, changed }
    }

    /// Returns the cached digest, if any.
    pub fn known(&self) -> Option<Digest> {
        known().get(self).copied()
    }

    /// Caches a digest. The file must have been read after this key was created.
    pub fn remember(self, digest: Digest) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
        if i64::try_from(now).is_ok_and(|now| now - self.changed.0 < MIN_AGE_SECS) {
            return;
        }
        let mut known = known();
        if known.len() >= MAX_ENTRIES {
            known.clear();
        }
        known.insert(self, digest);
    }
}

/// A hash of the stat data of every entry visited by a walk.
///
/// Equal fingerprints prove that nothing changed between two walks. Content digests cannot prove this,
/// because a file could have been changed and then restored.
#[derive(Debug, Default)]
pub(super) struct StatFingerprint(Mutex<DefaultHasher>);

impl StatFingerprint {
    pub fn add(&self, stat: &Stat) {
        StatKey::from_stat(stat).hash(&mut *self.0.lock());
    }

    pub fn sum(&self) -> u64 {
        self.0.lock().finish()
    }
}

fn known() -> MutexGuard<'static, HashMap<StatKey, Digest>> {
    DIGESTS.lock()
}
