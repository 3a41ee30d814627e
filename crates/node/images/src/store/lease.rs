//! A lease protects work in progress, because no record names its layers and blobs yet.
//!
//! While there is any lease, the store is not searched for garbage. But a busy node always has one, and its disk must not
//! fill. So work that takes long claims what it relies on, and [`crate::eviction`] goes on with everything else.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use gantry_model::digest::Digest;

use super::Store;
use crate::catalog::{LayerRef, chain_of};

/// What a lease protects from eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseScope {
    /// Everything, because the work does not know in advance what it needs.
    All,
    /// What the work claims.
    Claimed,
    /// What any build claims. Builds share their steps, so their claims are not told apart.
    Builds,
}

#[derive(Debug)]
struct LeaseState {
    scope: LeaseScope,
    /// Ids of images, keys of steps, chain ids and digests of blobs.
    claims: HashSet<Digest>,
    /// Bytes that the work is going to write.
    pending_bytes: u64,
}

/// The leases of a store.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    open: HashMap<u64, LeaseState>,
    next: u64,
    /// Whether garbage is to be searched for when the last lease is gone.
    pub wanted: bool,
    /// Layers and blobs of what was evicted, until they are removed.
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

    /// Claims an image or a step for the builds that run now.
    pub fn claim_for_builds(&mut self, key: Digest, layers: &[LayerRef]) {
        for terms in self.open.values_mut().filter(|terms| terms.scope == LeaseScope::Builds) {
            terms.claims.extend(parts_of(layers).chain([key]));
        }
    }
}

/// The chain ids of layers, and the digests of their blobs.
pub(crate) fn parts_of(layers: &[LayerRef]) -> impl Iterator<Item = Digest> {
    chain_of(layers).into_iter().chain(layers.iter().map(|layer| layer.blob.digest))
}

/// See the module's text.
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

    /// Protects these from now on. Whoever claims looks afterwards whether they exist.
    pub fn claim(&self, digests: impl IntoIterator<Item = Digest>) {
        self.change(|terms| terms.claims.extend(digests));
    }

    /// Says how many bytes the work is going to write.
    pub fn expect(&self, bytes: u64) {
        self.change(|terms| terms.pending_bytes = bytes);
    }

    /// Asks for a collection when the last lease is gone, because the work leaves something that nobody
    /// needs.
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
            // The holder may be an async task, whose thread must not wait for the disk.
            std::thread::spawn(move || {
                if let Err(error) = store.gc() {
                    tracing::warn!(
                        error = gantry_model::error::chain(&error),
                        "collection of unused layers and blobs"
                    );
                }
            });
        }
    }
}
