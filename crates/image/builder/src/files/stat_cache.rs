//! Files of the host that were read before, as long as this process lives.
//!
//! A file is known by its inode and by the time at which that changed last (ctime), which its owner can't choose. A file that has
//! changed just now is not remembered: it may change again without another time, because the kernel's clock for files ticks slowly.

use gantry_model::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::Stat;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// So many files are remembered. They take some 20 megabytes.
const MAX_ENTRIES: usize = 200_000;
/// A file that has not changed for so many seconds has another time when it changes next.
const MIN_AGE_SECS: i64 = 2;

static DIGESTS: LazyLock<Mutex<HashMap<StatKey, Digest>>> = LazyLock::new(Mutex::default);

/// What tells one state of a file from others.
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

    /// The digest of the file, if it was read before.
    pub fn known(&self) -> Option<Digest> {
        known().get(self).copied()
    }

    /// Remembers the digest of the file, which was read after this was made.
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

/// The states of all files and folders that a walk has met. Two walks with the same trail show that nothing changed between them.
/// Two equal digests don't, because a file may have changed and changed back.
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
