//! Moves volumes and the services that use them to another node (docs/guides/volumes.md).
//!
//! A move is stored as a [`VolumeMove`] resource, so it survives client disconnects, leader changes and
//! daemon restarts on either node. It advances in each plan, and in [`report`] when the target completes a
//! step.
//!
//! ```text
//! phase        records  tasks    source   target               ends when
//! Copying      source   run      sends    copies to staging    the target reports Copied
//! Stopping     source   stop     sends    waits                the tasks have stopped
//! Syncing      source   held     fenced   copies the rest      the target reports Synced (commit point)
//! Publishing   target   held     fenced   staging ► volume     the target's inventory has the new IDs
//! Starting     target   start    fenced                        the tasks are running
//! Cleaning     target   run      removes                       the source's inventory lacks the old IDs
//! Succeeded
//! ```
//!
//! Only the [`Volume`] records determine which copy is authoritative. They change in the same batch as the
//! phase, and the batch fails if the move was modified concurrently. Every phase before `Cleaning` can end in
//! `Failed`:
//!
//! - Before the commit, the records are unchanged, and the tasks restart on the source.
//! - In `Publishing`, no task has used the target's copy, so the records revert to the source. This requires
//!   the source to be up and still have its copy, because the target then deletes its staging directory.
//! - In `Starting`, a task may have written to the target's copy. The records keep pointing to the target,
//!   and the source keeps its copy.
//!
//! A *fenced* volume cannot be mounted. A node lifts the fence and deletes any staging directory once an
//! up-to-date assignment no longer includes the move. Only `Cleaning` deletes a volume.

mod group;

pub(crate) use group::Group;

use crate::change::Change;
use crate::draft::Draft;
use crate::eligibility::is_open;
use crate::error::ValidationError;
use crate::index::{holds_resources, wanted};
use crate::object::ObjectRef;
use crate::orchestrator::evict;
use crate::plan_status::{busy_plan, is_restoring, is_rolling_back_data};
use crate::reservation;
use crate::resource::Typed;
use crate::state::State;
use crate::status::{answers, latest_tasks};
use crate::volume::reported;
use gantry_model::duration;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeState};
use gantry_model::task::{Task, TaskState};
use gantry_model::task_volume::{LocalVolume, inventory_key};
use gantry_model::volume_move::{MoveEvent, MovePhase, MoveReport, MovedVolume};
use gantry_resources::RawResource;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::{VolumeMove, VolumeMoveStatus};
use group::{follows, mounts};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Finalizer that keeps a canceled move in the store until the leader has rolled it back.
const FINALIZER: &str = "gantry.volume-move";
/// Maximum time that a move may go without progress while the services are still running on the source node.
/// Time spent pulling images counts toward this limit.
const COPY_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum time without progress in each phase during which the services are stopped.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long the source may take to remove its copies.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// How long a move waits for an unhealthy service on the target node. After the timeout, the container keeps
/// running, and its volumes can be moved again.
const UNHEALTHY_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// If a task restarts this many times on the target node, the move fails. Because restarts back off, a
/// service has at least a minute to wait for its database to start.
const MAX_RESTARTS: u32 = 7;
/// Retention for finished moves.
const RETENTION: Duration = Duration::from_secs(60 * 60);
/// Maximum stored length of a node's error message, in characters.
const MAX_REASON_LEN: usize = 500;

type Move<'s> = Typed<'s, VolumeMove>;
type Result<T, E = ValidationError> = std::result::Result<T, E>;

fn refuse<T>(reason: impl Into<String>) -> Result<T> {
    Err(ValidationError::Precondition(reason.into()))
}

/// Makes a node's error message safe to store and display.
pub(crate) fn sanitize(message: &str) -> String {
    message.chars().filter(|c| !c.is_control()).take(MAX_REASON_LEN).collect()
}

