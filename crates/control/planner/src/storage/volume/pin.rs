//! Pins an application's bind mounts to nodes.
//!
//! Nodes report their volumes but not their directories, so the managers cannot discover which node has a
//! host path. Instead, a host path is pinned to a node when a deployment first mounts the path. Each service
//! has its own record of the path, because placement constraints may put two services that mount the same
//! path on different nodes.

use super::{Location, Need, Unavailable, locate_service, only, put, record, reported, stored, writer};
use crate::change::Change;
use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::error::ValidationError;
use crate::ids::Ids;
use crate::index::is_placed;
use crate::resource::Typed;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeState};
use gantry_model::service::{Service, ServiceSpec, TaskSpec};
use gantry_model::task::Task;
use gantry_model::task_volume::{LocalVolume, is_below};
use gantry_resources::application::{Application, LABEL_DIR, LABEL_STACK};
use gantry_resources::volume::Volume;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const ADD_CONSTRAINT: &str = "add deploy.placement.constraints: [node.hostname == NAME]";

/// Where a deployment came from. Determines the node that its bind mounts are pinned to.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Origin {
    /// The node that has the client's files. `None` if the client is remote, or has not read any files.
    pub node: Option<NodeId>,
    /// Whether the deployment is a rollback. A rollback never pins a host path back to the path's previous
    /// node, because the data on that node is stale.
    pub is_rollback: bool,
}

/// A deployment's changes to its application's pins.
#[derive(Debug, Default)]
pub struct Pins {
    /// Writes to the pin records.
    pub changes: Vec<Change>,
    /// Warnings to show to the user.
    pub warnings: Vec<String>,
}

/// An error from pinning a service's host paths.
#[derive(Debug, thiserror::Error)]
#[error("service {service}: {reason}")]
pub struct PinError {
    /// The name of the service.
    pub service: String,
    /// Why the paths could not be pinned, and how to fix it.
    pub reason: ValidationError,
}

/// Returns the names of the records that pin a service.
pub(crate) fn records_of(spec: &ServiceSpec) -> Vec<String> {
    if spec.mode.is_by_node() {
        return Vec::new();
    }
    Volume::host_path_records(&spec.labels, &spec.task_template)
}

/// Pins a deployment's new host paths to nodes. An existing path is pinned to a different node if a
/// constraint selects that node.
///
/// # Errors
///
/// Fails if the node for a new path is ambiguous, if a service cannot run on the node to which its paths are
/// pinned, or if a path that must change nodes is still in use.
pub fn plan(
    state: &State,
    application: &str,
    deployment: &Application,
    origin: &Origin,
    now: Timestamp,
    ids: &mut Ids,
) -> Result<Pins, PinError> {
    let written = || deployment.services.values().map(|service| &service.spec);
    let mut specs: Vec<&ServiceSpec> = written().filter(|spec| !records_of(spec).is_empty()).collect();
    if specs.is_empty() {
        return Ok(Pins::default());
    }
    // Pin services with a node constraint first, so that others with the same path follow them.
    specs.sort_by_cached_key(|spec| !names_node(spec));
    let is_kept = |service: &&Arc<Service>| {
        !deployment.remove_first.contains(&service.id)
            && !deployment.remove_last.contains(&service.id)
            && written().all(|spec| spec.name != service.spec.name)
    };
    let kept = state.services_of_stack(application).filter(is_kept).map(|service| &service.spec);
    let mut mounted = BTreeMap::new();
    for spec in kept.chain(specs.iter().copied()) {
        mounted.extend(records_of(spec).into_iter().map(|name| (name, names_node(spec))));
    }
    let mut pinner = Pinner { draft: Draft::new(state, now, ids), origin, mounted, warnings: Vec::new() };
    for spec in specs {
        // `compose stop` must always succeed. The service is checked when it starts again.
        if let Err(reason) = pinner.service(spec)
            && !spec.is_stopped()
        {
            return Err(PinError { service: spec.name.clone(), reason });
        }
    }
    Ok(Pins { changes: pinner.draft.finish().changes, warnings: pinner.warnings })
}

