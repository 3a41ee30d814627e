//! Leases that protect blobs from garbage collection until a manifest references the blobs.
//!
//! A push acquires a lease when the client uploads a blob or learns that the blob already exists. The lease
//! ends when the manifest arrives. If the manifest is later replaced or deleted, its blobs can therefore be
//! collected immediately.
//!
//! Leases are kept in memory, so a restart loses them. A blob written before a restart is instead protected
//! as long as its modification time is recent.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant, SystemTime};

use gantry_model::digest::Digest;

use crate::repository::Name;

/// The longest timer tick that Linux supports (HZ=100).
const MAX_KERNEL_TICK: Duration = Duration::from_millis(10);

/// The blob leases of all in-progress pushes.
#[derive(Debug)]
pub(crate) struct BlobLeases {
    opened: SystemTime,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    leases: HashMap<Digest, BTreeMap<Name, Instant>>,
    /// Digests that gained a reference during the current garbage collection run. `None` if no run is in
    /// progress.
    referred: Option<HashSet<Digest>>,
}

impl BlobLeases {
    pub fn new() -> BlobLeases {
        // File timestamps come from the kernel's coarse clock, so a new file can appear up to one tick old.
        BlobLeases { opened: SystemTime::now() - MAX_KERNEL_TICK, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Leases a blob for a push to repository `name`.
    pub fn make(&self, name: &Name, digest: &Digest) {
        self.state().leases.entry(*digest).or_default().insert(name.clone(), Instant::now());
    }

    /// Releases the repository's leases on `digests`. Called once a manifest references these blobs.
    pub fn fulfil<'a>(&self, name: &Name, digests: impl Iterator<Item = &'a Digest>) {
        let mut state = self.state();
        for digest in digests {
            if let Some(claims) = state.leases.get_mut(digest) {
                claims.remove(name);
                if claims.is_empty() {
                    state.leases.remove(digest);
                }
            }
            if let Some(referred) = &mut state.referred {
                referred.insert(*digest);
            }
        }
    }

    /// Starts tracking new references for a garbage collection run.
    pub fn watch(&self) {
        self.state().referred = Some(HashSet::new());
    }

    /// Stops the reference tracking that `watch` started. Also drops each lease that is older than `grace`,
    /// because the push that acquired the lease is considered abandoned.
    pub fn end_watch(&self, grace: Duration) {
        let mut state = self.state();
        state.referred = None;
        state.leases.retain(|_, claims| {
            claims.retain(|_, made| made.elapsed() < grace);
            !claims.is_empty()
        });
    }

    /// Returns whether garbage collection must keep the blob, which is true in any of these cases:
    ///
    /// - It was leased less than `grace` ago.
    /// - It gained a reference during the current garbage collection run.
    /// - Its modification time, `touched`, is before the registry started but less than `grace` ago.
    pub fn holds(&self, digest: &Digest, touched: SystemTime, grace: Duration) -> bool {
        let state = self.state();
        let claimed =
            state.leases.get(digest).is_some_and(|claims| claims.values().any(|made| made.elapsed() < grace));
        let referred = state.referred.as_ref().is_some_and(|referred| referred.contains(digest));
        let former = touched < self.opened && touched.elapsed().map_or(!grace.is_zero(), |age| age < grace);
        claimed || referred || former
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_ends_with_its_manifest() {
        let claims = BlobLeases::new();
        let (blob, one, two) =
            (Digest::from_content(b""), Name::parse("one").expect("name"), Name::parse("two").expect("name"));
        let hour = Duration::from_secs(3600);
        let now = SystemTime::now() + Duration::from_secs(1);
        assert!(!claims.holds(&blob, now, hour));
        claims.make(&one, &blob);
        claims.make(&two, &blob);
        claims.fulfil(&one, [blob].iter());
        assert!(claims.holds(&blob, now, hour), "the other push goes on");
        assert!(!claims.holds(&blob, now, Duration::ZERO));
        claims.fulfil(&two, [blob].iter());
        assert!(!claims.holds(&blob, now, hour));
        assert!(claims.holds(&blob, claims.opened - Duration::from_secs(60), hour), "from before the start");
        claims.watch();
        claims.fulfil(&one, [blob].iter());
        assert!(claims.holds(&blob, now, Duration::ZERO), "a manifest refers to it since the look around");
        claims.end_watch(hour);
        assert!(!claims.holds(&blob, now, hour));
    }
}