/// Returns the move in progress for a volume record, if any.
pub fn active<'s>(state: &'s State, record: &str) -> Option<Typed<'s, VolumeMove>> {
    state.resources().all::<VolumeMove>().find(|item| item.status.is_moving(record))
}

/// Returns the change that starts a requested move. Repeating the request for a move in progress is a no-op.
pub(crate) fn admit(state: &State, item: Move<'_>) -> Result<Vec<Change>> {
    let is_same_target = item.spec.node_id.is_empty() || item.spec.node_id == item.status.target;
    if item.status.phase.is_active() && is_same_target && item.metadata.deleted_at.is_none() {
        return Ok(Vec::new());
    }
    let status = begin(state, item)
        .or_else(|error| refuse(format!("cannot move volume {}: {error}", item.metadata.name)))?;
    let mut resource = item.raw.with_status(&status);
    resource.metadata.deleted_at = None;
    resource.metadata.set_finalizer(FINALIZER, true);
    Ok(vec![Change::force(resource.into())])
}

fn begin(state: &State, item: Move<'_>) -> Result<VolumeMoveStatus> {
    let name = &item.metadata.name;
    let Some(record) = state.resources().get::<Volume>(name) else {
        return refuse("no service has used a volume with this name; see `gantry volume ls --cluster`");
    };
    if Volume::host_path(name).is_some() {
        return refuse(
            "the name refers to a host path, which Gantry cannot move. To move the data by hand: (1) stop \
             the services that use the path, (2) copy the data to the new node, (3) name that node in \
             deploy.placement.constraints, (4) run `gantry up`",
        );
    }
    let is_ready = |node: &&Arc<Node>| node.status.state == NodeState::Ready;
    let Some(source) = state.node(&record.spec.node_id).filter(is_ready) else {
        return refuse(format!(
            "the volume's node, {}, is down. If possible, bring the node back online. If the node is lost, \
             run `gantry volume promote {name}`, or run `gantry volume bind {name} NODE` and restore a backup",
            state.hostname(&record.spec.node_id)
        ));
    };
    let group = Group::collect(state, source, std::slice::from_ref(name));
    if let Some(other) = group.records.iter().find_map(|record| active(state, record)) {
        return refuse(format!(
            "the volume is already moving to node {}. Wait for that move to finish, or run `gantry volume \
             move --cancel {}`",
            state.hostname(&other.status.target),
            other.metadata.name
        ));
    }
    // The data that a restore would return to stays on this node.
    if let Some(name) = group.services.iter().find(|it| {
        state.service_named(it).is_some_and(|it| is_restoring(it) || is_rolling_back_data(state, it))
    }) {
        return refuse(format!("service {name} is being restored. Wait for that to finish"));
    }
    let id = format!("{}-{}", item.metadata.id, state.index());
    let names: BTreeSet<&str> = group.records.iter().map(|record| Volume::name_of(record)).collect();
    let volumes = names.into_iter().map(|name| moved_volume(state, source, name, &id));
    let volumes = volumes.collect::<Result<Vec<_>>>()?;
    let check = |target: &Node| {
        check_vacant(state, target, &volumes)?;
        reservation::check_copies(state, source, target, volumes.iter().map(|it| it.name.as_str()))?;
        group.check_target(state, &group.records, target)
    };
    let target = if item.spec.node_id.is_empty() {
        choose_target(state, source, check)?
    } else {
        let Some(target) = state.node(&item.spec.node_id) else {
            return refuse(format!("no node with ID {}", item.spec.node_id));
        };
        if target.id == source.id {
            return refuse(format!("it is already on node {}", source.description.hostname));
        }
        check(target)?;
        target.id.clone()
    };
    let snapshots = crate::application::snapshot::applications_with(
        state,
        source,
        volumes.iter().map(|it| it.name.as_str()),
    );
    Ok(VolumeMoveStatus {
        id,
        snapshots: Vec::from_iter(snapshots),
        phase: MovePhase::Copying,
        source: source.id.clone(),
        target,
        records: group.records,
        volumes,
        services: group.services,
        ..VolumeMoveStatus::default()
    })
}

