//! Evaluates affinity and anti-affinity rules. They apply when a task is scheduled, and never evict one.

use crate::affinity::Rule;
use crate::index::{is_live, is_placed, is_unplaced};
use crate::state::State;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::Node;
use gantry_model::service::{LABEL_STACK, Service};
use gantry_model::task::Task;
use gantry_model::team::team_of;
use std::collections::BTreeSet;

/// The rules that apply to one task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Affinity {
    rules: Vec<Rule>,
    team: String,
}

impl Affinity {
    /// Collects the rules of a task's service, and the anti-affinity rules that name it.
    pub fn for_task(state: &State, task: &Task) -> Self {
        let Some(own) = state.service(&task.service_id) else { return Self::default() };
        let mut rules = state.settings(&own.id).affinity_rules().to_vec();
        // A rule of another application or owner could otherwise keep this service off every node.
        let is_trusted = |other: &Service| {
            other.id != own.id
                && other.spec.labels.get(LABEL_STACK) == own.spec.labels.get(LABEL_STACK)
                && other.spec.task_template.owner == own.spec.task_template.owner
        };
        for other in state.services.listed(Some(&state.indexes.with_affinity)).filter(|it| is_trusted(it)) {
            let theirs = state.settings(&other.id).affinity_rules().iter();
            let theirs = theirs.filter(|rule| rule.is_anti && rule.service == own.spec.name);
            rules.extend(theirs.map(|rule| Rule { service: other.spec.name.clone(), ..rule.clone() }));
        }
        let team = if rules.is_empty() { "" } else { team_of(&own.spec.labels) }.to_owned();
        Self { rules, team }
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether `node` meets all rules for the replica in `slot` of the service `own`.
    pub fn allows(&self, state: &State, own: &ServiceId, slot: u64, node: &Node) -> bool {
        self.rules.iter().all(|rule| {
            // Another team could otherwise choose this service's nodes by taking the name.
            let other =
                state.service_named(&rule.service).filter(|other| team_of(&other.spec.labels) == self.team);
            let Some(other) = other else { return rule.is_anti };
            let is_own = other.id == *own;
            let nodes = occupied_nodes(state, other, is_own.then_some(slot));
            let is_near = nodes.iter().filter_map(|id| state.node(id)).any(|it| rule_joins(rule, it, node));
            // The first replica of a service that must stay together can start anywhere.
            if rule.is_anti { !is_near } else { is_near || is_own && nodes.is_empty() }
        })
    }
}

/// Returns whether two nodes are in the same topology domain. Nodes without the label form one domain.
fn rule_joins(Rule { topology_key: key, .. }: &Rule, one: &Node, other: &Node) -> bool {
    if key.is_empty() { one.id == other.id } else { one.spec.labels.get(key) == other.spec.labels.get(key) }
}

/// Returns the nodes of a service's replicas. A member counts while it is down. `own_slot` is set if the task
/// to schedule belongs to this service, so that it does not conflict with the task that it replaces.
fn occupied_nodes<'s>(state: &'s State, service: &'s Service, own_slot: Option<u64>) -> BTreeSet<&'s NodeId> {
    if !service.members.is_empty() {
        let others = service.members.iter().filter(|member| Some(member.slot) != own_slot);
        return others.map(|member| &member.node_id).filter(|node| !node.is_empty()).collect();
    }
    let tasks = || state.tasks_of_service(&service.id);
    let pending = tasks().filter(|task| own_slot.is_some() && task.slot != 0 && is_unplaced(task));
    let replaced: BTreeSet<u64> = pending.map(|task| task.slot).collect();
    let present = tasks().filter(|task| is_placed(task) && is_live(task) && !replaced.contains(&task.slot));
    present.map(|task| &task.node_id).collect()
}
