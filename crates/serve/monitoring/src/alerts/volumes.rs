//! Alerts for services waiting for their data, volumes duplicated across nodes, failed volume moves,
//! overdue standby copies, unfenced writers and failing CSI drivers.

use super::{Alert, Severity};
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::duration;
use gantry_model::node::Node;
use gantry_model::service::Service;
use gantry_model::task::{PendingCause, Task};
use gantry_model::task_volume::inventory_key;
use gantry_model::volume_move::MovePhase;
use gantry_model::volume_standby::overdue_after;
use gantry_planner::resource::Typed;
use gantry_planner::volume::{RecordIndex, Unavailable, locate_service, unconfirmed_writer};
use gantry_planner::{State, cluster_volume, volume_move, volume_standby};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use jiff::Timestamp;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The delay before a volume alert fires, in seconds. Nodes report volume changes only once per second, so
/// the cluster state can briefly show a problem that no longer exists.
const PENDING_SECS: u64 = 5;
/// The delay before a volume alert fires while the volume is being moved, in seconds. This delay is longer
/// than `PENDING_SECS`, because a move stops the volume's services on purpose.
const MOVE_PENDING_SECS: u64 = 60;

const UNAVAILABLE_ADVICE: &str = "The service starts as soon as its data is available. If the node that holds the volume is up, you can move the volume to another node. If the node is lost, run `gantry volume promote` if the volume has a standby copy. Otherwise run `gantry volume bind` and restore a backup. A host path cannot be moved or promoted: copy its directory to another node, then run `gantry volume bind`. To see where each volume is stored, run `gantry volume ls --cluster`";

pub fn evaluate(state: &State, now: Timestamp) -> Vec<Alert> {
    let waiting = state.unplaced().filter(|task| task.status.pending_cause == Some(PendingCause::Volume));
    let waiting: BTreeMap<&String, &Arc<Task>> = waiting.map(|task| (&task.service_name, task)).collect();
    let unavailable = waiting.into_iter().map(|(service, task)| {
        let reason = &task.status.err;
        let mut moves = state.resources().all::<VolumeMove>().map(|item| item.status);
        let is_moving = moves.any(|status| status.phase.holds_tasks() && status.services.contains(service));
        let advice = match state.service(&task.service_id).filter(|it| it.members.len() > 1) {
            Some(stateful) => format!(
                "The member starts when its node is available. Otherwise, run `gantry member replace {service} {}`, \
                 and it gets its data from the others",
                gantry_planner::member::name(stateful, task.slot)
            ),
            None => UNAVAILABLE_ADVICE.to_owned(),
        };
        Alert::new("VolumeUnavailable", Severity::Critical, service)
            .owned_by(&task.service_labels)
            .since(task.created_at)
            .summary(format!("Service {service} is waiting for its data: {reason}."))
            .advice(advice)
            .after(if is_moving { MOVE_PENDING_SECS } else { PENDING_SECS })
    });
    let idle = state.persistent_services().filter_map(|service| cannot_scale_up(state, service));
    let overdue = volume_standby::all(state).filter_map(|item| overdue_standby(item, now));
    unavailable
        .chain(idle)
        .chain(state.persistent_services().filter_map(|service| second_writer(state, service)))
        .chain(duplicates(state))
        .chain(failed_moves(state))
        .chain(overdue)
        .chain(driver_problems(state))
        .collect()
}

fn second_writer(state: &State, service: &Service) -> Option<Alert> {
    let (old, source) = unconfirmed_writer(state, service)?;
    let (name, node) = (&service.spec.name, state.hostname(&old.node_id));
    let alert = Alert::new("WriterNotFenced", Severity::Critical, name).summary(format!(
        "A new task of service {name} writes to {source}, but node {node} is down and has not confirmed that \
         the old task has stopped."
    ));
    Some(alert.advice(format!(
        "If the storage is shared, power off node {node} or cut it off from the storage. If the node will not \
         return, run `gantry node rm {node}`. To make replacements wait, set the label gantry.singleton=true"
    )))
}

fn driver_problems(state: &State) -> impl Iterator<Item = Alert> {
    state.resources().all::<ClusterVolume>().filter_map(|volume| {
        let (name, problem) = (&volume.metadata.name, cluster_volume::problem(state, volume)?);
        let alert = Alert::new("ClusterVolumeFails", Severity::Warning, name)
            .summary(format!("Cluster volume {name}: {problem}."))
            .advice(format!(
                "Check the log of CSI driver {} and its storage. Gantry retries failed calls",
                volume.spec.driver
            ));
        Some(alert.after(PENDING_SECS))
    })
}