/// Checks that a volume can be moved, and computes the data ID that the volume will have on the target node.
fn moved_volume(state: &State, source: &Node, name: &str, move_id: &str) -> Result<MovedVolume> {
    let host = &source.description.hostname;
    if let Some(holder) = reservation::with_volume(state, name) {
        return refuse(format!(
            "volume {name} belongs to reservation {} on node {host}",
            holder.metadata.name
        ));
    }
    let expects_other = |id: &str| {
        crate::volume::records(state, name)
            .any(|it| it.spec.node_id == source.id && !it.spec.id.is_empty() && it.spec.id != id)
    };
    let source_id = match reported(source, name) {
        Some(LocalVolume::Data(id)) if !expects_other(id) => id.clone(),
        _ => {
            return refuse(format!(
                "node {host} does not have the data of volume {name}. If the volume's service is still \
                 starting, retry later. To continue without the data, run `gantry volume bind {name} NODE`"
            ));
        }
    };
    let is_global_user = |task: &&Arc<Task>| {
        task.slot == 0 && wanted(task) && task.spec.mounts().iter().any(|mount| mount.source == name)
    };
    if let Some(task) = state.tasks_of_node(&source.id).find(is_global_user) {
        return refuse(format!(
            "global service {} uses volume {name} on node {host}. Remove the volume's mount from that \
             service first",
            task.service_name
        ));
    }
    Ok(MovedVolume {
        name: name.to_owned(),
        source_id,
        target_id: inventory_key(&format!("{move_id}/{name}")),
    })
}

/// Checks that the volume names are unused on the target. Empty volumes are allowed because the move replaces
/// them.
fn check_vacant(state: &State, target: &Node, volumes: &[MovedVolume]) -> Result<()> {
    let host = &target.description.hostname;
    for MovedVolume { name, .. } in volumes {
        let is_claimed = crate::volume::records(state, name).any(|it| it.spec.node_id == target.id)
            || state
                .resources()
                .all::<VolumeMove>()
                .any(|other| other.status.volumes_on(&target.id).any(|other| other == name));
        if is_claimed {
            return refuse(format!(
                "another replica has its own volume {name} on node {host}. Choose a different target node"
            ));
        }
        if reported(target, name).is_some_and(|found| *found != LocalVolume::Empty) {
            return refuse(format!(
                "node {host} already has a volume {name}. If you do not need that existing volume, remove \
                 it with `gantry --node {host} volume rm --force {name}`"
            ));
        }
    }
    Ok(())
}

/// Returns the node with the fewest tasks among the nodes that pass `check`.
fn choose_target(state: &State, source: &Node, check: impl Fn(&Node) -> Result<()>) -> Result<NodeId> {
    let mut nodes = state.nodes().sorted();
    nodes.retain(|node| node.id != source.id && is_open(node));
    nodes.sort_by_key(|node| (node.is_reserve(), state.load_of(&node.id).map_or(0, |load| load.active)));
    let mut first_refusal = None;
    for node in nodes {
        match check(node) {
            Ok(()) => return Ok(node.id.clone()),
            Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
        }
    }
    refuse(first_refusal.map_or_else(
        || "no other node is active".to_owned(),
        |refusal| {
            format!(
                "no other node is suitable. The first node that was checked was rejected because {refusal}"
            )
        },
    ))
}