/// Returns the constraints that a service has once it runs. Parse errors are left for validation to report.
pub(super) fn constraints(template: &TaskSpec) -> Constraints {
    Constraints::parse(&template.placement.constraints).unwrap_or_default()
}

fn names_node(spec: &ServiceSpec) -> bool {
    constraints(&spec.task_template).names_node()
}

fn refuse<T>(reason: String) -> Result<T, ValidationError> {
    Err(ValidationError::Precondition(reason))
}

fn pin_to(draft: &mut Draft<'_>, name: &str, node: &NodeId) {
    put(draft, name, &Volume { node_id: node.clone(), ..Volume::default() });
}

/// Returns all pins in the same application as the record `name`.
fn of_application<'s>(state: &'s State, name: &str) -> Vec<Typed<'s, Volume>> {
    let Some(own) = Volume::host_path(name) else { return Vec::new() };
    let is_own = |other: &Typed<'s, Volume>| {
        Volume::host_path(&other.metadata.name).is_some_and(|other| other.application == own.application)
    };
    state.resources().all::<Volume>().filter(is_own).collect()
}

/// Returns all of the application's pin records that refer to the same host path as the record `name`.
/// Includes the records of services that were removed or renamed.
fn of_path<'s>(state: &'s State, name: &str) -> Vec<Typed<'s, Volume>> {
    let mut pins = of_application(state, name);
    pins.retain(|other| Volume::host_path(&other.metadata.name) == Volume::host_path(name));
    pins
}

fn nodes_of_path<'s>(state: &'s State, name: &str) -> BTreeSet<&'s NodeId> {
    of_path(state, name).into_iter().map(|other| &other.spec.node_id).collect()
}

/// Working state for pinning one deployment.
struct Pinner<'p> {
    draft: Draft<'p>,
    origin: &'p Origin,
    /// Names of the pin records in use after the deployment. The value is `true` if a placement constraint
    /// chose the record's node.
    mounted: BTreeMap<String, bool>,
    warnings: Vec<String>,
}

