//! Standby copies of btrfs volumes, and their promotion (docs/guides/snapshots.md).
//!
//! The leader chooses a node and an ID for the copy of each [`VolumeStandby`]. That node fetches snapshots
//! from the volume's node on its own, and reports the time of the latest one.
//!
//! A user promotes the copy by writing its node and ID to the [`Volume`] record. That write is the commit
//! point: the node stops fetching and turns the copy into the volume, and tasks wait for the new ID. Once it
//! is in the node's inventory, the old volume is *outdated*, and a new copy is placed.
//!
//! A node deletes a copy that is no longer assigned to it. So if a volume is bound to other data, its copy
//! may be all that is left of the old data, and becomes outdated too. Outdated data is set aside, never
//! deleted.

use crate::change::Change;
use crate::draft::Draft;
use crate::eligibility::is_open;
use crate::error::ValidationError;
use crate::resource::Typed;
use crate::state::State;
use crate::volume::{self, data_id};
use crate::volume_move::{self, Group};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::task_volume::inventory_key;
use gantry_model::volume_standby::{StandbyAssignment, StandbyEvent, StandbyReport, StandbyRole};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::{VolumeInstance, VolumeStandby, VolumeStandbyStatus};
use std::collections::BTreeMap;

/// Keeps a removed standby in the store while a node still has to promote or set aside data.
const FINALIZER: &str = "gantry.volume-standby";

type Standby<'s> = Typed<'s, VolumeStandby>;
type Result<T, E = ValidationError> = std::result::Result<T, E>;

fn refuse<T>(reason: impl Into<String>) -> Result<T> {
    Err(ValidationError::Precondition(reason.into()))
}

/// Returns the standbys that have not been removed.
pub fn all(state: &State) -> impl Iterator<Item = Typed<'_, VolumeStandby>> {
    state.resources().all::<VolumeStandby>().filter(|item| item.metadata.deleted_at.is_none())
}

/// Returns whether a node's inventory has this instance of the volume of `record`.
fn is_reported(state: &State, record: &str, instance: &VolumeInstance) -> bool {
    let found = state.node(&instance.node_id).and_then(|node| data_id(node, Volume::name_of(record)));
    found == Some(instance.id.as_str())
}

fn is_ready(state: &State, node: &NodeId) -> bool {
    state.node(node).is_some_and(|node| node.status.state == NodeState::Ready)
}

/// Returns the change that places a new or changed standby.
pub(crate) fn admit(state: &State, item: Standby<'_>) -> Result<Vec<Change>> {
    let name = &item.metadata.name;
    let cannot = |reason: &str| refuse(format!("cannot keep a standby copy of volume {name}: {reason}"));
    let Some(record) = state.resources().get::<Volume>(name).filter(|it| !it.spec.id.is_empty()) else {
        return cannot("no service has used a volume with this name; see `gantry volume ls --cluster`");
    };
    let wanted = &item.spec.node_id;
    if *wanted == record.spec.node_id || !wanted.is_empty() && state.node(wanted).is_none() {
        return cannot("choose a node of the cluster other than the volume's own");
    }
    let mut status = item.status.clone();
    follow_record(state, name, record.spec, &mut status);
    if let Err(reason) = place(state, item, &mut status) {
        return cannot(&reason.to_string());
    }
    let mut resource = item.raw.with_status(&status);
    let metadata = &mut resource.metadata;
    metadata.deleted_at = None;
    metadata.set_finalizer(FINALIZER, true);
    metadata.owner = Some(record.raw.key());
    Ok(vec![Change::force(resource.into())])
}

/// If the new volume record `name` refers to the volume's standby copy, returns the change that promotes it.
/// The change also invalidates a concurrent plan that gives up the copy.
pub(crate) fn admit_promotion(state: &State, name: &str, record: &Volume) -> Result<Vec<Change>> {
    let is_meant = |item: &Standby<'_>| item.status.copy() == Some(record.into()) && !item.status.promoting;
    let Some(item) = state.resources().get::<VolumeStandby>(name).filter(is_meant) else {
        return Ok(Vec::new());
    };
    let host = state.hostname(&record.node_id);
    let reason = if item.status.copied_at.is_none() || item.metadata.deleted_at.is_some() {
        format!("node {host} has no complete copy")
    } else if !is_ready(state, &record.node_id) {
        format!("node {host}, which has the copy, is down")
    } else if has_other_record(state, name, &record.node_id) {
        format!("another replica has its own volume of this name on node {host}")
    } else {
        let status = VolumeStandbyStatus { promoting: true, message: String::new(), ..item.status.clone() };
        return Ok(vec![Change::replace(item.raw.with_status(&status).into())]);
    };
    refuse(format!("cannot promote the standby copy of volume {name}: {reason}"))
}

