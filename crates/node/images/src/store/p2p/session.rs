//! One pull of one image: its current source, the peers that have failed, and what it can serve so far.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use gantry_model::digest::Digest;
use gantry_model::id::NodeId;
use gantry_model::image_transfer::{Peer, Transfer, is_id};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::Peers;
use super::wire::{Offer, Part, Query, Response};
use crate::catalog::LayerRef;
use crate::client::Documents;
use crate::error::Error;
use crate::store::Store;

/// Includes an attempt through a manager's relay.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The rate in bytes per second below which the first peers of a pull are replaced, and the rate for all
/// later peers. In a slow network, changing the peer again would not help.
const MIN_RATES: [u64; 2] = [256 << 10, 8 << 10];
/// How many peers are held to the higher rate.
const FIRST_PEERS: usize = 2;
/// How often and how long to ask again for an image without a registry. A node may just have built it, and
/// not have told the tracker yet.
const LOCATE_RETRIES: (u32, Duration) = (15, Duration::from_millis(200));

/// What a pull knows once it has verified the manifest.
#[derive(Debug)]
pub(crate) struct Resolved {
    pub documents: Documents,
    /// Fingerprints of the credentials that the registry has accepted.
    pub credentials: Vec<Digest>,
    /// The chain ID and blob size of each layer.
    pub layers: Vec<(Digest, u64)>,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub key: String,
    store: Arc<Store>,
    peers: Arc<dyn Peers>,
    /// Held while the tracker is asked, so that the layers of the pull use the same source.
    locating: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` if the tracker must be asked, and `Some(None)` for the registry.
    source: Option<Option<Peer>>,
    /// The last source that the tracker has named.
    reported: Option<Option<NodeId>>,
    excluded: Vec<NodeId>,
    /// Whether excluded peers were already given a second chance.
    has_restarted: bool,
    last_error: Option<String>,
    resolved: Option<Arc<Resolved>>,
    /// By chain ID.
    received: HashMap<Digest, LayerRef>,
    /// The layers whose spool this pull may forward.
    forwarded: HashSet<Digest>,
}

impl Session {
    pub fn new(store: &Arc<Store>, key: String, peers: &Arc<dyn Peers>) -> Arc<Session> {
        let (locating, state) = Default::default();
        let session =
            Arc::new(Session { key, store: Arc::clone(store), peers: Arc::clone(peers), locating, state });
        store.in_progress.sessions.lock().push(Arc::downgrade(&session));
        session
    }

    /// Returns the peer to use, or `None` if only the registry is left.
    pub async fn source(&self) -> Option<Peer> {
        let _only = self.locating.lock().await;
        if let Some(source) = &self.state.lock().source {
            return source.clone();
        }
        let (mut retries, mut found) = (0..LOCATE_RETRIES.0, None);
        while found.is_none() {
            let excluded = self.state.lock().excluded.clone();
            found = self.peers.locate(&self.key, &excluded).await;
            if found.is_some() || !is_id(&self.key) || retries.next().is_none() {
                break;
            }
            // There is no registry to fall back on.
            self.restart();
            tokio::time::sleep(LOCATE_RETRIES.1).await;
        }
        let mut state = self.state.lock();
        state.reported =
            (found.is_some() || !is_id(&self.key)).then(|| found.as_ref().map(|peer| peer.id.clone()));
        state.source = Some(found.clone());
        self.store.catalog.changed.send_replace(());
        found
    }

    /// Allows the excluded peers again, but only once in a pull.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        if !state.excluded.is_empty() && !std::mem::replace(&mut state.has_restarted, true) {
            (state.excluded, state.source) = (Vec::new(), None);
        }
    }

    /// Holds all peers to the lower rate, and gives none a second chance.
    pub fn accept_slow_peers(&self) {
        self.state.lock().has_restarted = true;
    }

    /// Returns the bytes per second that the current peer must achieve.
    pub fn min_rate(&self) -> u64 {
        let state = self.state.lock();
        MIN_RATES[usize::from(state.has_restarted || state.excluded.len() >= FIRST_PEERS)]
    }

    /// Stops using a peer. Several layers may report the same one.
    pub fn exclude(&self, peer: &Peer, reason: &str) {
        let mut state = self.state.lock();
        if state.source.take_if(|source| source.as_ref() == Some(peer)).is_some() {
            tracing::warn!(image = self.key, peer = %peer.id, reason, "failed to get an image from another node; trying elsewhere");
            state.excluded.push(peer.id.clone());
            state.last_error = Some(format!("node {}: {reason}", peer.id));
        }
    }

    /// Returns why the last peer has failed.
    pub fn last_error(&self) -> Option<String> {
        self.state.lock().last_error.clone()
    }

    /// Returns the error of a pull that has no peer left.
    pub fn error(&self) -> Error {
        let reason = self
            .last_error()
            .unwrap_or_else(|| "no available node has it; build or load it again".to_owned());
        Error::NoPeer { image: self.key.clone(), reason }
    }

    /// Sends a request, and returns the header of the response with the rest.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        part: Part,
        hashes: &[u8],
    ) -> io::Result<(T, Response)> {
        let min_rate = self.min_rate();
        let stream = timeout(CONNECT_TIMEOUT, self.peers.connect(peer)).await??;
        Response::to(stream, &Query { image: self.key.clone(), part }, hashes, min_rate).await
    }

    /// Gets the documents from the current peer, or the next one that answers. Returns `None` if none is
    /// left.
    pub async fn documents(&self, credentials: &[Digest]) -> Option<(Peer, Offer)> {
        loop {
            let peer = self.source().await?;
            match self.ask::<Offer>(&peer, Part::Documents { credentials: credentials.to_vec() }, &[]).await {
                Ok((mut offer, _)) => {
                    offer.credentials.retain(|known| credentials.contains(known));
                    return Some((peer, offer));
                }
                Err(error) => self.exclude(&peer, &error.to_string()),
            }
        }
    }

    pub fn set_resolved(&self, resolved: Arc<Resolved>) {
        self.state.lock().resolved = Some(resolved);
    }

    pub(super) fn resolved(&self) -> Option<Arc<Resolved>> {
        self.state.lock().resolved.clone()
    }

    pub fn set_received(&self, chain: Digest, layer: LayerRef) {
        self.state.lock().received.insert(chain, layer);
    }

    pub fn received(&self, chain: &Digest) -> Option<LayerRef> {
        self.state.lock().received.get(chain).cloned()
    }

    /// Returns a layer that any pull in progress has received.
    pub fn received_by_any(&self, chain: &Digest) -> Option<LayerRef> {
        self.store.in_progress.sessions().iter().find_map(|session| session.received(chain))
    }

    /// Sets whether other nodes may read the layer's spool through this pull.
    pub fn set_forwarded(&self, chain: Digest, is_forwarded: bool) {
        let forwarded = &mut self.state.lock().forwarded;
        if is_forwarded {
            forwarded.insert(chain)
        } else {
            forwarded.remove(&chain)
        };
    }

    pub(super) fn may_forward(&self, chain: &Digest) -> bool {
        self.state.lock().forwarded.contains(chain)
    }

    pub(super) fn transfer(&self) -> Option<Transfer> {
        let spools = self.store.in_progress.spools.lock().clone();
        let state = self.state.lock();
        let mut transfer =
            Transfer { image: self.key.clone(), source: state.reported.clone()?, ..Transfer::default() };
        for (chain, size) in state.resolved.iter().flat_map(|resolved| &resolved.layers) {
            let arrived = || spools.get(chain).map_or(0, |spool| spool.length().min(*size));
            let received = if state.received.contains_key(chain) { *size } else { arrived() };
            transfer.received = transfer.received.saturating_add(received);
            transfer.total = transfer.total.saturating_add(*size);
        }
        Some(transfer)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.store.catalog.changed.send_replace(());
    }
}
