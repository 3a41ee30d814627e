//! Decisions about cluster volumes: which tasks get them, and what their drivers must do next.
//!
//! The scheduler chooses a volume for each cluster mount, and records the choice in the task as a *claim*.
//! A claim lets the node prepare the task, but not mount the volume. For that, the task must be listed in the
//! volume's *publication* on its node. It is listed only if the access mode allows it next to all tasks that
//! are listed already, and it stays listed until it has terminated. Tasks with exclusive access hold a
//! [lease](crate::lease), so they terminate even if their node never answers again.
//!
//! ```text
//! pending-publish ─attach─► published ─no tasks─► pending-node-unpublish ─unmount, or the node is lost─┐
//!        └─no tasks─► pending-controller-unpublish ◄───────────────────────────────────────────────────┘
//!                                  └─detach─► (removed)
//! ```
//!
//! [`operations`] derives the drivers' work from this state. A node calls [`begin`] before each attempt, so
//! an outdated assignment causes no call, and [`report`] afterward.

mod demand;
mod operation;
mod topology;

pub(crate) use demand::Demand;
pub use operation::{NotPermitted, begin, operations, problem, report};

use crate::draft::Draft;
use crate::eligibility::is_lost;
use crate::error::{self, ValidationError};
use crate::index::{holds_resources, is_live};
use crate::resource::Typed;
use crate::state::State;
use gantry_model::cluster_volume::{
    ClusterVolume, ClusterVolumeStatus, CsiDriverInfo, PublishState, VolumeAvailability, VolumePublication,
    VolumeScope, VolumeSharing,
};
use gantry_model::container::Mount;
use gantry_model::id::{NodeId, ResourceId};
use gantry_model::node::Node;
use gantry_model::secret::Secret;
use gantry_model::task::{Task, TaskState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Keeps the record of a removed volume until its driver has deleted the storage.
const FINALIZER: &str = "csi";

/// A stored cluster volume.
pub type Stored<'s> = Typed<'s, ClusterVolume>;

/// Finds a volume by name or ID.
pub fn find<'s>(state: &'s State, reference: &str) -> Option<Stored<'s>> {
    let resources = state.resources();
    resources
        .get(reference)
        .or_else(|| resources.all::<ClusterVolume>().find(|it| it.metadata.id.as_str() == reference))
}

/// Finds a secret by its exact name or ID.
pub fn secret<'s>(state: &'s State, reference: &str) -> Option<&'s Arc<Secret>> {
    let secrets = state.secrets();
    secrets.get(reference).or_else(|| secrets.iter().find(|secret| secret.spec.name == reference))
}

/// Returns a volume that passes `secret` to its driver.
pub(crate) fn secret_user<'s>(state: &'s State, secret: &Secret) -> Option<Stored<'s>> {
    let names = [secret.id.as_str(), &secret.spec.name];
    let mut volumes = state.resources().all::<ClusterVolume>();
    volumes.find(|it| it.spec.spec.secrets.iter().any(|used| names.contains(&used.secret.as_str())))
}

/// Validates a write. Only the availability and the secrets can change.
pub(crate) fn admit(
    state: &State,
    new: Stored<'_>,
    old: Option<&ClusterVolume>,
) -> Result<(), ValidationError> {
    let (name, spec) = (&new.metadata.name, &new.spec.spec);
    if let Some(missing) = spec.secrets.iter().find(|used| secret(state, &used.secret).is_none()) {
        return error::spec(format!("invalid cluster volume {name}: secret {} not found", missing.secret));
    }
    let Some(mut allowed) = old.cloned() else {
        if let Some(reason) = topology::unsupported(state, new.spec) {
            return error::spec(format!("cannot create cluster volume {name}: {reason}"));
        }
        let mut services = state.services().iter();
        return match services
            .any(|it| it.spec.task_template.mounts().iter().any(|mount| is_local(mount, name)))
        {
            true => error::spec(format!(
                "cannot create cluster volume {name}: a service mounts a local volume with this name"
            )),
            false => Ok(()),
        };
    };
    (allowed.spec.availability, allowed.spec.secrets) = (spec.availability, spec.secrets.clone());
    if allowed != *new.spec {
        return error::spec(format!(
            "cannot update cluster volume {name}: only its availability and secrets can be changed"
        ));
    }
    Ok(())
}

fn is_local(mount: &Mount, name: &str) -> bool {
    mount.is_volume() && mount.source == name
}

