//! Decides which version of a service receives traffic during an update. The reverse proxy, virtual IPs, DNS
//! and the routing mesh all follow this decision.

use crate::index::wanted;
use crate::staging::strategy;
use crate::state::State;
use crate::status::{is_up_to_date, serves};
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, Task, TaskState};
use gantry_model::update_strategy::StrategyKind;
use std::collections::BTreeSet;

/// The split of a service's traffic between its versions.
pub struct TrafficSplit<'s> {
    service: &'s Service,
    /// Percentage of requests for the candidate of a staged update.
    pub candidate_weight: u8,
    /// The slots in which a rolling update's new task is serving. The old task stays on standby during the
    /// monitor period. If both served, a page from one version could request its scripts from the other.
    switched: BTreeSet<SlotKey>,
}

impl<'s> TrafficSplit<'s> {
    pub fn new(state: &'s State, service: &'s Service) -> Self {
        let mut split = Self { service, candidate_weight: 0, switched: BTreeSet::new() };
        if service.staged_update.is_some() {
            let strategy = strategy(&service.spec);
            // A canary that has failed gets no more traffic, even if its tasks restart.
            if strategy.kind == StrategyKind::Canary && (service.is_updating() || service.awaits_promotion())
            {
                split.candidate_weight = strategy.weight;
            }
        } else if service.is_updating() {
            let new = state
                .tasks_of_service(&service.id)
                .filter(|task| task.spec_version == service.spec_version && serves(state, task));
            split.switched = new.map(|task| task.slot_key()).collect();
        }
        split
    }

    /// Returns whether a task's version may receive new connections.
    pub fn admits(&self, task: &Task) -> bool {
        let is_current = task.spec_version == self.service.spec_version;
        if self.service.is_candidate(task) {
            is_current && self.candidate_weight > 0
        } else {
            is_current || !self.switched.contains(&task.slot_key()) && !self.is_discarded(task)
        }
    }

    /// Returns whether a task is left over from an aborted update. On an unresponsive node it keeps running,
    /// and must not become a backend of last resort.
    fn is_discarded(&self, task: &Task) -> bool {
        !wanted(task)
            && task.status.state == TaskState::Running
            && !is_up_to_date(self.service, task)
            && self.service.previous_spec.as_ref().is_none_or(|previous| *task.spec != previous.task_template)
    }
}