/// Returns the state changes to apply when a node reports its progress on a volume move. The report is
/// ignored if the node is not the move's target, or if the report does not match the move's current phase.
pub fn report(state: &State, node: &NodeId, report: &MoveReport) -> Vec<Change> {
    let is_meant = |item: &Move<'_>| {
        item.status.id == report.id && item.status.target == *node && item.metadata.deleted_at.is_none()
    };
    let Some(item) = state.resources().all::<VolumeMove>().find(is_meant) else { return Vec::new() };
    let advance = |phase: MovePhase| match check_again(state, item) {
        Ok(()) => Some((phase, String::new())),
        Err(refusal) => abort(state, item.status, &refusal.to_string()),
    };
    let next = match (&report.event, item.status.phase) {
        (MoveEvent::Progress { copied, total }, MovePhase::Copying | MovePhase::Syncing) => {
            let status =
                VolumeMoveStatus { copied_bytes: *copied, total_bytes: *total, ..item.status.clone() };
            return vec![Change::replace(item.raw.with_status(&status).into())];
        }
        (MoveEvent::Copied, MovePhase::Copying) => advance(MovePhase::Stopping),
        (MoveEvent::Synced, MovePhase::Syncing) => advance(MovePhase::Publishing),
        (MoveEvent::Failed(reason), phase) if phase < MovePhase::Starting => {
            let reason = sanitize(reason);
            abort(state, item.status, &format!("target node {} reported: {reason}", state.hostname(node)))
        }
        _ => None,
    };
    let written = next.map(|next| transition(state, item, next)).unwrap_or_default();
    written.into_iter().map(|resource| Change::replace(resource.into())).collect()
}

/// Checks again that the target node can run the services, because the node or the services may have changed
/// since the move began.
fn check_again(state: &State, item: Move<'_>) -> Result<()> {
    let status = item.status;
    let (Some(source), Some(target)) = (state.node(&status.source), state.node(&status.target)) else {
        return refuse("the source or target node has left the cluster");
    };
    if status.phase == MovePhase::Syncing
        && let Some(task) = users(state, status).first()
    {
        return refuse(format!(
            "service {} was started again while the volume was being copied",
            task.service_name
        ));
    }
    // Exclude the move itself when checking whether the tasks can run.
    let mut without = state.clone();
    without.delete(state.index(), &ObjectRef::Resource(item.raw.key()));
    Group::collect(&without, source, &status.records).check_target(&without, &status.records, target)
}

/// Returns the non-terminal tasks on the source that use the volumes.
fn users(state: &State, status: &VolumeMoveStatus) -> Vec<Arc<Task>> {
    // Also match by volume name, because tasks of a removed service no longer have records.
    let has_claim =
        |task: &Task| task.volumes.iter().any(|own| status.volumes.iter().any(|it| it.name == own.name));
    let is_user = |task: &&Arc<Task>| {
        holds_resources(task)
            && (has_claim(task) || mounts(state, task, &status.records) || follows(task, &status.services))
    };
    state.tasks_of_node(&status.source).filter(is_user).cloned().collect()
}

/// Advances all volume moves.
///
/// Must run in the same plan as the scheduler, and before it. This ensures that a plan computed before a move
/// entered `Stopping` cannot be applied after that phase has ended.
pub(crate) fn reconcile(draft: &mut Draft<'_>) {
    let resources = draft.state.resources().clone();
    for item in resources.all::<VolumeMove>() {
        if item.status.phase.is_active() {
            let Some(next) = next_phase(draft, item) else { continue };
            for resource in transition(&draft.state, item, next) {
                draft.put_resource(resource);
            }
        } else if item.metadata.deleted_at.is_none() && draft.passed(item.metadata.updated_at, RETENTION) {
            let mut expired = item.raw.clone();
            expired.metadata.deleted_at = Some(draft.now);
            draft.put_resource(expired);
        }
    }
}

/// The next phase and its status message.
type Next = (MovePhase, String);

