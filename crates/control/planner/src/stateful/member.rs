//! Facts about the members of a stateful service: names, readiness, roles and the disruption budget.
//!
//! The private `orchestrator` creates and removes members, and the `scheduler` gives them nodes and
//! addresses.

use crate::allocator::host_of;
use crate::index::{is_live, is_placed};
use crate::state::State;
use crate::status::{answers, serves};
use gantry_model::id::NodeId;
use gantry_model::member::{
    HealthReport, Member, MemberAddresses, MemberInfo, MemberView, PRIMARY, Reservation, StartReason,
};
use gantry_model::node::{Availability, Node};
use gantry_model::service::{Service, ServiceMode, ServiceSpec};
use gantry_model::task::{Task, TaskState};
use gantry_resources::application::LABEL_SERVICE;
use std::collections::{BTreeMap, BTreeSet};

/// The number of members that a starting member is given as seeds.
const MAX_SEEDS: usize = 3;

/// Returns the prefix of the members' names: the service's key in its Compose file, or else its name.
pub fn prefix(service: &Service) -> &str {
    service.spec.labels.get(LABEL_SERVICE).unwrap_or(&service.spec.name)
}

/// Returns the name of a member, such as `db-2`, or of another service's replica, such as `web.2`.
pub fn name(service: &Service, slot: u64) -> String {
    match service.spec.is_stateful() {
        true => format!("{}-{slot}", prefix(service)),
        false => format!("{}.{slot}", service.spec.name),
    }
}

/// Returns the slots of a service's members, or of its replicas if it is not stateful.
pub(crate) fn slots(state: &State, service: &Service) -> BTreeSet<u64> {
    if service.spec.is_stateful() {
        return service.members.iter().map(|member| member.slot).collect();
    }
    let tasks = state.tasks_of_service(&service.id).filter(|task| task.desired_state < TaskState::Remove);
    tasks.filter(|task| !service.has_stopped(task)).map(|task| task.slot).collect()
}

/// Returns the running, healthy task of each slot that has one.
pub(crate) fn ready<'s>(state: &'s State, service: &Service) -> BTreeMap<u64, &'s Task> {
    let tasks = state.tasks_of_service(&service.id).filter(|task| serves(state, task));
    tasks.map(|task| (task.slot, &**task)).collect()
}

/// Returns the role of each ready member that reports one.
///
/// An old primary that is frozen or cut off cannot report that it has lost its role. The role `primary`
/// therefore belongs only to the member that claimed it last.
pub(crate) fn roles<'s>(state: &'s State, service: &Service) -> BTreeMap<u64, &'s str> {
    let ready = ready(state, service);
    let claims = ready.values().filter(|task| task.role() == Some(PRIMARY));
    let primary = claims.max_by_key(|task| (task.version, task.slot)).map(|task| task.slot);
    let roles = ready.into_iter().filter_map(|(slot, task)| Some((slot, task.role()?)));
    roles.filter(|(slot, role)| *role != PRIMARY || Some(*slot) == primary).collect()
}

/// Returns why the disruption budget does not allow stopping the replica in `slot`, or `None` if it does.
///
/// Updates, drains, maintenance windows, volume moves and plans all ask this before they stop a replica.
pub fn budget_obstacle(state: &State, service: &Service, slot: u64) -> Option<String> {
    let ready = ready(state, service);
    if !ready.contains_key(&slot) {
        return None;
    }
    let budget = state.settings(&service.id).valid_stateful().map_or(1, |spec| spec.max_unavailable);
    let others = slots(state, service).into_iter().filter(|slot| !ready.contains_key(slot));
    let unavailable: Vec<String> = others.map(|slot| name(service, slot)).collect();
    (unavailable.len() >= budget as usize).then(|| {
        format!(
            "the disruption budget of {budget} does not allow stopping {} while {} not ready",
            name(service, slot),
            match &unavailable[..] {
                [one] => format!("{one} is"),
                [first, rest @ ..] => format!("{first} and {} more are", rest.len()),
                [] => "others are".to_owned(),
            }
        )
    })
}