impl Pinner<'_> {
    fn service(&mut self, spec: &ServiceSpec) -> Result<(), ValidationError> {
        let constraints = constraints(&spec.task_template);
        let nodes = self.draft.state.nodes().iter();
        let suited: Vec<Arc<Node>> = nodes.filter(|node| constraints.met_by(node)).cloned().collect();
        if suited.is_empty() {
            // The deployment's preflight check reports unsatisfiable constraints.
            return Ok(());
        }
        let (may_move, mut is_new) = (!self.origin.is_rollback && !spec.is_stopped(), false);
        for name in records_of(spec) {
            let is_pinned = stored(&self.draft.state, &name).is_some();
            if constraints.names_node() && (may_move || !is_pinned) {
                self.follow_constraint(&name, &suited)?;
            } else if !is_pinned {
                // The project's own directories are on the client's node, regardless of constraints.
                let dir = spec.labels.get(LABEL_DIR).map_or("", String::as_str);
                let is_own = Volume::host_path(&name).is_some_and(|host| is_below(&host.path, dir));
                let node =
                    self.first_node(&name, only(suited.iter()).filter(|_| !is_own).map(|node| &node.id))?;
                pin_to(&mut self.draft, &name, &node);
                is_new = true;
            }
        }
        self.check(spec, &constraints, is_new)
    }

    /// Chooses the node for a new pin when no constraint names a specific node. `suited` is set if exactly
    /// one node meets the constraints.
    fn first_node(&self, name: &str, suited: Option<&NodeId>) -> Result<NodeId, ValidationError> {
        let (state, data) = (&self.draft.state, Volume::describe(name));
        let nodes = nodes_of_path(state, name);
        if nodes.len() > 1 {
            return refuse(format!(
                "the application has used {data} on several nodes; to choose a node, {ADD_CONSTRAINT}"
            ));
        }
        if let Some(node) =
            nodes.first().copied().or(suited).or_else(|| Some(&only(state.nodes().iter())?.id))
        {
            return Ok(node.clone());
        }
        let Some(origin) = &self.origin.node else {
            return refuse(format!(
                "cannot determine which node has {data}. If only one node has the path, run `gantry up` on \
                 that node, or {ADD_CONSTRAINT}. If all nodes have the path, use the long volume syntax and \
                 set bind.create_host_path: false"
            ));
        };
        // On another manager, the project may be in a different directory, where `./data` would be empty.
        let is_replaced = |old: &Typed<'_, Volume>| {
            old.spec.node_id != *origin && !self.mounted.contains_key(Volume::name_of(&old.metadata.name))
        };
        match of_application(state, name).into_iter().find(is_replaced) {
            Some(old) => refuse(format!(
                "{data} would be pinned to this node, but the application has used {} on node {}. To keep \
                 using the data on that node, run `gantry up` on that node, or {ADD_CONSTRAINT}. If you no \
                 longer need the data on that node, run `gantry resource rm volume {}`",
                Volume::describe(&old.metadata.name),
                state.hostname(&old.spec.node_id),
                old.metadata.name
            )),
            None => Ok(origin.clone()),
        }
    }

    /// Pins a host path's record to the node that a placement constraint selects. If another service shares
    /// the path, that service's record is pinned to the same node, unless that service has its own constraint
    /// that selects a node.
    fn follow_constraint(&mut self, name: &str, suited: &[Arc<Node>]) -> Result<(), ValidationError> {
        let state = &self.draft.state;
        let from = record(state, name).map(|pin| &pin.node_id);
        // A machine that rejoined appears twice with the same hostname.
        let rank = |node: &&Arc<Node>| (node.status.state == NodeState::Ready, Some(&node.id) == from);
        let Some(to) = suited.iter().max_by_key(rank) else { return Ok(()) };
        let mut moving = Vec::new();
        for Typed { metadata, spec, .. } in of_path(state, name) {
            let shared = Volume::name_of(&metadata.name);
            let follows = Some(&spec.node_id) == from && self.mounted.get(shared) != Some(&true);
            if spec.node_id == to.id || !(shared == name || follows) {
                continue;
            }
            // A copy taken while the writer is still running would miss its final writes.
            if let Some((task, node)) = writer(state, &metadata.name, &spec.node_id) {
                return refuse(format!(
                    "cannot move {} to node {} because service {} still uses the data on node {}. To move \
                     the data: (1) stop the service with `gantry compose stop`, (2) copy the data to the \
                     new node, (3) run `gantry up` again",
                    Volume::describe(name),
                    to.description.hostname,
                    task.service_name,
                    node.description.hostname
                ));
            }
            moving.push(metadata.name.clone());
        }
        if let Some(from) = from.filter(|from| **from != to.id) {
            self.warnings.push(format!(
                "{} is now pinned to node {}. Nothing was copied from node {}",
                Volume::describe(name),
                to.description.hostname,
                state.hostname(from)
            ));
        }
        for name in moving.iter().map(String::as_str).chain([name]) {
            pin_to(&mut self.draft, name, &to.id);
        }
        Ok(())
    }

    /// Rejects a service if it could never run on the node that holds its data. Adds a warning if the service
    /// will run on a node that the user may not expect.
    fn check(
        &mut self,
        spec: &ServiceSpec,
        constraints: &Constraints,
        is_new: bool,
    ) -> Result<(), ValidationError> {
        let Location { node, volume } = match locate_service(&self.draft.state, spec) {
            Ok(Some(location)) => location,
            Err(split @ Unavailable::Split(_)) => {
                return refuse(format!(
                    "{split}; to use a host path on the node that stores the volume, {ADD_CONSTRAINT}"
                ));
            }
            // Unlike a volume, a host path has no data ID that identifies a rejoined machine.
            Err(Unavailable::NodeRemoved { volume, .. }) if Volume::host_path(&volume).is_some() => {
                return refuse(format!(
                    "{} is pinned to a node that has left the cluster; run `gantry volume bind {volume} \
                     NODE`, where NODE is the node that now has the data",
                    Volume::describe(&volume)
                ));
            }
            // Other problems are reported in the status of the pending tasks.
            Ok(None) | Err(_) => return Ok(()),
        };
        let (service, data, host) = (&spec.name, Volume::describe(&volume), &node.description.hostname);
        if !constraints.met_by(&node) {
            return refuse(format!(
                "{data} is on node {host}, which does not meet the service's placement constraints. To use \
                 another node: (1) copy the data to that node, (2) {ADD_CONSTRAINT}, (3) run `gantry up`"
            ));
        }
        if constraints.names_node() || self.draft.state.nodes().len() < 2 {
            return Ok(());
        }
        if self.origin.node.as_ref().is_some_and(|origin| *origin != node.id) {
            self.warnings
                .push(format!("service {service} uses {data} on node {host}, not the files on this node"));
        } else if is_new {
            self.warnings
                .push(format!("service {service} runs only on node {host}, because that node has {data}"));
        }
        Ok(())
    }
}