fn has_other_record(state: &State, name: &str, node: &NodeId) -> bool {
    volume::records(state, Volume::name_of(name))
        .any(|it| it.metadata.name != name && it.spec.node_id == *node)
}

/// Advances all standbys. Must run after [`volume_move::reconcile`], to see each move that has ended.
pub(crate) fn reconcile(draft: &mut Draft<'_>) {
    let resources = draft.state.resources().clone();
    for item in resources.all::<VolumeStandby>() {
        let (state, name, mut status) = (&draft.state, &item.metadata.name, item.status.clone());
        let record = resources.get::<Volume>(name).map(|record| record.spec);
        match record {
            Some(record) => follow_record(state, name, record, &mut status),
            None => status.promoting = false,
        }
        let is_removed = record.is_none() || item.metadata.deleted_at.is_some();
        if is_removed && !status.promoting {
            give_up_copy(&mut status);
        } else if let Err(reason) = place(state, item, &mut status)
            && status.id.is_empty()
        {
            status.message = reason.to_string();
        }
        status.outdated.retain(|old| state.node(&old.node_id).is_some() && !is_bound_again(state, name, old));
        let is_finished = is_removed && !status.promoting && status.outdated.is_empty();
        if status != *item.status || is_finished && !item.metadata.finalizers.is_empty() {
            let mut resource = item.raw.with_status(&status);
            resource.metadata.set_finalizer(FINALIZER, !is_finished);
            if is_removed {
                resource.metadata.deleted_at.get_or_insert(draft.now);
            }
            draft.put_resource(resource);
        }
    }
}

/// Returns whether a user has chosen to go on with outdated data.
fn is_bound_again(state: &State, name: &str, old: &VolumeInstance) -> bool {
    volume::records(state, Volume::name_of(name)).any(|Typed { spec, .. }| {
        spec.node_id == old.node_id
            && (spec.id == old.id || spec.id.is_empty() && is_reported(state, name, old))
    })
}

fn give_up_copy(status: &mut VolumeStandbyStatus) {
    let (source, outdated) = (std::mem::take(&mut status.source), std::mem::take(&mut status.outdated));
    *status = VolumeStandbyStatus { source, outdated, ..VolumeStandbyStatus::default() };
}

/// Updates the status after the volume has been promoted, moved or bound.
fn follow_record(state: &State, name: &str, record: &Volume, status: &mut VolumeStandbyStatus) {
    let (bound, copy) = (VolumeInstance::from(record), status.copy());
    status.promoting &= copy.as_ref() == Some(&bound);
    // If a user has bound the volume again, this is the result of a promotion that is no longer wanted.
    if let Some(copy) = copy.filter(|copy| is_reported(state, name, copy)) {
        let old = if copy == bound { std::mem::replace(&mut status.source, copy) } else { copy };
        status.outdated.push(old);
        give_up_copy(status);
    }
    if status.promoting
        || bound == status.source
        || bound.id.is_empty()
        || volume_move::active(state, name).is_some()
    {
        return;
    }
    let mut moved = state.resources().all::<VolumeMove>().flat_map(|item| &item.status.volumes);
    let is_same_data = bound.id == status.source.id
        || moved.any(|volume| volume.source_id == status.source.id && volume.target_id == bound.id);
    if !is_same_data {
        status.outdated.extend(status.copy());
        give_up_copy(status);
    }
    status.source = bound;
}

/// Gives the copy a node if it needs one. A copy leaves a node of the cluster only while the volume is there
/// to make another.
fn place(state: &State, item: Standby<'_>, status: &mut VolumeStandbyStatus) -> Result<()> {
    let name = &item.metadata.name;
    if status.promoting {
        return Ok(());
    }
    let wanted = state.node(&item.spec.node_id).filter(|node| node.id != status.source.node_id);
    match state.node(&status.node_id).filter(|node| node.id != status.source.node_id) {
        // A maintenance window is too short to be worth a full copy.
        Some(own) if wanted.map_or(own.spec.availability != Availability::Drain, |it| it.id == own.id) => {
            return Ok(());
        }
        Some(_) => {}
        None => give_up_copy(status),
    }
    let is_available = is_ready(state, &status.source.node_id) && is_reported(state, name, &status.source);
    let Some(source) = state.node(&status.source.node_id).filter(|_| is_available) else {
        return refuse(format!(
            "the volume is not available on node {}",
            state.hostname(&status.source.node_id)
        ));
    };
    let node_id = choose(state, name, source, wanted.map(|node| &node.id))?;
    give_up_copy(status);
    status.id = inventory_key(&format!("{}-{}/{name}", item.metadata.id, state.index()));
    status.node_id = node_id;
    Ok(())
}

