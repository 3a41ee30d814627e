//! Decides which node gets an image from where, and when.
//!
//! The leader keeps a [`Tracker`] in memory. Nothing of it is stored: nodes report their images and transfers
//! in every session, so a new leader knows them within moments.
//!
//! - `sources` arranges the nodes that receive an image in a tree.
//! - `prefetch` has the nodes of a service pull its new images before an update stops the first task.
//! - `copies` keeps images without a registry on two nodes.
//! - `status` describes all that to users.
//!
//! Images are identified by their [keys](gantry_model::image_transfer).

mod copies;
mod prefetch;
mod sources;
mod status;

pub use crate::prefetch_gate::Prefetched;

use crate::collections::relation::Relation;
use crate::state::State;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::image_transfer::{Transfer, key};
use gantry_model::node::{NodeRole, NodeState};
use gantry_model::reference::Reference;
use gantry_model::service::ContainerSpec;
use gantry_resources::volume_move::VolumeMove;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A node reports each second while it receives an image. After this long, the transfer is forgotten.
const TRANSFER_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);
/// How long a node may fetch the images of a one-off container.
const GRANT_LIFETIME: SignedDuration = SignedDuration::from_hours(1);

/// A request to the tracker. Each variant names the type of its reply.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// [`Requests`]
    Report(Report),
    /// The result of [`Tracker::locate`].
    Locate {
        /// The image's key.
        image: String,
        /// The peers that have failed in this pull.
        excluded: Vec<NodeId>,
    },
    /// The result of [`Tracker::may_fetch`].
    Authorize {
        /// The node that asks for the image.
        node: NodeId,
        /// The image's key.
        image: String,
    },
    /// `()`. Managers only.
    Grant {
        /// The node that will run a one-off container.
        node: NodeId,
        /// The container's spec.
        spec: Box<ContainerSpec>,
    },
    /// The result of [`Tracker::status`]. Managers only.
    Status {
        /// Limits the result to one application.
        application: Option<String>,
    },
}

/// What a node tells the tracker.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The keys of all of the node's images, or `None` if they are unchanged.
    pub images: Option<BTreeSet<String>>,
    /// The images that the node is receiving.
    pub transfers: Vec<Transfer>,
    /// The [`Requests`] that have ended, each with its error if it has failed.
    pub results: BTreeMap<String, Option<String>>,
}

/// The images that the tracker wants a node to fetch, under names that identify the requests.
pub type Requests = BTreeMap<String, ContainerSpec>;

/// The leader's knowledge of where images are.
#[derive(Debug, Default)]
pub struct Tracker {
    /// The images of the nodes that have reported.
    images: Relation<NodeId, String>,
    /// The nodes that are receiving each image.
    receivers: BTreeMap<String, BTreeMap<NodeId, Receiver>>,
    /// When a receiver has last given up on a node.
    failed_at: BTreeMap<NodeId, Timestamp>,
    prefetches: BTreeMap<ServiceId, prefetch::Prefetch>,
    copies: copies::Copies,
    grants: Vec<(NodeId, ContainerSpec, Timestamp)>,
}

#[derive(Debug, Clone)]
struct Receiver {
    transfer: Transfer,
    seen_at: Timestamp,
    /// Whether a report has listed the transfer. An earlier report may still be on its way.
    is_reported: bool,
}