/// Rejects the name of a cluster volume for a local volume, which would be empty and hide the other.
///
/// # Errors
///
/// Fails if a cluster volume is called `name`.
pub fn check_local_name(state: &State, name: &str) -> Result<(), ValidationError> {
    match state.resources().get::<ClusterVolume>(name) {
        Some(_) => Err(local_name_error(name)),
        None => Ok(()),
    }
}

/// Returns the error for a local volume that would have the name of a cluster volume.
pub fn local_name_error(name: &str) -> ValidationError {
    ValidationError::Spec(format!(
        "cannot use {name} as a local volume: it is a cluster volume. Mount it in a service with type=cluster"
    ))
}

/// Returns the services that name the volume in a mount, or have a task that claims it. Tasks that are
/// stopping do not count, because the driver deletes a volume only after it is unmounted.
pub fn users(state: &State, name: &str) -> Vec<String> {
    let naming = state.services().iter().filter(|service| {
        service.spec.task_template.mounts().iter().any(|mount| mount.is_cluster() && mount.source == name)
    });
    let waiting = state.unplaced().filter(|task| task.cluster_sources().any(|(source, _)| source == name));
    let claiming = claimants(state)
        .filter(|task| is_live(task) && task.cluster_volumes.iter().any(|it| it.name == name));
    let of_tasks = waiting.chain(claiming).map(|task| task.service_name.clone());
    let names: BTreeSet<String> = naming.map(|service| service.spec.name.clone()).chain(of_tasks).collect();
    names.into_iter().collect()
}

/// Returns the assigned tasks that claim a volume and have not terminated.
fn claimants(state: &State) -> impl Iterator<Item = &Arc<Task>> {
    state.listed(Some(&state.indexes.with_cluster_volumes)).filter(|task| holds_resources(task))
}

/// Returns the claimants by volume, oldest first.
fn claims(state: &State) -> BTreeMap<&ResourceId, Vec<&Arc<Task>>> {
    let mut tasks: Vec<&Arc<Task>> = claimants(state).collect();
    tasks.sort_unstable_by_key(|task| (task.created_at, &task.id));
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for task in tasks {
        task.cluster_volumes.iter().for_each(|claim| claims.entry(&claim.id).or_default().push(task));
    }
    claims
}

fn driver_on<'n>(node: &'n Node, driver: &str) -> Option<&'n CsiDriverInfo> {
    let mut drivers = node.description.csi_info.iter();
    drivers.find(|it| it.plugin_name == driver || it.plugin_name.strip_suffix(":latest") == Some(driver))
}

fn writes(task: &Task, volume: Stored<'_>) -> bool {
    task.cluster_volumes.iter().any(|claim| claim.id == volume.metadata.id && !claim.read_only)
}

/// Returns whether the sharing mode forbids another user next to `holder`.
fn excludes(volume: Stored<'_>, holder: &Task, is_writer: bool) -> bool {
    match volume.spec.spec.access_mode.sharing {
        VolumeSharing::None => true,
        VolumeSharing::OneWriter => is_writer && writes(holder, volume),
        VolumeSharing::ReadOnly | VolumeSharing::All => false,
    }
}

fn is_single_node(volume: Stored<'_>) -> bool {
    volume.spec.spec.access_mode.scope == VolumeScope::Single
}

/// Returns whether `task` takes the place of `old`, as in an update or a drain.
fn replaces(state: &State, task: &Task, old: &Task) -> bool {
    (&task.service_id, task.slot) == (&old.service_id, old.slot)
        && (task.slot != 0 || task.node_id == old.node_id)
        && !task.is_in_run()
        && task.created_at > old.created_at
        // The two versions of a staged update run side by side.
        && state.service(&task.service_id).is_some_and(|service| service.staged_update.is_none())
}

/// Returns the listed tasks that must terminate before `task` can have the volume.
fn rivals<'s>(
    state: &'s State,
    volume: Stored<'_>,
    status: &ClusterVolumeStatus,
    task: &Task,
) -> Vec<&'s Arc<Task>> {
    let holders = status.publications.iter().flat_map(|it| &it.tasks).filter_map(|id| state.task(id));
    let is_rival = |holder: &&Arc<Task>| {
        excludes(volume, holder, writes(task, volume))
            || is_single_node(volume) && holder.node_id != task.node_id
    };
    holders.filter(is_rival).collect()
}

