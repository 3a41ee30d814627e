//! Moves each machine of a pool through its phases.

use super::{BACKOFF, PROVIDER_TIMEOUT, Pool};
use crate::index::holds_resources;
use crate::state::State;
use crate::{Change, Object, reservation};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, MaintenanceCause, Node, NodeDescription, NodeRole, NodeState};
use gantry_model::task::Task;
use gantry_model::task_volume::LocalVolume;
use gantry_model::time::Time;
use gantry_resources::node_pool::{Machine, MachinePhase, MachineTemplate, POOL_LABEL};
use gantry_resources::node_rollout::{self, NodeRollout};
use gantry_resources::volume::Volume;
use gantry_resources::volume_standby::VolumeStandby;
use std::collections::{BTreeSet, HashMap};

/// If more machines than this are unhealthy, and they are the majority of the pool, the cause is probably the
/// network or the managers. New machines would not help.
const MAX_UNHEALTHY: usize = 3;

/// Gives a node time to report a new volume, and the image tracker time to notice the drain.
const MIN_DRAIN_SECONDS: u64 = 3;

/// Updates a pool's status, and returns the changes to its nodes.
pub(super) fn advance(
    state: &State,
    pool: &mut Pool<'_>,
    needed_for_images: &BTreeSet<String>,
) -> Vec<Change> {
    pool.status.list_error = pool.report.list_error.clone().unwrap_or_default();
    pool.status.template.take_if(|template| template.options != pool.spec.options);
    pool.status.backoff_until.take_if(|until| pool.now >= *until);
    record_listed(pool);
    let mut changes = Vec::new();
    for (name, mut machine) in std::mem::take(&mut pool.status.machines) {
        let is_gone = pool.report.is_gone(&name);
        match machine.phase {
            MachinePhase::Creating => changes.extend(await_node(state, pool, &name, &mut machine, is_gone)),
            MachinePhase::Running | MachinePhase::Draining => {
                observe(state, pool, &name, &mut machine);
                changes.extend(state.node(&machine.node_id).and_then(|node| relabel(pool, node)));
            }
            MachinePhase::Deleting => {
                // A machine that was given up may have joined since, and its node must go too.
                if machine.node_id.is_empty() {
                    let late = new_node(state, &name, pool.metadata.created_at)
                        .filter(|it| it.spec.availability == Availability::Pause);
                    machine.node_id = late.map(|node| node.id.clone()).unwrap_or_default();
                }
                if is_gone && pool.report.deleted.contains(&name) && state.node(&machine.node_id).is_none() {
                    continue;
                }
                pool.report.errors.get(&name).into_iter().for_each(|error| machine.message.clone_from(error));
            }
            MachinePhase::Unknown if is_gone => continue,
            MachinePhase::Unknown => {}
        }
        pool.status.machines.insert(name, machine);
    }
    shrink(state, pool, needed_for_images);
    changes
}

/// Records the machines that the provider lists but the status does not have.
fn record_listed(pool: &mut Pool<'_>) {
    let (status, prefix) = (&mut pool.status, format!("{}-", pool.metadata.name));
    let issued = status.last_number;
    for name in pool.report.machines.keys().filter(|name| !pool.report.deleted.contains(*name)) {
        if status.machines.contains_key(name) {
            continue;
        }
        let number = name.strip_prefix(&prefix).and_then(|it| it.parse::<u32>().ok()).map(u64::from);
        let (phase, message) = match number {
            Some(number) if number <= issued => (MachinePhase::Deleting, "it appeared after it was given up"),
            // After a restore from an older backup, such a machine may have data.
            _ => (MachinePhase::Unknown, "this pool has no record of creating it; delete it at the provider"),
        };
        status.last_number = status.last_number.max(number.unwrap_or(0));
        status
            .machines
            .insert(name.clone(), Machine { message: message.into(), ..Machine::new(phase, pool.now) });
    }
}

/// Returns the worker with the hostname `name` that has joined after `since` and belongs to no pool yet.
fn new_node<'s>(state: &'s State, name: &str, since: Option<Time>) -> Option<&'s Node> {
    let is_new = |node: &&Node| {
        node.description.hostname == name
            && node.spec.role == NodeRole::Worker
            && node.created_at >= since
            && !node.spec.labels.contains_key(POOL_LABEL)
    };
    state.nodes().iter().map(AsRef::as_ref).filter(is_new).max_by_key(|node| node.created_at)
}

