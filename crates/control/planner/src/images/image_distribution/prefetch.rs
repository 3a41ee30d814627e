//! Prefetching: before an update replaces the first running task, the nodes of all running tasks pull the new
//! images at the same time.
//!
//! The planner holds the update back and asks for a prefetch ([`crate::prefetch_gate`]). The tracker carries
//! it out. A node that fails does not block the update, because its task will report the same error.

use super::{Tracker, images_of};
use crate::prefetch_gate::{Prefetched, outdated};
use crate::state::State;
use crate::status::answers;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::image_transfer::key;
use gantry_model::service::{ContainerSpec, Service};
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// How long an update waits for slow nodes. They keep pulling afterward.
const TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// How long a new leader waits for a node's first report.
const REPORT_TIMEOUT: SignedDuration = SignedDuration::from_secs(2);

#[derive(Debug)]
pub(super) struct Prefetch {
    version: u64,
    spec: ContainerSpec,
    pending: BTreeSet<NodeId>,
    started_at: Timestamp,
}

fn request_name(service: &ServiceId, version: u64) -> String {
    format!("{service}/{version}")
}

impl Tracker {
    /// Starts the prefetch for a service's current spec, unless it has started. Returns the nodes that have a
    /// new request.
    pub fn prefetch(&mut self, state: &State, id: &ServiceId, now: Timestamp) -> BTreeSet<NodeId> {
        let is_new = |service: &&std::sync::Arc<Service>| {
            self.prefetches.get(id).is_none_or(|it| it.version != service.spec_version)
        };
        let Some(service) = state.service(id).filter(is_new) else { return BTreeSet::new() };
        let spec = service.spec.task_template.container_spec.as_ref().map(images_of).unwrap_or_default();
        let keys: Vec<Option<String>> = spec.images().map(key).collect();
        let has_all =
            |own: &BTreeSet<String>| keys.iter().all(|key| key.as_ref().is_some_and(|key| own.contains(key)));
        let mut pending: BTreeSet<NodeId> =
            outdated(state, service).map(|task| task.node_id.clone()).collect();
        pending.retain(|node| answers(state, node) && !self.images.by_key().get(node).is_some_and(has_all));
        let prefetch =
            Prefetch { version: service.spec_version, spec, pending: pending.clone(), started_at: now };
        self.prefetches.insert(id.clone(), prefetch);
        pending
    }

    /// Returns the input for [`crate::Planner::set_prefetched`].
    pub fn prefetched(&self, now: Timestamp) -> Prefetched {
        let ended = self
            .prefetches
            .iter()
            .filter(|(_, it)| it.pending.is_empty() || now.duration_since(it.started_at) >= TIMEOUT);
        ended.map(|(id, it)| (id.clone(), it.version)).collect()
    }

    pub(super) fn prefetch_requests<'t>(
        &'t self,
        node: &'t NodeId,
    ) -> impl Iterator<Item = (String, ContainerSpec)> {
        let own = self.prefetches.iter().filter(|(_, it)| it.pending.contains(node));
        own.map(|(id, it)| (request_name(id, it.version), it.spec.clone()))
    }

    pub(super) fn finish_prefetches(&mut self, node: &NodeId, results: &BTreeMap<String, Option<String>>) {
        for (id, prefetch) in self.prefetches.iter_mut().filter(|_| !results.is_empty()) {
            if results.contains_key(&request_name(id, prefetch.version)) {
                prefetch.pending.remove(node);
            }
        }
    }

    pub(super) fn expire_prefetches(&mut self, state: &State, now: Timestamp) {
        self.prefetches.retain(|id, prefetch| {
            let service = state.service(id).filter(|it| it.spec_version == prefetch.version);
            let nodes: BTreeSet<&NodeId> =
                service.into_iter().flat_map(|it| outdated(state, it)).map(|task| &task.node_id).collect();
            let is_early = now.duration_since(prefetch.started_at) < REPORT_TIMEOUT;
            prefetch.pending.retain(|node| {
                nodes.contains(node)
                    && answers(state, node)
                    && (is_early || self.images.by_key().contains_key(node))
            });
            !nodes.is_empty()
        });
    }
}