/// Returns a node that must release the volume before it can be published on `node`.
fn releasing<'v>(volume: Stored<'_>, status: &'v ClusterVolumeStatus, node: &NodeId) -> Option<&'v NodeId> {
    let is_in_the_way = |it: &&VolumePublication| match it.node_id == *node {
        true => it.state > PublishState::Published,
        false => is_single_node(volume),
    };
    let published = status.publications.iter().find(is_in_the_way).map(|it| &it.node_id);
    published.or_else(|| status.stale_mounts.iter().find(|stale| *stale == node))
}

/// Updates the publications of all volumes, and stops the tasks that must give a volume up.
pub(crate) fn reconcile(draft: &mut Draft<'_>) {
    if draft.state.resources().all::<ClusterVolume>().next().is_none() {
        return;
    }
    let state = draft.state.clone();
    let claims = claims(&state);
    for volume in state.resources().all::<ClusterVolume>() {
        let mut status = volume.status.clone();
        release(draft, volume, &mut status);
        for task in claims.get(&volume.metadata.id).into_iter().flatten().filter(|task| is_live(task)) {
            if volume.spec.spec.availability == VolumeAvailability::Drain {
                draft.desire(task, TaskState::Shutdown);
            } else if task.desired_state > TaskState::Ready {
                grant(draft, &state, volume, &mut status, task);
            }
        }
        let is_kept = volume.metadata.deleted_at.is_none()
            || !status.is_abandoned && (status.info.is_some() || problem(&state, volume).is_none());
        let mut metadata = volume.metadata.clone();
        if metadata.set_finalizer(FINALIZER, is_kept) || status != *volume.status {
            let record = gantry_resources::RawResource { metadata, ..volume.raw.with_status(&status) };
            draft.put_resource(record);
        }
    }
}

/// Unlists terminated tasks, and withdraws the volume from nodes where no task is left. It is withdrawn even
/// if the next task is on the same node, so that a restart also replaces a broken mount.
fn release(draft: &mut Draft<'_>, volume: Stored<'_>, status: &mut ClusterVolumeStatus) {
    for publication in &mut status.publications {
        publication.tasks.retain(|id| draft.state.task(id).is_some_and(|task| holds_resources(task)));
        publication.state = match publication.state {
            state if !publication.tasks.is_empty() => state,
            PublishState::Published | PublishState::PendingNodeUnpublish => {
                if is_lost(draft, &publication.node_id) {
                    status.stale_mounts.push(publication.node_id.clone());
                    PublishState::PendingControllerUnpublish
                } else {
                    PublishState::PendingNodeUnpublish
                }
            }
            _ => PublishState::PendingControllerUnpublish,
        };
    }
    status.publications.retain(|it| attaches(volume) || it.state != PublishState::PendingControllerUnpublish);
    status.stale_mounts.retain(|node| draft.state.node(node).is_some());
}

fn attaches(volume: Stored<'_>) -> bool {
    volume.status.info.as_ref().is_some_and(|info| info.attach_required)
}

/// Lists `task` in the publication on its node, if nothing is in the way.
fn grant(
    draft: &mut Draft<'_>,
    state: &State,
    volume: Stored<'_>,
    status: &mut ClusterVolumeStatus,
    task: &Task,
) {
    if status.publications.iter().any(|it| it.tasks.contains(&task.id)) {
        return;
    }
    let rivals = rivals(state, volume, status, task);
    // A drain or a start-first update would keep the old task until the new one runs.
    for old in rivals.iter().filter(|old| task.status.state >= TaskState::Ready && replaces(state, task, old))
    {
        draft.desire(old, TaskState::Shutdown);
    }
    if !rivals.is_empty() || releasing(volume, status, &task.node_id).is_some() {
        return;
    }
    let driver = state.node(&task.node_id).and_then(|node| driver_on(node, &volume.spec.driver));
    if let Some(publication) = status.publications.iter_mut().find(|it| it.node_id == task.node_id) {
        publication.tasks.push(task.id.clone());
    } else if let Some(driver) = driver {
        status.publications.push(VolumePublication {
            node_id: task.node_id.clone(),
            driver_node_id: driver.node_id.clone(),
            state: if attaches(volume) { PublishState::PendingPublish } else { PublishState::Published },
            tasks: vec![task.id.clone()],
            ..VolumePublication::default()
        });
    }
}