fn next_phase(draft: &mut Draft<'_>, item: Move<'_>) -> Option<Next> {
    let status = item.status;
    let timeout = match status.phase {
        MovePhase::Copying => COPY_TIMEOUT,
        MovePhase::Cleaning => CLEANUP_TIMEOUT,
        MovePhase::Starting if has_unhealthy_task(&draft.state, status) => UNHEALTHY_TIMEOUT,
        _ => OUTAGE_TIMEOUT,
    };
    // Every phase change and progress report refreshes `updated_at`.
    let is_late = draft.passed(item.metadata.updated_at, timeout);
    let state = &draft.state;
    match status.phase {
        MovePhase::Publishing if is_published(state, status) => {
            return Some((MovePhase::Starting, String::new()));
        }
        MovePhase::Starting => return after_start(state, item, is_late),
        MovePhase::Cleaning => return after_cleanup(state, status, is_late),
        _ => {}
    }
    let lost = [&status.target, &status.source].into_iter().find(|node| !answers(state, node));
    let reason = match lost {
        _ if item.metadata.deleted_at.is_some() => "it was canceled".to_owned(),
        Some(node) => format!("node {} is down", state.hostname(node)),
        None if is_late => {
            let cause =
                if status.message.is_empty() { String::new() } else { format!(" ({})", status.message) };
            format!(
                "the move made no progress for {} in phase {}{cause}",
                duration::format(timeout),
                status.phase
            )
        }
        None if status.phase == MovePhase::Stopping => return stop_users(draft, status),
        None => return None,
    };
    abort(state, status, &reason)
}

fn has_unhealthy_task(state: &State, status: &VolumeMoveStatus) -> bool {
    state
        .tasks_of_node(&status.target)
        .any(|task| task.is_unhealthy() && status.services.contains(&task.service_name))
}

/// Returns the plan or the disruption budget that needs a task to keep running.
fn stop_obstacle(state: &State, task: &Task) -> Option<String> {
    let service = state.service(&task.service_id)?;
    let budget =
        || task.member.as_ref().and_then(|_| crate::member::budget_obstacle(state, service, task.slot));
    busy_plan(service).map(|plan| format!("waiting for {plan}")).or_else(budget)
}

fn stop_users(draft: &mut Draft<'_>, status: &VolumeMoveStatus) -> Option<Next> {
    let users = users(&draft.state, status);
    // Let running jobs finish first: their work cannot be resumed, and they may need the services.
    let (state, mut obstacle) = (&draft.state, None);
    if !users.iter().any(|task| task.is_job() && wanted(task)) {
        for task in users.iter().filter(|task| wanted(task)) {
            match stop_obstacle(&draft.state, task) {
                Some(reason) => obstacle = obstacle.or(Some(reason)),
                None => evict(draft, task),
            }
        }
    } else if let Some(held) =
        state.unplaced().find(|task| !task.is_job() && mounts(state, task, &status.records))
    {
        return abort(
            state,
            status,
            &format!(
                "service {} needed to restart while the move was still waiting for a job to finish using \
                 the volume",
                held.service_name
            ),
        );
    }
    let phase = if users.is_empty() { MovePhase::Syncing } else { MovePhase::Stopping };
    Some((phase, obstacle.unwrap_or_default()))
        .filter(|next| (next.0, &next.1) != (status.phase, &status.message))
}

fn has_copy(state: &State, node: &NodeId, name: &str, id: &str) -> bool {
    let found = state.node(node).and_then(|node| reported(node, name));
    matches!(found, Some(LocalVolume::Data(own)) if own == id)
}

fn is_published(state: &State, status: &VolumeMoveStatus) -> bool {
    answers(state, &status.target)
        && status.volumes.iter().all(|it| has_copy(state, &status.target, &it.name, &it.target_id))
}

/// Aborts a move whose tasks have not yet started on the target node. If the target node may hold the only
/// copy of the data, the move cannot be aborted, and this function returns `None`.
fn abort(state: &State, status: &VolumeMoveStatus, reason: &str) -> Option<Next> {
    let is_intact = answers(state, &status.source)
        && status.volumes.iter().all(|it| has_copy(state, &status.source, &it.name, &it.source_id));
    let can_return =
        status.phase < MovePhase::Publishing || is_intact || state.node(&status.target).is_none();
    let (reason, source) = (reason.trim_end_matches('.'), state.hostname(&status.source));
    can_return.then(|| (MovePhase::Failed, format!("{reason}. The data stays on node {source}")))
}

