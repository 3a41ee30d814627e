//! Scheduling of handover successors.
//!
//! A successor inherits sockets or state from the running task in its slot, so it must run on the same node.
//! With sockets, it also shares the predecessor's sandbox: its network namespace, addresses and host ports.

use super::filter::{Failures, Filter, NodeWithLoad, Requirements};
use super::node_cache::NodeCache;
use super::quota::QuotaCheck;
use super::{Group, PendingStatus, addressed, assign, joining, wait};
use crate::allocator::{TaskNetworks, lacks_ingress_address};
use crate::draft::Draft;
use crate::index::is_live;
use crate::state::State;
use crate::table::Handle;
use crate::unallocated::Unallocated;
use crate::volume;
use gantry_model::id::ServiceId;
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::task::{SlotKey, Task, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Removes the successors from `group` and assigns each to its predecessor's node, or marks it pending.
pub(super) fn place_successors(
    draft: &mut Draft<'_>,
    field: &mut NodeCache,
    service: &ServiceId,
    group: &mut Group,
) {
    let first = group.first(draft).filter(|task| !task.spec.handover.is_empty());
    let Some(first) = first.filter(|_| draft.blocked(service).is_none()) else { return };
    let (mut needs, joining) = (Requirements::for_task(&draft.state, first), joining(draft, service, first));
    // A successor uses the volumes of its predecessor.
    needs.disk.clear();
    let mut allowance = QuotaCheck::for_task(&draft.state, first);
    let runs = |task: &&Arc<Task>| is_live(task) && task.status.state == TaskState::Running;
    let mut running: Vec<&Arc<Task>> = draft.state.tasks_of_service(service).filter(runs).collect();
    running.sort_unstable_by_key(|task| task.created_at);
    let newest: BTreeMap<SlotKey, Arc<Task>> =
        running.into_iter().map(|task| (task.slot_key(), Arc::clone(task))).collect();
    for tasks in [&mut group.bound, &mut group.free] {
        tasks.retain(|handle| {
            let Some(successor) = Successor::for_task(&draft.state, *handle, &newest, &needs) else {
                return true;
            };
            if super::init::admits(draft, *handle) && allowance.admits(draft, field, *handle) {
                successor.place(draft, field, &needs, &joining);
            }
            false
        });
    }
}

struct Successor {
    handle: Handle,
    node: Arc<Node>,
    /// The predecessor, if the two tasks share a sandbox.
    host: Option<Arc<Task>>,
}

impl Successor {
    /// Finds the running task that a new task will take over from. Returns `None` if the new task has nothing
    /// to inherit, or if the new task must run on a different node.
    fn for_task(
        state: &State,
        handle: Handle,
        running: &BTreeMap<SlotKey, Arc<Task>>,
        needs: &Requirements,
    ) -> Option<Self> {
        let task = state.tasks.at(handle)?;
        let old = running.get(&task.slot_key())?;
        let node = state.node(&old.node_id)?;
        let suits = node.status.state == NodeState::Ready
            && node.availability() != Availability::Drain
            && volume::locate(state, task).is_ok_and(|data| data.is_none_or(|data| data.node.id == node.id))
            && Filter::STATIC.into_iter().all(|filter| filter.passes(needs, NodeWithLoad::new(state, node)));
        let host = fits_shared_sandbox(state, old, task).then(|| Arc::clone(old));
        let gets_state = task.spec.handover.state.is_some() && old.spec.handover.state.is_some();
        (suits && (host.is_some() || gets_state)).then(|| Self { handle, node: Arc::clone(node), host })
    }

    fn place(
        self,
        draft: &mut Draft<'_>,
        field: &mut NodeCache,
        needs: &Requirements,
        joining: &Result<TaskNetworks, Unallocated>,
    ) {
        if let Some(reason) = self.obstacle(&draft.state, needs) {
            return wait(draft, self.handle, PendingStatus::for_node(&reason), Vec::new());
        }
        let attachments = match (&self.host, draft.state.tasks.at(self.handle)) {
            (Some(host), Some(task)) => {
                let task = Task { inherited_sandbox: host.shared_sandbox().cloned(), ..Task::clone(task) };
                draft.put_task(task);
                Some(host.networks_attachments.clone())
            }
            _ => addressed(draft, joining, self.handle),
        };
        let Some(attachments) = attachments else { return };
        assign(draft, self.handle, &self.node, needs, attachments);
        field.count(&self.node.id, needs);
    }

    /// Returns why the node cannot run the successor now. Ignores the per-node replica limit. Also ignores
    /// host port conflicts if the successor shares its predecessor's sandbox.
    fn obstacle(&self, state: &State, needs: &Requirements) -> Option<String> {
        let ports = self.host.is_none().then_some(Filter::HostPorts);
        let mut filters = [Filter::Ready, Filter::Resources].into_iter().chain(ports);
        let mut failures = Failures::default();
        let failed = filters.find(|filter| !filter.passes(needs, NodeWithLoad::new(state, &self.node)))?;
        failures.count(failed, needs, &self.node);
        let node = &self.node.description.hostname;
        Some(format!("{}: handover requires the new task to run on node {node}", failures.explain()))
    }
}

/// Returns whether `new` can reuse the network namespace of `old`.
fn fits_shared_sandbox(state: &State, old: &Task, new: &Task) -> bool {
    fn sysctls(task: &Task) -> impl Iterator<Item = (&String, &String)> {
        let all = task.spec.container_spec.iter().flat_map(|container| &container.sysctls);
        all.filter(|(key, _)| key.starts_with("net."))
    }
    let rates = |task: &Task| task.spec.class.as_ref().map(|class| class.network).unwrap_or_default();
    old.shared_sandbox().is_some()
        && new.shared_sandbox().is_some()
        && new.networks_attachments.is_empty()
        && old.spec.networks == new.spec.networks
        && old.host_ports == new.host_ports
        && rates(old) == rates(new)
        && sysctls(old).eq(sysctls(new))
        && state.service(&new.service_id).is_some_and(|service| !lacks_ingress_address(state, service, old))
}
