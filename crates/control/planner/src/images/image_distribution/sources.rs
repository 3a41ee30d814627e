//! Chooses the node from which another gets an image.
//!
//! The receivers of an image form binary trees, whose roots have the image or pull it from the registry. A
//! node forwards data as it arrives, so the time of a rollout is that of sending two copies, plus a short
//! delay for each level.

use super::{Receiver, Tracker, is_ready};
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::image_transfer::{Peer, Transfer, is_id};
use gantry_model::node::Node;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, HashMap};

/// How many nodes one node sends an image to at a time, unless there is no other choice.
const FAN_OUT: usize = 2;
/// After this many peers have failed, a pull uses the registry.
const MAX_FAILED_PEERS: usize = 3;
/// How long a node that has failed is avoided.
pub(super) const FAILURE_MEMORY: SignedDuration = SignedDuration::from_secs(30);

/// Orders sources, best first: whether the node has failed, is in another zone, and is fully loaded; then its
/// distance from the data, and its load.
type Rank = ((bool, bool, bool), usize, usize);

impl Tracker {
    /// Chooses the source for a node's pull, and records it. Returns `None` for the registry. `excluded`
    /// lists the peers that have failed in this pull.
    pub fn locate(
        &mut self,
        state: &State,
        node: &NodeId,
        image: &str,
        excluded: &[NodeId],
        now: Timestamp,
    ) -> Option<Peer> {
        if !self.may_fetch(state, node, image) {
            return None;
        }
        self.failed_at.extend(
            excluded.last().filter(|peer| state.node(peer).is_some()).map(|peer| (peer.clone(), now)),
        );
        let has_given_up = excluded.len() >= MAX_FAILED_PEERS && !is_id(image);
        let peer = if has_given_up { None } else { self.best_source(state, node, image, excluded) };
        let receivers = self.receivers.entry(image.to_owned()).or_default();
        if peer.is_none() && is_id(image) {
            receivers.remove(node);
        } else {
            let source = peer.as_ref().map(|peer| peer.id.clone());
            let transfer = Transfer { image: image.to_owned(), source, ..Transfer::default() };
            receivers.insert(node.clone(), Receiver { transfer, seen_at: now, is_reported: false });
        }
        peer
    }

    fn best_source(&self, state: &State, node: &NodeId, image: &str, excluded: &[NodeId]) -> Option<Peer> {
        let (own, none) = (state.node(node)?, BTreeMap::new());
        let receivers = self.receivers.get(image).unwrap_or(&none);
        let parents: HashMap<&NodeId, &NodeId> =
            receivers.iter().filter_map(|(id, it)| Some((id, it.transfer.source.as_ref()?))).collect();
        let mut children = HashMap::<&NodeId, usize>::new();
        parents
            .iter()
            .filter(|(child, _)| **child != node)
            .for_each(|(_, parent)| *children.entry(parent).or_default() += 1);
        // Returns a receiver's distance from the data, or `None` if it depends on this node or a failed one.
        let depth = |start: &NodeId| {
            let mut line =
                std::iter::successors(Some(start), |id| parents.get(id).copied()).take(parents.len() + 1);
            line.try_fold(0_usize, |depth, id| (id != node && is_ready(state, id)).then_some(depth + 1))
        };
        let complete = self.holders(image).filter(|id| *id != node).map(|id| (id, true));
        let candidates = complete.chain(receivers.keys().map(|id| (id, false)));
        let mut best: Option<(Rank, &Node)> = None;
        for (id, is_complete) in candidates.filter(|(id, _)| !excluded.contains(id) && is_ready(state, id)) {
            let Some(peer) = state.node(id) else { continue };
            // A digest may name an index, of which each node has only the image for its own platform.
            if !is_id(image) && peer.description.platform != own.description.platform {
                continue;
            }
            let load = children.get(id).copied().unwrap_or(0);
            let fitness = (self.failed_at.contains_key(id), peer.zone() != own.zone(), load >= FAN_OUT);
            if best.as_ref().is_some_and(|((known, ..), _)| *known < fitness) {
                continue;
            }
            let Some(depth) = (if is_complete { Some(0) } else { depth(id) }) else { continue };
            if best.as_ref().is_none_or(|(known, _)| (fitness, depth, load) < *known) {
                best = Some(((fitness, depth, load), peer));
            }
        }
        best.map(|(_, peer)| Peer { id: peer.id.clone(), addr: peer.description.engine.stream_addr.clone() })
    }
}