/// Chooses a node on which the volume's services could run after a promotion.
fn choose(state: &State, name: &str, source: &Node, wanted: Option<&NodeId>) -> Result<NodeId> {
    let mut nodes = state.nodes().sorted();
    nodes.retain(|node| node.id != source.id && wanted.map_or(is_open(node), |wanted| *wanted == node.id));
    if nodes.is_empty() {
        return refuse("no other node is active");
    }
    let group = Group::collect(state, source, &[name.to_owned()]);
    nodes.sort_by_cached_key(|node| {
        let here: Vec<Standby<'_>> = all(state).filter(|other| other.status.node_id == node.id).collect();
        let has_group = here.iter().any(|other| group.records.contains(&other.metadata.name));
        let is_same_zone = node.zone() == source.zone();
        (!has_group, is_same_zone, node.is_reserve(), here.len())
    });
    let mut first_refusal = None;
    for node in nodes {
        let checked = if has_other_record(state, name, &node.id) {
            refuse(format!(
                "another replica has its own volume of this name on node {}",
                node.description.hostname
            ))
        } else {
            crate::reservation::check_copies(state, source, node, [Volume::name_of(name)].into_iter())
                .and_then(|()| group.check_placement(state, &group.records, node))
        };
        match checked {
            Ok(()) => return Ok(node.id.clone()),
            Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
        }
    }
    refuse(first_refusal.map(|refusal| refusal.to_string()).unwrap_or_default())
}

/// Returns the change for a node's report. A report on data that is not assigned to the node is ignored.
pub fn report(state: &State, node: &NodeId, report: &StandbyReport) -> Vec<Change> {
    let own = VolumeInstance { node_id: node.clone(), id: report.id.clone() };
    let update = |item: Standby<'_>| {
        let mut status = item.status.clone();
        match &report.event {
            StandbyEvent::Status { copied_at, error } if status.copy().as_ref() == Some(&own) => {
                (status.copied_at, status.message) = (*copied_at, volume_move::sanitize(error));
            }
            StandbyEvent::Status { .. } => {}
            StandbyEvent::SetAside => status.outdated.retain(|old| *old != own),
        }
        (status != *item.status).then(|| Change::replace(item.raw.with_status(&status).into()))
    };
    state.resources().all::<VolumeStandby>().filter_map(update).collect()
}

/// Returns the assignments of each node that has any.
pub(crate) fn by_node(state: &State) -> BTreeMap<NodeId, Vec<StandbyAssignment>> {
    let mut by_node = BTreeMap::<NodeId, Vec<StandbyAssignment>>::new();
    for Typed { metadata, spec, status, .. } in state.resources().all::<VolumeStandby>() {
        let mut assign = |node: &NodeId, id: &str, role| {
            let (id, volume) = (id.to_owned(), Volume::name_of(&metadata.name).to_owned());
            by_node.entry(node.clone()).or_default().push(StandbyAssignment { id, volume, role });
        };
        for old in status.outdated.iter().filter(|old| !is_bound_again(state, &metadata.name, old)) {
            assign(&old.node_id, &old.id, StandbyRole::SetAside);
        }
        if status.promoting {
            assign(&status.node_id, &status.id, StandbyRole::Promote);
        } else if !status.id.is_empty() {
            let (source, interval) = (&status.source.node_id, spec.interval());
            let peer_addr = state.node(source).map(|node| node.description.engine.stream_addr.clone());
            let (peer_addr, source_id) = (peer_addr.unwrap_or_default(), status.source.id.clone());
            assign(
                source,
                &status.id,
                StandbyRole::Send { peer: status.node_id.clone(), source_id, interval },
            );
            assign(
                &status.node_id,
                &status.id,
                StandbyRole::Receive { peer: source.clone(), peer_addr, interval },
            );
        }
    }
    by_node.values_mut().for_each(|all| all.sort_by(|a, b| a.id.cmp(&b.id)));
    by_node
}