/// Returns the location of the data that a service's one-off container needs, or `None` if the container
/// needs no data. If a host path is not pinned yet, the path defaults to `here`, the node that received the
/// request.
///
/// # Errors
///
/// Returns [`Unavailable`] if the data is missing, is being moved or is split across nodes, or if the node
/// that holds the data cannot be determined.
pub fn locate_one_off(
    state: &State,
    spec: &ServiceSpec,
    here: &NodeId,
    now: Timestamp,
) -> Result<Option<Location>, Unavailable> {
    // The draft is discarded, so the seed does not matter.
    let mut ids = Ids::new([0; 32]);
    let mut draft = Draft::new(state, now, &mut ids);
    let records = records_of(spec);
    for name in records.iter().filter(|name| stored(state, name).is_none()) {
        // A different path pinned to another node means that the client's project directory differs, so this
        // path would be empty.
        let is_replaced = |old: &Typed<'_, Volume>| {
            let old_name = Volume::name_of(&old.metadata.name);
            old.spec.node_id != *here
                && old_name.split(':').next() == name.split(':').next()
                && !records.iter().any(|record| record == old_name)
        };
        let unclaimed = (!of_application(state, name).iter().any(is_replaced)).then_some(here);
        if let Some(node) = only(nodes_of_path(state, name).into_iter()).or(unclaimed) {
            pin_to(&mut draft, name, node);
        }
    }
    locate_service(&draft.state, spec)
}

/// If `task` shares a volume with a service in the same application, and that service is pinned to a node,
/// returns that service's location. The volume must be created on that node, because the pinned service
/// cannot run anywhere else.
pub(super) fn of_sharer(state: &State, task: &Task, needs: &[Need]) -> Option<Location> {
    let application = task.service_labels.get(LABEL_STACK).filter(|_| !needs.is_empty())?;
    // Services are created in dependency order, so some exist only in the application spec so far.
    let planned = state.resources().get::<Application>(application).into_iter();
    let planned = planned.flat_map(|it| it.spec.services.values()).map(|service| &service.spec);
    let mut specs = state.services_of_stack(application).map(|service| &service.spec).chain(planned);
    specs.find_map(|spec| {
        let volume = records_of(spec).into_iter().next()?;
        let node = state.node(&record(state, &volume)?.node_id)?;
        let is_shared = |need: &Need| {
            spec.task_template
                .mounts()
                .iter()
                .any(|mount| mount.is_node_bound() && mount.source == need.record)
                && reported(node, &need.name) != Some(&LocalVolume::Portable)
        };
        needs.iter().any(is_shared).then(|| Location { node: Arc::clone(node), volume })
    })
}

/// Pins the host paths that a service got outside a deployment, for example from `service update`, to the
/// node of its last task. If there is no such task and the cluster has only one node, they are pinned to that
/// node.
pub(super) fn observe_idle(draft: &mut Draft<'_>, service: &Service) {
    let (state, mut names) = (&draft.state, records_of(&service.spec));
    names.retain(|name| stored(state, name).is_none());
    if names.is_empty() {
        return;
    }
    let last =
        state.tasks_of_service(&service.id).filter(|task| is_placed(task)).max_by_key(|task| task.created_at);
    let node = last.map(|task| &task.node_id).or_else(|| Some(&only(state.nodes().iter())?.id));
    let Some(node) = node.cloned() else { return };
    for name in names {
        pin_to(draft, &name, &node);
    }
}
