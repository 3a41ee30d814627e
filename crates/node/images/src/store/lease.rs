//! Leases protect the layers and blobs that an operation is using but has not yet recorded in the catalog.
//!
//! Garbage collection is suspended while any lease is held. On a busy node, some operation always holds a
//! lease. Long-running operations therefore claim the specific content they need, so that [`crate::eviction`]
//! can still free all unclaimed content.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use gantry_model::digest::Digest;

use super::Store;
use crate::catalog::{LayerRef, chain_of};

/// What a lease protects from eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseScope {
    /// Everything, for operations that cannot know in advance which content they need.
    All,
    /// Only the content claimed through this lease.
    Claimed,
    /// Protects all content that any build has claimed. Builds use one common set of claims because they can
    /// share build steps.
    Builds,
}

#[derive(Debug)]
struct LeaseState {
    scope: LeaseScope,
    /// Claimed image IDs, step keys, chain IDs and blob digests.
    claims: HashSet<Digest>,
    /// Number of bytes that the operation expects to write.
    pending_bytes: u64,
}

/// The leases of a store.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    open: HashMap<u64, LeaseState>,
    next: u64,
    /// Whether to run garbage collection when the last lease is released.
    pub wanted: bool,
    /// Layers and blobs that eviction left unreferenced and that have not been deleted yet.
    pub orphans: HashSet<Digest>,
}

impl Leases {
    pub fn are_held(&self) -> bool {
        !self.open.is_empty()
    }

    pub fn protect_all(&self) -> bool {
        self.open.values().any(|terms| terms.scope == LeaseScope::All)
    }

    pub fn claim(&self, digest: &Digest) -> bool {
        self.open.values().any(|terms| terms.claims.contains(digest))
    }

    pub fn pending_bytes(&self) -> u64 {
        self.open.values().fold(0, |sum, terms| sum.saturating_add(terms.pending_bytes))
    }

    /// Claims an image or step, and its layers, for all running builds.
    pub fn claim_for_builds(&mut self, key: Digest, layers: &[LayerRef]) {
        for terms in self.open.values_mut().filter(|terms| terms.scope == LeaseScope::Builds) {
            terms.claims.extend(parts_of(layers).chain([key]));
        }
    }
}

/// Iterates over the chain IDs and blob digests of `layers`.
pub(crate) fn parts_of(layers: &[LayerRef]) -> impl Iterator<Item = Digest> {
    chain_of(layers).into_iter().chain(layers.iter().map(|layer| layer.blob.digest))
}

/// A guard that protects an operation's content until it is dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    store: Arc<Store>,
    number: u64,
}

impl Lease {
    pub fn new(store: &Arc<Store>, scope: LeaseScope) -> Lease {
        let mut leases = store.leases.lock();
        let number = leases.next;
        leases.next += 1;
        leases.open.insert(number, LeaseState { scope, claims: HashSet::new(), pending_bytes: 0 });
        Lease { store: Arc::clone(store), number }
    }

    fn change(&self, change: impl FnOnce(&mut LeaseState)) {
        self.store.leases.lock().open.get_mut(&self.number).map(change);
    }

    /// Protects `digests` from eviction. Call this method before checking that the content exists, so that
    /// the content cannot be evicted after the check.
    pub fn claim(&self, digests: impl IntoIterator<Item = Digest>) {
        self.change(|terms| terms.claims.extend(digests));
    }

    /// Sets the number of bytes that the operation expects to write.
    pub fn expect(&self, bytes: u64) {
        self.change(|terms| terms.pending_bytes = bytes);
    }

    /// Schedules garbage collection for when the last lease is released.
    pub fn collect_after(&self) {
        self.store.leases.lock().wanted = true;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let collect = {
            let mut leases = self.store.leases.lock();
            leases.open.remove(&self.number);
            !leases.are_held() && std::mem::take(&mut leases.wanted)
        };
        if collect {
            let store = Arc::clone(&self.store);
            // Use a new thread, because the lease may be dropped on an async task.
            std::thread::spawn(move || {
                if let Err(error) = store.gc() {
                    tracing::warn!(
                        error = gantry_model::error::chain(&error),
                        "failed to garbage-collect unused layers and blobs"
                    );
                }
            });
        }
    }
}