/// Returns an alert if a service is scaled to zero and its volume is unavailable. The service has no tasks,
/// so no task reports the problem. However, the next request would fail, because the service could not scale
/// up.
fn cannot_scale_up(state: &State, service: &Service) -> Option<Alert> {
    if service.replicas() != Some(0) || service.spec.is_stopped() {
        return None;
    }
    let reason = match locate_service(state, &service.spec) {
        Ok(location) => location?.outage()?,
        Err(Unavailable::Moving(_) | Unavailable::Promoting(_)) => return None,
        Err(reason) => reason.to_string(),
    };
    let name = &service.spec.name;
    let alert = Alert::new("VolumeUnavailable", Severity::Critical, name).advice(UNAVAILABLE_ADVICE);
    Some(
        alert
            .summary(format!("Service {name} cannot scale up from zero replicas: {reason}."))
            .after(PENDING_SECS),
    )
}

fn overdue_standby(item: Typed<'_, VolumeStandby>, now: Timestamp) -> Option<Alert> {
    let (name, limit) = (&item.metadata.name, overdue_after(item.spec.interval()));
    let cause = Some(item.status.message.trim_end_matches('.')).filter(|cause| !cause.is_empty());
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    let alert = Alert::new("StandbyOverdue", Severity::Warning, name)
        .advice("Check both nodes with `gantry volume standby ls`");
    let Some(copied_at) = item.status.copied_at else {
        let alert = alert.summary(format!("Volume {name} has no complete standby copy{cause}."));
        return Some(alert.after(if cause.is_empty() { limit.as_secs() } else { PENDING_SECS }));
    };
    let due = Some(copied_at.after(limit)).filter(|due| due.timestamp() <= now)?;
    let limit = duration::format(limit);
    Some(
        alert
            .since(Some(due))
            .summary(format!("The standby copy of volume {name} is older than {limit}{cause}.")),
    )
}

fn failed_moves(state: &State) -> impl Iterator<Item = Alert> {
    let moves = state.resources().all::<VolumeMove>();
    moves.filter(|item| item.status.phase == MovePhase::Failed && item.metadata.deleted_at.is_none()).map(
        |item| {
            let name = &item.metadata.name;
            Alert::new("VolumeMoveFailed", Severity::Warning, name)
                .summary(format!("The move of volume {name} has failed: {}.", item.status.message))
                .advice(format!(
                    "Fix the cause and retry the move. To dismiss this alert without retrying, run `gantry \
                     volume move --cancel {name}`"
                ))
        },
    )
}

/// Returns alerts for unused copies of node-bound volumes.
fn duplicates(state: &State) -> Vec<Alert> {
    let names = state.resources().all::<Volume>().map(|record| record.metadata.name.as_str());
    let names: HashMap<String, &str> = names.map(|name| (inventory_key(name), name)).collect();
    let (records, mut copies) = (RecordIndex::new(state), BTreeMap::<&str, Vec<&str>>::new());
    for node in state.nodes().sorted() {
        for name in node.volumes.iter().flat_map(|all| all.keys()).filter_map(|key| names.get(key).copied()) {
            if records.is_copy(node, name)
                && !is_used_by_global_task(state, node, name)
                && volume_move::active(state, name).is_none()
                && !will_set_aside(state, node, name)
            {
                copies.entry(name).or_default().push(&node.description.hostname);
            }
        }
    }
    let alert = |(name, hostnames): (&str, Vec<&str>)| {
        Alert::new("VolumeDuplicated", Severity::Warning, name)
            .summary(format!("Volume {name} also exists on {}, but no service uses that copy.", hostnames.join(", ")))
            .advice(format!("First check that the unused copy contains no data that you need. Next, remove the stopped containers listed by `gantry --node {0} ps -a --filter volume={name}`. Finally, remove the copy with `gantry --node {0} volume rm --force {name}`", hostnames[0]))
            .after(PENDING_SECS)
    };
    copies.into_iter().map(alert).collect()
}

/// Returns whether the node is going to set its volume aside, because a standby copy has been promoted.
fn will_set_aside(state: &State, node: &Node, name: &str) -> bool {
    let standby = state.resources().get::<VolumeStandby>(name);
    standby.is_some_and(|it| it.status.outdated.iter().any(|old| old.node_id == node.id))
}

fn is_used_by_global_task(state: &State, node: &Node, name: &str) -> bool {
    let mounts =
        |task: &Arc<Task>| task.slot == 0 && task.spec.mounts().iter().any(|mount| mount.source == name);
    state.tasks_of_node(&node.id).any(mounts)
}