fn after_start(state: &State, item: Move<'_>, is_late: bool) -> Option<Next> {
    let status = item.status;
    let is_waiting = |task: &&Task| {
        // Ignore tasks that were not running before the move or have since been stopped by a user.
        let is_over = task.status.state == TaskState::Shutdown
            && (!wanted(task) || task.is_stopped_by_user())
            || task.status.state.is_terminal() && task.ended_at < item.metadata.updated_at;
        !matches!(task.status.state, TaskState::Running | TaskState::Complete)
            && !is_over
            && !task.is_in_run()
            && (mounts(state, task, &status.records) || follows(task, &status.services))
    };
    let services = status.services.iter().filter_map(|name| state.service_named(name));
    let target = state.hostname(&status.target);
    let waiting: Vec<&Task> =
        services.flat_map(|service| latest_tasks(state, service)).filter(is_waiting).collect();
    // Fail early, because an active move blocks rebinding the volume or moving it back.
    let is_hopeless =
        |task: &&Task| task.restart_count >= MAX_RESTARTS || task.status.state.is_terminal() && !wanted(task);
    let hopeless = waiting.iter().copied().find(is_hopeless);
    let reason = match hopeless.or(waiting.first().copied()) {
        None if is_published(state, status) => return Some((MovePhase::Cleaning, String::new())),
        _ if !is_late && hopeless.is_none() => return None,
        None => format!("node {target} is down"),
        Some(task) => {
            format!("service {0} failed to start; see `gantry service ps --no-trunc {0}`", task.service_name)
        }
    };
    let source = state.hostname(&status.source);
    Some((
        MovePhase::Failed,
        format!(
            "{reason}. The data is now on node {target}. The old copy of the data remains on node {source}"
        ),
    ))
}

fn after_cleanup(state: &State, status: &VolumeMoveStatus, is_late: bool) -> Option<Next> {
    let left = status.volumes.iter().filter(|it| has_copy(state, &status.source, &it.name, &it.source_id));
    let left: Vec<&str> = left.map(|volume| volume.name.as_str()).collect();
    if left.is_empty() {
        return Some((MovePhase::Succeeded, String::new()));
    }
    let (source, left) = (state.hostname(&status.source), left.join(" "));
    let message = format!(
        "node {source} has not removed its old copy of the data. To remove the old copy, run `gantry \
         --node {source} volume rm --force {left}`"
    );
    is_late.then_some((MovePhase::Succeeded, message))
}

/// Returns the resources to write atomically to transition a move to `phase`.
fn transition(state: &State, item: Move<'_>, (phase, message): Next) -> Vec<RawResource> {
    let old = item.status;
    let status = VolumeMoveStatus { phase, message, copied_bytes: 0, total_bytes: 0, ..old.clone() };
    let mut resource = item.raw.with_status(&status);
    resource.metadata.set_finalizer(FINALIZER, phase.is_active());
    let record = |name: &String| {
        let volume = old.volumes.iter().find(|volume| volume.name == Volume::name_of(name))?;
        match (old.phase, phase) {
            (MovePhase::Syncing, MovePhase::Publishing) => {
                rebound(state, name, &old.target, &volume.target_id)
            }
            (MovePhase::Publishing, MovePhase::Failed) => {
                rebound(state, name, &old.source, &volume.source_id)
            }
            _ => None,
        }
    };
    let mut written = Vec::from_iter(old.records.iter().filter_map(record));
    written.extend(crate::backup::follow_move(state, &written));
    written.push(resource);
    written
}

/// Returns a volume record rebound to a new node and data ID.
fn rebound(state: &State, name: &str, node: &NodeId, id: &str) -> Option<RawResource> {
    let record = state.resources().get::<Volume>(name)?;
    let mut volume = record.spec.clone();
    (volume.node_id, volume.id, volume.provisional) = (node.clone(), id.to_owned(), false);
    Some(record.raw.with_spec(&volume))
}
