//! The scheduler's view of cluster volumes: which of them a task could use, and on which nodes.

use super::{Stored, claims, driver_on, excludes, is_single_node, replaces};
use crate::index::is_live;
use crate::state::State;
use gantry_model::cluster_volume::{
    ClusterVolume, GROUP_PREFIX, Topology, VolumeAvailability, VolumeClaim, VolumeSharing,
};
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::Task;
use gantry_model::team::team_of;
use gantry_rbac::{Kind, Operation, Verb};
use std::sync::Arc;

/// Why a task cannot have a cluster volume. The text becomes part of the pending task's status.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Unusable(String);

/// For each cluster mount of a task, the volumes that it could use, or the reason why there are none.
#[derive(Debug, Clone, Default)]
pub struct Demand(Vec<Result<Vec<Candidate>, Unusable>>);

#[derive(Debug, Clone)]
struct Candidate {
    claim: VolumeClaim,
    topology: Vec<Topology>,
    /// The node to which other tasks tie the volume.
    node: Option<NodeId>,
}

impl Demand {
    /// Collects the candidates for a task's mounts.
    pub fn for_task(state: &State, task: &Task) -> Self {
        let sources: Vec<(String, bool)> = task.cluster_sources().collect();
        if sources.is_empty() {
            return Self::default();
        }
        let claims = claims(state);
        let claimants = |volume: &Stored<'_>| claims.get(&volume.metadata.id).map_or(&[][..], Vec::as_slice);
        let candidates = |(source, read_only): (String, bool)| {
            let mut volumes: Vec<Stored<'_>> = match source.strip_prefix(GROUP_PREFIX) {
                Some(group) => state
                    .resources()
                    .all::<ClusterVolume>()
                    .filter(|it| it.spec.spec.group == group)
                    .collect(),
                None => state.resources().get(&source).into_iter().collect(),
            };
            // A slot keeps its volume for as long as its task history shows which one that was.
            let slot = state.tasks_of_service(&task.service_id).filter(|old| old.slot == task.slot);
            let last = slot.filter(|old| !old.cluster_volumes.is_empty()).max_by_key(|old| old.created_at);
            let was_used = |it: &Stored<'_>| {
                last.is_some_and(|old| old.cluster_volumes.iter().any(|own| own.id == it.metadata.id))
            };
            volumes.sort_by_key(|it| (!was_used(it), claimants(it).len(), &it.metadata.name));
            let all = volumes.iter().map(|it| {
                check_team(state, task, *it)?;
                candidate(state, task, *it, claimants(it), read_only)
            });
            let (usable, refused): (Vec<_>, Vec<_>) = all.partition(Result::is_ok);
            if usable.is_empty() {
                let reason = refused.into_iter().find_map(Result::err);
                return Err(
                    reason.unwrap_or_else(|| Unusable(format!("cluster volume {source} does not exist")))
                );
            }
            Ok(usable.into_iter().flatten().collect())
        };
        Self(sources.into_iter().map(candidates).collect())
    }

    /// Returns whether the task has no cluster mounts.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Chooses a volume for each mount, or returns why the task cannot run on `node`.
    pub fn claims_on(&self, node: &Node) -> Result<Vec<VolumeClaim>, Unusable> {
        let mut claims: Vec<VolumeClaim> = Vec::new();
        for candidates in &self.0 {
            let candidates = candidates.as_ref().map_err(Clone::clone)?;
            let usable = candidates.iter().filter(|it| it.obstacle(node).is_none());
            // Two mounts of a group get different volumes if possible.
            match usable.min_by_key(|it| claims.iter().any(|claim| claim.id == it.claim.id)) {
                Some(chosen) => claims.push(chosen.claim.clone()),
                None => {
                    return Err(Unusable(
                        candidates.iter().find_map(|it| it.obstacle(node)).unwrap_or_default(),
                    ));
                }
            }
        }
        Ok(claims)
    }
}

/// Checks that a task's team may use a volume. The name may have been reused since the mount was admitted.
fn check_team(state: &State, task: &Task, volume: Stored<'_>) -> Result<(), Unusable> {
    let (name, team) = (&volume.metadata.name, team_of(&task.service_labels));
    match crate::team::may_use(
        state,
        team,
        &Operation::new(Verb::Use, Kind::Volume, name, &volume.metadata.labels),
    ) {
        true => Ok(()),
        false => Err(Unusable(format!(
            "cluster volume {name} belongs to another team, which does not share it with team {team}"
        ))),
    }
}

fn candidate(
    state: &State,
    task: &Task,
    volume: Stored<'_>,
    claimants: &[&Arc<Task>],
    read_only: bool,
) -> Result<Candidate, Unusable> {
    let (name, spec) = (&volume.metadata.name, &volume.spec.spec);
    let refuse = |reason: &str| Err(Unusable(format!("cluster volume {name} {reason}")));
    let Some(info) = &volume.status.info else {
        let problem = super::problem(state, volume).map(|problem| format!(": {problem}"));
        return refuse(&format!("is not created yet{}", problem.unwrap_or_default()));
    };
    match spec.availability {
        _ if volume.metadata.deleted_at.is_some() => return refuse("is being removed"),
        VolumeAvailability::Pause => return refuse("is paused"),
        VolumeAvailability::Drain => return refuse("is drained"),
        VolumeAvailability::Active => {}
    }
    if let Some(reason) = super::topology::violation(volume) {
        return refuse(&format!("cannot be used: {reason}"));
    }
    if spec.access_mode.sharing == VolumeSharing::ReadOnly && !read_only {
        return refuse("can only be mounted read-only");
    }
    // Tasks that are on their way out only delay the mount.
    let is_member = state.service(&task.service_id).is_some_and(|service| !service.members.is_empty());
    let makes_way = |other: &Task| {
        replaces(state, task, other)
            || is_member && (&other.service_id, other.slot) == (&task.service_id, task.slot)
    };
    let mut staying =
        claimants.iter().filter(|other| other.id != task.id && is_live(other) && !makes_way(other));
    if let Some(holder) = staying.clone().find(|other| excludes(volume, other, !read_only)) {
        return refuse(&format!("is in use by service {}", holder.service_name));
    }
    let claim = VolumeClaim {
        id: volume.metadata.id.clone(),
        name: name.clone(),
        driver: volume.spec.driver.clone(),
        read_only,
        is_exclusive: spec.access_mode.is_exclusive(read_only),
    };
    let node = staying.next().filter(|_| is_single_node(volume)).map(|other| other.node_id.clone());
    Ok(Candidate { claim, topology: info.accessible_topology.clone(), node })
}

impl Candidate {
    fn obstacle(&self, node: &Node) -> Option<String> {
        let VolumeClaim { name, driver, .. } = &self.claim;
        let Some(found) = driver_on(node, driver).filter(|it| !it.node_id.is_empty()) else {
            return Some(format!("missing CSI driver {driver}"));
        };
        if !found.accessible_topology.is_within_any(&self.topology) {
            return Some(format!("outside the topology of cluster volume {name}"));
        }
        let is_elsewhere = self.node.as_ref().is_some_and(|own| *own != node.id);
        is_elsewhere.then(|| format!("cluster volume {name} is in use on another node"))
    }
}
