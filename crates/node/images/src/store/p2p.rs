//! Peer-to-peer pulls.
//!
//! For each image, the cluster's tracker arranges the nodes in a tree ([`Peers::locate`]). Its root has the
//! image or pulls it from the registry. Every other node gets the documents and layers from its parent, which
//! forwards a layer while it is still receiving it.
//!
//! - `session` chooses the source of one pull, and moves on when a peer fails.
//! - `serve` answers other nodes.
//! - `wire` is the protocol, and `delta` the encoding that omits files that the receiver has.
//! - `spool` lets a layer be read while it arrives.
//!
//! # Invariants
//!
//! - Peers are untrusted. A pull verifies digests, diff IDs and signatures as it does with a registry.
//! - A request names an image, and gets only that image's documents and layers.
//! - A pull holds a layer's lock only while bytes for it can arrive. Trees of images that share a layer may
//!   point in opposite directions, so waiting for a peer with the lock held could deadlock.

pub(crate) mod delta;
mod serve;
mod session;
mod spool;
pub(crate) mod wire;

pub use serve::Request;
pub(crate) use session::{Resolved, Session};
pub(crate) use spool::SpoolGuard;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use gantry_model::digest::Digest;
use gantry_model::id::NodeId;
use gantry_model::image_transfer::{Peer, Transfer};
use gantry_model::reference::Reference;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::store::Store;

/// A connection to another node.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The other nodes of a cluster.
pub trait Peers: std::fmt::Debug + Send + Sync {
    /// Returns the node from which to get the image with this [key](gantry_model::image_transfer), or `None`
    /// to use the registry. `excluded` lists the nodes that have failed during this pull.
    fn locate<'a>(&'a self, image: &'a str, excluded: &'a [NodeId]) -> BoxFuture<'a, Option<Peer>>;

    /// Opens a connection, which the peer passes to [`Request::read`] and [`Store::serve`].
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, std::io::Result<Box<dyn Stream>>>;
}

/// The pulls and layers that a store is receiving.
#[derive(Debug, Default)]
pub(crate) struct InProgress {
    sessions: Mutex<Vec<Weak<Session>>>,
    /// By chain ID.
    spools: Mutex<HashMap<Digest, Arc<spool::Spool>>>,
}

impl InProgress {
    fn sessions(&self) -> Vec<Arc<Session>> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|session| session.strong_count() > 0);
        sessions.iter().filter_map(Weak::upgrade).collect()
    }
}

impl Store {
    /// Returns the keys of the images that this store can serve.
    pub fn image_keys(&self) -> BTreeSet<String> {
        let state = self.catalog.read();
        state
            .images
            .keys()
            .map(ToString::to_string)
            .chain(state.pins.keys().map(Reference::familiar))
            .collect()
    }

    /// Returns the progress of the pulls that have asked the tracker for a source.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.in_progress.sessions().iter().filter_map(|session| session.transfer()).collect()
    }

    /// Returns a channel that is signaled when [`Store::image_keys`] may have changed, or a transfer has
    /// started or ended.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.catalog.changed.subscribe()
    }
}
