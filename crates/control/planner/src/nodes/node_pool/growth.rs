//! Decides how many machines the pending tasks need, by running the scheduler with imaginary nodes.

use super::Pool;
use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::eligibility::{Eligibility, eligibility};
use crate::index::holds_resources;
use crate::state::State;
use crate::{Ids, ObjectRef, scheduler};
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeState};
use gantry_model::service::ServiceMode;
use gantry_model::task::PendingCause;
use gantry_resources::node_pool::{MachinePhase, POOL_LABEL};
use jiff::Timestamp;
use std::time::Duration;

/// A task that has waited less may get the capacity of one that is stopping.
const PENDING_DELAY: Duration = Duration::from_secs(5);

/// Requests machines from `pools`, in order, as long as each one would get a pending task.
pub(super) fn for_pending_tasks(state: &State, pools: &mut [Pool<'_>], now: Timestamp, ids: &mut Ids) {
    let mut draft = Draft::new(state, now, ids);
    let is_waiting = state.unplaced().any(|task| {
        task.status.pending_cause == Some(PendingCause::NoNode)
            && draft.passed(task.created_at, PENDING_DELAY)
    });
    if !is_waiting || !pools.iter().any(Pool::can_grow) {
        return;
    }
    for pool in &*pools {
        // A machine that has joined in this plan is still paused in `state`.
        let coming = pool.status.machines.iter().filter(|(_, machine)| {
            machine.phase == MachinePhase::Creating
                || machine.phase == MachinePhase::Running && machine.since == pool.now
        });
        for (name, _) in coming {
            add_node(&mut draft, pool, name);
        }
    }
    scheduler::schedule(&mut draft);
    for pool in pools {
        while pool.can_grow() {
            let id = add_node(&mut draft, pool, &pool.next_name());
            scheduler::schedule(&mut draft);
            if !draft.state.tasks_of_node(&id).any(|task| holds_resources(task)) {
                draft.delete(ObjectRef::Node(id));
                break;
            }
            pool.request();
        }
    }
}

/// Adds the node that a new machine would become. If its size is unknown, it takes any amount, so that the
/// pool creates one machine and learns the size from it.
fn add_node(draft: &mut Draft<'_>, pool: &Pool<'_>, name: &str) -> NodeId {
    let id = NodeId::parse(draft.ids.resource().as_str()).unwrap_or_default();
    let mut node = Node { id: id.clone(), ..Node::default() };
    node.status.state = NodeState::Ready;
    node.spec.labels.clone_from(&pool.spec.labels);
    node.spec.labels.insert(POOL_LABEL.to_owned(), pool.metadata.name.clone());
    let description = &mut node.description;
    name.clone_into(&mut description.hostname);
    if let Some(template) = &pool.status.template {
        (description.platform, description.resources) =
            (template.platform.clone(), template.resources.clone());
        description.engine.labels.clone_from(&template.engine_labels);
        description.engine.devices.clone_from(&template.devices);
    } else {
        let manager = draft.state.nodes().iter().find(|node| node.manager_status.is_some());
        description.platform = manager.map(|node| node.description.platform.clone()).unwrap_or_default();
        let resources = &mut description.resources;
        [resources.nano_cpus, resources.memory_bytes, resources.disk_bytes] = [i64::MAX / 4; 3];
    }
    // The tasks of global services would be there first.
    for service in draft.state.persistent_services().filter(|it| it.spec.mode == ServiceMode::Global) {
        let template = &service.spec.task_template;
        let constraints = Constraints::from_placement(&template.placement);
        if constraints.is_ok_and(|it| eligibility(&node, service, &it) == Eligibility::Open) {
            let (reserved, resources) =
                (template.reserved().unwrap_or_default(), &mut node.description.resources);
            resources.nano_cpus = resources.nano_cpus.saturating_sub(reserved.nano_cpus);
            resources.memory_bytes = resources.memory_bytes.saturating_sub(reserved.memory_bytes);
        }
    }
    draft.put_node(node);
    id
}
