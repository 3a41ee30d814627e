//! The endpoints and DNS names of members. They come from the member, so they exist while it has no task.

use crate::index::is_live;
use crate::member;
use crate::state::State;
use gantry_model::id::{NetworkId, NodeId};
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskContainerStatus, TaskState};
use std::collections::BTreeMap;

/// A member's endpoint on one network.
pub struct MemberEndpoint<'s> {
    pub node: &'s NodeId,
    /// Addresses with their prefix length.
    pub addresses: &'s [String],
    /// DNS names. Reverse lookups return the first.
    pub names: Vec<String>,
}

/// Returns the endpoints of a service's members on a network. `aliases` are the service's other names there.
pub fn endpoints<'s>(
    state: &'s State,
    service: &'s Service,
    network: &NetworkId,
    aliases: &[String],
) -> Vec<MemberEndpoint<'s>> {
    let mut prefixes = vec![member::prefix(service)];
    for name in aliases.iter().chain([&service.spec.name]) {
        if !prefixes.contains(&name.as_str()) {
            prefixes.push(name);
        }
    }
    let roles = member::roles(state, service);
    let started = state
        .tasks_of_service(&service.id)
        .filter(|it| is_live(it) && it.status.state >= TaskState::Starting);
    let tasks: BTreeMap<u64, &Task> = started.map(|task| (task.slot, &**task)).collect();
    let endpoints = service.members.iter().filter_map(|member| {
        let addresses = member.addresses_on(network)?;
        let (slot, role) = (member.slot, roles.get(&member.slot));
        let own = prefixes.iter().flat_map(|prefix| {
            let of_role = role.map(|role| format!("{prefix}-{role}"));
            [format!("{prefix}-{slot}"), format!("members.{prefix}")].into_iter().chain(of_role)
        });
        let mut names: Vec<String> = own.collect();
        if let Some(task) = tasks.get(&slot) {
            let container = task.status.container_status.iter().flat_map(TaskContainerStatus::names);
            for name in container.map(str::to_owned).chain([task.container_name()]).chain(task.asked_name()) {
                if !names.contains(&name) {
                    names.push(name);
                }
            }
        }
        Some(MemberEndpoint { node: &member.node_id, addresses, names })
    });
    endpoints.collect()
}

/// Returns whether a task needs no endpoint of its own on a network.
///
/// A task that is still stopping after its member was removed or replaced keeps its endpoint. Of the tasks
/// that share an address, only one has started.
pub fn is_covered(state: &State, task: &Task, network: &NetworkId) -> bool {
    let own =
        || task.networks_attachments.iter().find(|it| it.network_id == *network).map(|it| &it.addresses);
    let of_member = || state.service(&task.service_id)?.member(task.slot)?.addresses_on(network);
    task.member.is_some() && (task.status.state < TaskState::Starting || of_member() == own())
}
