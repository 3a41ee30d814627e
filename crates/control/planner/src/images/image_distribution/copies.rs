//! Keeps each image that no registry has on two nodes, for as long as a service or a rollback needs it.
//!
//! Garbage collection spares these images on every node ([`crate::usage`]), so nothing is ever removed here.

use super::{Tracker, is_ready};
use crate::state::State;
use crate::status::answers;
use crate::usage;
use gantry_model::id::NodeId;
use gantry_model::image_transfer::is_id;
use gantry_model::node::{Availability, Node, NodeRole};
use gantry_model::service::ContainerSpec;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet, HashSet};

const COPIES: usize = 2;
/// How many images are copied to one node at a time.
const MAX_COPIES_PER_NODE: usize = 2;
/// How long a node gets no other request for an image that it has failed to copy.
const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// How long a new leader waits for all nodes to report, before it takes a copy for lost.
const REPORT_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The node that is copying each image, and the name of the image.
    running: BTreeMap<String, (NodeId, String)>,
    /// By image and node.
    failures: BTreeMap<(String, NodeId), (Timestamp, String)>,
}

impl Copies {
    pub fn requests<'c>(&'c self, node: &'c NodeId) -> impl Iterator<Item = (String, ContainerSpec)> {
        self.running.iter().filter(move |(_, (to, _))| to == node).map(|(id, (_, name))| {
            (
                id.clone(),
                ContainerSpec { image: name.clone(), image_id: id.clone(), ..ContainerSpec::default() },
            )
        })
    }

    pub fn finish(&mut self, node: &NodeId, results: &BTreeMap<String, Option<String>>, now: Timestamp) {
        for (image, error) in results {
            if self.running.get(image).is_some_and(|(to, _)| to == node) {
                self.running.remove(image);
                self.failures
                    .extend(error.clone().map(|error| ((image.clone(), node.clone()), (now, error))));
            }
        }
    }

    /// Returns the latest error in copying an image, unless another node is trying now.
    pub fn error(&self, image: &str) -> Option<&str> {
        let own = self.failures.iter().filter(|((of, _), _)| of == image && !self.running.contains_key(of));
        own.map(|(_, failure)| failure).max().map(|(_, error)| error.as_str())
    }
}

/// Returns whether a copy on this node counts. A drained node may be about to leave.
fn is_lasting(state: &State, node: &Node) -> bool {
    answers(state, &node.id) && node.availability() != Availability::Drain
}

impl Tracker {
    /// Returns how many copies each image should have. Only nodes that have reported can take one.
    pub(super) fn wanted_copies(&self, state: &State) -> usize {
        let nodes = self.images.by_key().keys().filter_map(|id| state.node(id));
        nodes.filter(|node| is_lasting(state, node)).take(COPIES).count().max(1)
    }

    pub(super) fn lasting_holders<'s>(
        &'s self,
        state: &'s State,
        image: &'s str,
    ) -> impl Iterator<Item = &'s Node> {
        self.holders(image)
            .filter_map(|id| state.node(id))
            .map(|node| &**node)
            .filter(|node| is_lasting(state, node))
    }

    pub(super) fn plan_copies(
        &mut self,
        state: &State,
        since: Timestamp,
        now: Timestamp,
    ) -> BTreeSet<NodeId> {
        let is_unheard = |node: &std::sync::Arc<Node>| {
            answers(state, &node.id) && !self.images.by_key().contains_key(&node.id)
        };
        let mut asked = BTreeSet::new();
        if state.nodes().len() < 2
            || now.duration_since(since) < REPORT_TIMEOUT && state.nodes().iter().any(is_unheard)
        {
            return asked;
        }
        self.copies.failures.retain(|_, (at, _)| now.duration_since(*at) < RETRY_DELAY);
        self.copies.running.retain(|_, (node, _)| answers(state, node));
        let (wanted, mut needed) = (self.wanted_copies(state), HashSet::new());
        for (spec, _) in usage::specs(state) {
            let Some(container) = &spec.task_template.container_spec else { continue };
            for image in container.images().filter(|image| is_id(image) && needed.insert(*image)) {
                let Some(node) = self.next_copy(state, &spec.name, image, wanted) else { continue };
                // With its name, the image is the base for the next version's delta.
                let name = if image == container.image_id { container.image.clone() } else { String::new() };
                self.copies.running.insert(image.to_owned(), (node.clone(), name));
                asked.insert(node);
            }
        }
        self.copies.running.retain(|image, _| needed.contains(image.as_str()));
        asked
    }

    /// Returns the node that should start to copy an image of `service` now, if any.
    fn next_copy(&self, state: &State, service: &str, image: &str, wanted: usize) -> Option<NodeId> {
        let holders: Vec<&Node> = self.lasting_holders(state, image).take(wanted).collect();
        let receivers = self.receivers.get(image).map_or(0, BTreeMap::len);
        if holders.len() + receivers >= wanted
            || self.copies.running.contains_key(image)
            || !self.holders(image).any(|node| is_ready(state, node))
        {
            return None;
        }
        let lacking = self
            .images
            .by_key()
            .iter()
            .filter(|(_, own)| !own.contains(image))
            .filter_map(|(id, _)| state.node(id));
        let fit = lacking.filter(|node| {
            is_ready(state, &node.id)
                && is_lasting(state, node)
                && !self.copies.failures.contains_key(&(image.to_owned(), node.id.clone()))
        });
        // The service's own nodes are about to pull the image, but may not have started yet.
        let tasks = state.service_named(service).into_iter().flat_map(|it| state.tasks_of_service(&it.id));
        let running: HashSet<&NodeId> =
            tasks.filter(|task| !task.status.state.is_terminal()).map(|task| &task.node_id).collect();
        // The order is stable, so that a node gets all versions of an image and they share their layers.
        let best = fit.min_by_key(|node| {
            let is_same_zone = holders.iter().any(|holder| holder.zone() == node.zone());
            (
                !running.contains(&node.id),
                is_same_zone,
                node.spec.role != NodeRole::Manager,
                node.is_reserve(),
            )
        })?;
        (self.copies.requests(&best.id).count() < MAX_COPIES_PER_NODE).then(|| best.id.clone())
    }
}
