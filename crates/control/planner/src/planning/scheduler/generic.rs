//! Allocation of generic resources, such as GPUs. A task holds its allocation until it terminates.

use super::filter::NodeWithLoad;
use crate::index::holds_resources;
use crate::state::State;
use gantry_model::service::GenericResource;
use gantry_model::task::Task;

/// Maximum number of current holders listed in a pending task's status.
const MAX_LISTED_HOLDERS: usize = 5;

fn holders(seen: NodeWithLoad<'_>) -> impl Iterator<Item = &Task> {
    let tasks = seen.state.tasks_of_node(&seen.node.id).map(|task| &**task);
    tasks.filter(|task| !task.assigned_generic_resources.is_empty() && holds_resources(task))
}

/// Removes and returns as much of `wanted` as `free` contains.
fn take(free: &mut Vec<GenericResource>, wanted: &GenericResource) -> Vec<GenericResource> {
    let (mut left, mut taken) = (wanted.count(), Vec::new());
    free.retain_mut(|one| {
        let fits = one.kind() == wanted.kind() && wanted.name().is_none_or(|name| one.name() == Some(name));
        let part = if fits { left.min(one.count()) } else { 0 };
        if part <= 0 {
            return true;
        }
        left -= part;
        if one.name().is_some() {
            taken.push(one.clone());
            return false;
        }
        taken.push(GenericResource::discrete(one.kind(), part));
        *one = GenericResource::discrete(one.kind(), one.count() - part);
        true
    });
    taken
}

/// Returns the generic resources that a node would allocate for `wanted`, or `None` if too few are free.
pub fn share(wanted: &[GenericResource], seen: NodeWithLoad<'_>) -> Option<Vec<GenericResource>> {
    if wanted.is_empty() {
        return Some(Vec::new());
    }
    let mut free = seen.node.description.resources.generic_resources.clone();
    for held in holders(seen).flat_map(|task| &task.assigned_generic_resources) {
        take(&mut free, held);
    }
    // Serve named requests first, so that a request by count cannot take their resources.
    let (named, any): (Vec<_>, Vec<_>) = wanted.iter().partition(|one| one.name().is_some());
    let mut share = Vec::new();
    for one in named.into_iter().chain(any) {
        let taken = take(&mut free, one);
        if taken.iter().map(GenericResource::count).sum::<i64>() < one.count() {
            return None;
        }
        share.extend(taken);
    }
    Some(share)
}

/// Returns text for a task's status that explains why the requested generic resources are unavailable. The
/// text either lists the tasks that hold the resources or says that no node offers the resources.
pub fn explain<'s>(state: &'s State, wanted: &[GenericResource], nodes: &[NodeWithLoad<'s>]) -> String {
    let most = |kind: &str| {
        let offered = state.nodes().iter().map(|node| &node.description.resources.generic_resources);
        offered
            .map(|all| all.iter().filter(|one| one.kind() == kind).map(GenericResource::count).sum())
            .max()
            .unwrap_or(0)
    };
    let mut said = Vec::new();
    for seen in nodes.iter().filter(|seen| share(wanted, **seen).is_none()) {
        for task in holders(*seen) {
            let is_wanted = |one: &&GenericResource| wanted.iter().any(|wish| wish.kind() == one.kind());
            let (name, host) = (task.container_name(), &seen.node.description.hostname);
            let held = task.assigned_generic_resources.iter().filter(is_wanted);
            said.extend(held.map(|one| format!("{name} holds {} {} on {host}", one.kind(), one.value())));
        }
    }
    said.sort();
    if said.len() > MAX_LISTED_HOLDERS {
        let more = said.split_off(MAX_LISTED_HOLDERS).len();
        said.push(format!("{more} more in use"));
    }
    let rate = |kbit: i64| gantry_model::rate::format(kbit.unsigned_abs().saturating_mul(1000));
    let missing =
        |one: &GenericResource| match (most(one.kind()), gantry_model::qos_class::is_link(one.kind())) {
            (most, _) if most >= one.count() => None,
            (0, true) => Some(format!("no node offers {} (start a daemon with --network-rate)", one.kind())),
            (0, false) => Some(format!("no node offers {}", one.kind())),
            (most, true) => Some(format!(
                "the task's QoS class guarantees {} ({}), but no node can guarantee more than {}",
                rate(one.count()),
                one.kind().trim_end_matches("-kbit"),
                rate(most)
            )),
            (_, false) => None,
        };
    let said: Vec<String> = wanted.iter().filter_map(missing).chain(said).collect();
    if said.is_empty() { String::new() } else { format!(": {}", said.join(", ")) }
}