/// Returns whether a task runs on a node that is being drained.
pub(crate) fn is_drained(state: &State, task: &Task) -> bool {
    is_placed(task)
        && state.node(&task.node_id).is_some_and(|node| node.availability() == Availability::Drain)
}

/// Returns what `task` is told when it starts on `node`.
pub(crate) fn info(
    state: &State,
    service: &Service,
    member: &Member,
    task: &Task,
    node: &Node,
) -> MemberInfo {
    let ready = ready(state, service);
    let is_first = member.start_reason == StartReason::Bootstrap;
    let external =
        state.settings(&service.id).valid_stateful().map(|spec| spec.seeds.clone()).unwrap_or_default();
    // A Cassandra node that is its own seed does not fetch its data from the others.
    let mut seeds: Vec<&Member> =
        service.members.iter().filter(|it| is_first || it.slot != member.slot).collect();
    seeds.sort_by_key(|it| (!ready.contains_key(&it.slot), it.start_reason != StartReason::Restart));
    if seeds.is_empty() && external.is_empty() {
        seeds.push(member);
    }
    let addresses = task.networks_attachments.iter().flat_map(|attachment| &attachment.addresses);
    MemberInfo {
        prefix: prefix(service).to_owned(),
        address: addresses.filter_map(|address| crate::subnet::address_of(address)).next(),
        slots: service.members.iter().map(|member| member.slot).collect(),
        seeds: seeds.iter().take(MAX_SEEDS).map(|it| name(service, it.slot)).chain(external).collect(),
        start_reason: member.start_reason,
        replaced_address: member.replaced_address,
        node_address: host_of(&node.status.addr),
    }
}

/// Copies the addresses and reservations of the members' live tasks into the members. A member without a live
/// task keeps what it has. During an update, a member holds what either of its two tasks needs.
pub(crate) fn record_tasks(state: &State, service: &mut Service) {
    let mut by_slot: BTreeMap<u64, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of_service(&service.id).filter(|task| is_placed(task) && is_live(task)) {
        by_slot.entry(task.slot).or_default().push(task);
    }
    for member in &mut service.members {
        let Some(tasks) = by_slot.get_mut(&member.slot) else { continue };
        tasks.sort_by_key(|task| std::cmp::Reverse(task.created_at));
        let (mut reservation, mut addresses) = (Reservation::default(), Vec::<MemberAddresses>::new());
        for task in tasks.iter() {
            let reserved = task.spec.reserved().unwrap_or_default();
            reservation.nano_cpus = reservation.nano_cpus.max(reserved.nano_cpus);
            reservation.memory_bytes = reservation.memory_bytes.max(reserved.memory_bytes);
            let ports = task.host_ports.iter().filter(|port| port.published_port != 0);
            reservation.ports.extend(ports.map(|port| (port.protocol, port.published_port)));
            for it in task.networks_attachments.iter().filter(|it| !it.addresses.is_empty()) {
                if addresses.iter().all(|known| known.network_id != it.network_id) {
                    addresses.push(MemberAddresses {
                        network_id: it.network_id.clone(),
                        addresses: it.addresses.clone(),
                    });
                }
            }
        }
        (member.reservation, member.addresses) = (reservation, addresses);
    }
}

/// Returns the members that keep running on a drained node, each with the reason.
pub fn blocked_drains<'s>(
    state: &'s State,
    service: &'s Service,
) -> impl Iterator<Item = (u64, String)> + 's {
    let tasks = if service.members.is_empty() { BTreeMap::new() } else { ready(state, service) };
    let drained = tasks.into_iter().filter(|(_, task)| is_drained(state, task));
    drained.filter_map(|(slot, _)| Some((slot, budget_obstacle(state, service, slot)?)))
}

/// Returns what the health check of each running member reports, even if it fails.
pub fn reports<'s>(state: &'s State, service: &Service) -> BTreeMap<u64, &'s HealthReport> {
    let tasks = state.tasks_of_service(&service.id).filter(|it| is_live(it) && answers(state, &it.node_id));
    tasks.filter_map(|task| Some((task.slot, task.report()?))).collect()
}