fn await_node(
    state: &State,
    pool: &mut Pool<'_>,
    name: &str,
    machine: &mut Machine,
    is_gone: bool,
) -> Option<Change> {
    if let Some(node) =
        new_node(state, name, Some(machine.since)).filter(|it| it.status.state == NodeState::Ready)
    {
        *machine = Machine { node_id: node.id.clone(), ..Machine::new(MachinePhase::Running, pool.now) };
        pool.status.create_error.clear();
        // A machine joins paused, so that it gets no task before it has the pool's labels.
        let mut node = node.clone();
        node.spec.availability = Availability::Active;
        pool.status.template = Some(template(pool, &node));
        return relabel(pool, &node);
    }
    let error = if let Some(error) = pool.report.errors.get(name) {
        error.clone()
    } else if pool.has_passed(Some(machine.since), pool.spec.join_timeout_seconds) {
        "it did not join the cluster in time".to_owned()
    } else if is_gone && pool.has_passed(Some(machine.since), PROVIDER_TIMEOUT.as_secs()) {
        // The leader may have died before it could request the machine, which is not the provider's fault.
        *machine = Machine::new(MachinePhase::Deleting, pool.now);
        return None;
    } else {
        return None;
    };
    pool.status.create_error = format!("{name}: {error}");
    pool.status.backoff_until = Some(pool.now.after(BACKOFF));
    *machine = Machine { message: error, ..Machine::new(MachinePhase::Deleting, pool.now) };
    None
}

/// Adds the pool's labels to a node. Labels that an operator has added stay.
fn relabel(pool: &Pool<'_>, node: &Node) -> Option<Change> {
    let mut labels = node.spec.labels.clone();
    labels.extend(pool.spec.labels.clone());
    labels.insert(POOL_LABEL.to_owned(), pool.metadata.name.clone());
    (labels != node.spec.labels).then(|| {
        let mut node = node.clone();
        node.spec.labels = labels;
        Change::replace(Object::Node(Box::new(node)))
    })
}

fn is_down(node: &Node) -> bool {
    matches!(node.status.state, NodeState::Down | NodeState::Disconnected)
}

fn is_global(state: &State, task: &Task) -> bool {
    state.service(&task.service_id).is_some_and(|service| service.spec.mode.is_by_node())
}

fn template(pool: &Pool<'_>, node: &Node) -> MachineTemplate {
    let NodeDescription { platform, resources, engine, .. } = node.description.clone();
    let options = pool.spec.options.clone();
    MachineTemplate { options, platform, resources, engine_labels: engine.labels, devices: engine.devices }
}

/// Returns whether a node is expected to be empty or down, and to return.
fn is_in_maintenance(state: &State, node: &Node) -> bool {
    let rollout = state.resources().get::<NodeRollout>(node_rollout::NAME).and_then(|it| it.status.active());
    node.maintenance.as_ref().is_some_and(|it| it.cause != MaintenanceCause::Deletion)
        || rollout.is_some_and(|it| it.node_id == node.id)
}

fn observe(state: &State, pool: &Pool<'_>, name: &str, machine: &mut Machine) {
    let node = state.node(&machine.node_id);
    let is_busy =
        state.tasks_of_node(&machine.node_id).any(|it| holds_resources(it) && !is_global(state, it));
    let is_down = node.is_none_or(|node| is_down(node) || node.data_path_down);
    let is_planned = node.is_some_and(|node| is_in_maintenance(state, node));
    let is_unhealthy = !is_planned && (is_down || pool.report.machines.get(name) == Some(&false));
    if let Some(volumes) = node.and_then(|node| node.volumes.as_ref()) {
        machine.has_data = volumes.values().any(|volume| matches!(volume, LocalVolume::Data(_)));
    }
    machine.idle_since = machine.idle_since.or(Some(pool.now)).filter(|_| !is_busy && !is_planned);
    machine.unhealthy_since = machine.unhealthy_since.or(Some(pool.now)).filter(|_| is_unhealthy);
}