/// Returns the part of a spec that a node needs to pull its images.
pub(crate) fn images_of(spec: &ContainerSpec) -> ContainerSpec {
    ContainerSpec {
        image: spec.image.clone(),
        image_id: spec.image_id.clone(),
        pull_policy: spec.pull_policy,
        pull_auth: spec.pull_auth.clone(),
        mounts: spec.mounts.iter().filter(|mount| mount.r#type == "image").cloned().collect(),
        hooks: spec.hooks.clone().filter(|_| spec.init_images().next().is_some()),
        ..ContainerSpec::default()
    }
}

/// Returns whether a spec names the image `wanted`. A tag may stand for any image in its repository.
fn names(spec: &ContainerSpec, wanted: &str) -> bool {
    spec.images().any(|image| match key(image) {
        Some(key) => key == wanted,
        None => Reference::parse(image)
            .is_ok_and(|tag| wanted.split_once('@').is_some_and(|(name, _)| name == tag.familiar_name())),
    })
}

fn is_ready(state: &State, node: &NodeId) -> bool {
    state.node(node).is_some_and(|node| node.status.state == NodeState::Ready)
}

impl Tracker {
    /// Takes a node's report.
    pub fn report(&mut self, node: &NodeId, report: Report, now: Timestamp) {
        if let Some(images) = report.images {
            self.images.set(node, images);
        }
        let own = self.images.by_key().get(node);
        for (image, receivers) in &mut self.receivers {
            let has_ended = |it: &Receiver| it.is_reported || own.is_some_and(|own| own.contains(image));
            if receivers.get(node).is_some_and(has_ended)
                && report.transfers.iter().all(|it| it.image != *image)
            {
                receivers.remove(node);
            }
        }
        for mut transfer in report.transfers {
            let receivers = self.receivers.entry(transfer.image.clone()).or_default();
            // The report may be older than the last choice of a source. Only a new leader learns it from
            // here.
            if let Some(known) = receivers.get(node) {
                transfer.source.clone_from(&known.transfer.source);
            }
            receivers.insert(node.clone(), Receiver { transfer, seen_at: now, is_reported: true });
        }
        self.finish_prefetches(node, &report.results);
        self.copies.finish(node, &report.results, now);
    }

    /// Returns the images that a node should fetch.
    pub fn requests(&self, node: &NodeId) -> Requests {
        self.prefetch_requests(node).chain(self.copies.requests(node)).collect()
    }

    /// Forgets what has expired, and decides on new copies. Returns the nodes that have new [`Requests`].
    /// `since` is when this node became the leader.
    pub fn advance(&mut self, state: &State, since: Timestamp, now: Timestamp) -> BTreeSet<NodeId> {
        for node in
            Vec::from_iter(self.images.by_key().keys().filter(|node| state.node(node).is_none()).cloned())
        {
            self.images.remove(&node);
        }
        self.failed_at.retain(|_, at| now.duration_since(*at) < sources::FAILURE_MEMORY);
        self.grants.retain(|(_, _, at)| now.duration_since(*at) < GRANT_LIFETIME);
        self.receivers.retain(|_, receivers| {
            receivers.retain(|_, it| now.duration_since(it.seen_at) < TRANSFER_TIMEOUT);
            !receivers.is_empty()
        });
        self.expire_prefetches(state, now);
        self.plan_copies(state, since, now)
    }

    /// Lets a node fetch the images of a one-off container, which has no task.
    pub fn grant(&mut self, node: NodeId, spec: &ContainerSpec, now: Timestamp) {
        self.grants.push((node, images_of(spec), now));
    }

    /// Returns whether a node was assigned an image. Managers may have every image, as they may every secret.
    pub fn may_fetch(&self, state: &State, node: &NodeId, image: &str) -> bool {
        let Some(found) = state.node(node) else { return false };
        let tasks = state.tasks_of_node(node).filter(|task| !task.status.state.is_terminal());
        let moves = state.resources().all::<VolumeMove>().map(|item| item.status);
        let moves = moves.filter(|status| status.phase.is_active() && status.target == *node);
        let moving = moves.flat_map(|status| &status.services).filter_map(|name| state.service_named(name));
        let templates =
            tasks.map(|task| &*task.spec).chain(moving.map(|service| &service.spec.task_template));
        let granted = self.grants.iter().filter(|(to, ..)| to == node).map(|(_, spec, _)| spec);
        found.spec.role == NodeRole::Manager
            || templates.flat_map(|it| &it.container_spec).chain(granted).any(|spec| names(spec, image))
            || self.requests(node).values().any(|spec| names(spec, image))
    }

    /// Returns the nodes that have an image, whether or not they are available.
    fn holders<'t>(&'t self, image: &'t str) -> impl Iterator<Item = &'t NodeId> {
        self.images.keys_of(image)
    }
}