/// Returns a node that has several members of a service, and their names. Returns `None` if the cluster has
/// too few nodes to avoid that.
pub fn shared_node<'s>(state: &State, service: &'s Service) -> Option<(&'s NodeId, Vec<String>)> {
    let mut by_node: BTreeMap<&NodeId, Vec<String>> = BTreeMap::new();
    for member in service.members.iter().filter(|it| !it.node_id.is_empty()) {
        by_node.entry(&member.node_id).or_default().push(name(service, member.slot));
    }
    by_node.into_iter().find(|(_, names)| names.len() > 1 && state.nodes().len() >= service.members.len())
}

/// Lists the members that a service would lose with the spec `new`. Scaling to zero only stops them.
pub(crate) fn removed_by(service: &Service, new: &ServiceSpec) -> Option<String> {
    let ServiceMode::Replicated { replicas: kept @ 1.. } = new.mode else { return None };
    let is_fewer = matches!(service.spec.mode, ServiceMode::Replicated { replicas } if replicas > kept);
    let removed = service.members.iter().filter(|it| is_fewer && it.slot > kept);
    Some(Vec::from_iter(removed.map(|it| name(service, it.slot))).join(", ")).filter(|it| !it.is_empty())
}

/// Returns the API representation of a service's members.
pub fn views(state: &State, service: &Service) -> Vec<MemberView> {
    let (ready, roles, reports) = (ready(state, service), roles(state, service), reports(state, service));
    let mut blocked: BTreeMap<u64, String> = blocked_drains(state, service).collect();
    let mut tasks: Vec<&Task> = state.tasks_of_service(&service.id).map(AsRef::as_ref).collect();
    tasks.sort_by_key(|task| task.created_at);
    let latest: BTreeMap<u64, &Task> = tasks.into_iter().map(|task| (task.slot, task)).collect();
    let view = |member: &Member| {
        let (slot, node) = (member.slot, state.node(&member.node_id));
        let task = ready.get(&slot).or(latest.get(&slot));
        MemberView {
            name: name(service, slot),
            slot,
            node: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
            node_address: node.and_then(|node| host_of(&node.status.addr)),
            address: member.address(),
            ready: ready.contains_key(&slot),
            role: roles.get(&slot).copied().unwrap_or_default().to_owned(),
            lag: reports.get(&slot).and_then(|it| it.describe_lag()).unwrap_or_default(),
            message: match ready.contains_key(&slot) {
                true => blocked.remove(&slot).map(|reason| format!("its node is drained, but {reason}")),
                false => Some(why_not_ready(state, service, slot)),
            }
            .unwrap_or_default(),
            task_id: task.map(|task| task.id.clone()),
        }
    };
    service.members.iter().map(view).collect()
}

/// Returns why the replica in `slot` is not ready.
pub(crate) fn why_not_ready(state: &State, service: &Service, slot: u64) -> String {
    let mut tasks: Vec<&Task> =
        state.tasks_of_service(&service.id).filter(|task| task.slot == slot).map(AsRef::as_ref).collect();
    tasks.sort_by_key(|task| std::cmp::Reverse(task.created_at));
    let Some(task) = tasks.first() else { return "it has no task".to_owned() };
    let node = state.node(&task.node_id).filter(|node| !answers(state, &node.id));
    // A restarting task shows the error of the task that it replaces.
    let failed = tasks.get(1).filter(|_| task.restart_count > 0 && task.status.state < TaskState::Running);
    match (service.holder(slot), node, failed) {
        _ if service.spec.is_stopped() => "the service is stopped".to_owned(),
        (_, Some(node), _) => format!("node {} is down", node.description.hostname),
        _ if !task.status.err.is_empty() => task.status.err.clone(),
        (Some(plan), ..) => format!("held by plan {}", plan.name),
        (_, _, Some(failed)) if !failed.status.err.is_empty() => {
            format!("restarting after: {}", failed.status.err)
        }
        _ if task.status.state.is_terminal() => "its container has exited".to_owned(),
        _ => "starting".to_owned(),
    }
}