/// Drains and deletes the machines that are broken, beyond the maximum, or idle.
fn shrink(state: &State, pool: &mut Pool<'_>, needed_for_images: &BTreeSet<String>) {
    let is_node = |machine: &Machine| matches!(machine.phase, MachinePhase::Running | MachinePhase::Draining);
    let machines = pool.status.machines.iter().filter(|(_, machine)| is_node(machine));
    let mut machines: Vec<(String, Machine)> =
        machines.map(|(name, it)| (name.clone(), it.clone())).collect();
    // Keep the choice stable, so that a drain is not abandoned for another.
    machines.sort_by_cached_key(|(_, it)| {
        (!pool.is_broken(it), it.phase != MachinePhase::Draining, state.tasks_of_node(&it.node_id).count())
    });
    let unhealthy = machines.iter().filter(|(_, it)| it.unhealthy_since.is_some()).count();
    let is_outage = unhealthy > MAX_UNHEALTHY && unhealthy * 2 > machines.len();
    let starting = pool.status.machines.values().filter(|it| it.phase == MachinePhase::Creating).count();
    let mut excess = (machines.len() + starting).saturating_sub(pool.max());
    let healthy = machines.iter().filter(|(_, it)| !pool.is_broken(it)).count();
    let mut spare = (healthy + starting).saturating_sub(pool.min());
    let bound = bound_data(state);
    for (name, mut machine) in machines {
        let (node, is_broken) = (state.node(&machine.node_id), pool.is_broken(&machine));
        let is_unlisted = pool.report.is_gone(&name);
        let reason = if node.is_none() {
            Some("its node was removed")
        } else if machine.unhealthy_since.is_some() && is_unlisted {
            Some("the provider no longer has it")
        } else if excess > 0 {
            Some(if pool.is_removed() { "the pool is being removed" } else { "the pool exceeds its maximum" })
        } else if is_broken && !is_outage {
            Some("it is unhealthy")
        } else {
            let is_idle = pool.has_passed(machine.idle_since, pool.spec.idle_timeout_seconds);
            (is_idle && spare > 0 && machine.unhealthy_since.is_none()).then_some("it is idle")
        };
        let obstacle = bound.get(&machine.node_id).cloned().or_else(|| match node {
            Some(node) => obstacle(state, node, &machine).map(str::to_owned),
            None => (machine.has_data && !is_unlisted)
                .then(|| "it has a volume with data; delete it at the provider".to_owned()),
        });
        let phase;
        (phase, machine.message) = match (reason, obstacle) {
            (None, _) if is_broken => {
                (MachinePhase::Running, "kept, because most of the pool is unhealthy".into())
            }
            (None, _) => (MachinePhase::Running, String::new()),
            (Some(reason), Some(obstacle)) => (MachinePhase::Running, format!("{reason}, but {obstacle}")),
            (Some(reason), None) => {
                excess = excess.saturating_sub(1);
                spare = spare.saturating_sub(usize::from(!is_broken));
                let is_drained = machine.phase == MachinePhase::Draining
                    && pool.has_passed(Some(machine.since), MIN_DRAIN_SECONDS)
                    && node.is_none_or(|node| is_drained(state, node))
                    && !needed_for_images.contains(&name);
                (if is_drained { MachinePhase::Deleting } else { MachinePhase::Draining }, reason.to_owned())
            }
        };
        if machine.phase != phase {
            (machine.phase, machine.since) = (phase, pool.now);
        }
        pool.status.machines.insert(name, machine);
    }
}

fn is_drained(state: &State, node: &Node) -> bool {
    let is_stopping = |task: &Task| !task.is_attachment() && holds_resources(task);
    node.availability() == Availability::Drain
        && (is_down(node) || !state.tasks_of_node(&node.id).any(|task| is_stopping(task)))
}

/// Describes the data that the store has recorded for each node. The records outlive a removed node.
fn bound_data(state: &State) -> HashMap<NodeId, String> {
    let volumes =
        state.resources().all::<Volume>().map(|it| (&it.spec.node_id, Volume::describe(&it.metadata.name)));
    let copies = state.resources().all::<VolumeStandby>();
    let copies = copies.map(|it| (&it.status.node_id, format!("the standby copy of {}", it.metadata.name)));
    let members = state.persistent_services().flat_map(|service| {
        service.members.iter().map(|member| (&member.node_id, format!("a member of {}", service.spec.name)))
    });
    let mut all: Vec<_> = volumes.chain(copies).chain(members).filter(|(node, _)| !node.is_empty()).collect();
    all.sort();
    all.into_iter().map(|(node, what)| (node.clone(), format!("it holds {what}"))).collect()
}

/// Returns why a node must not be deleted, apart from [`bound_data`].
fn obstacle(state: &State, node: &Node, machine: &Machine) -> Option<&'static str> {
    if node.spec.role == NodeRole::Manager || node.manager_status.is_some() {
        Some("it is a manager")
    } else if machine.has_data {
        Some("it has a volume with data")
    } else if reservation::on_node(state, &node.id).next().is_some() {
        Some("a scheduler has a reservation on it")
    } else {
        is_in_maintenance(state, node).then_some("it is in maintenance")
    }
}
