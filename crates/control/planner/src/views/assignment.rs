//! Node assignments: a node's tasks, along with the secrets, configs and networks that they use,
//! and the state that all nodes share.

mod diff;
mod http_ingress;
mod input;
mod member;
mod mesh;
mod network;
mod per_node;
mod rbac;
mod shared;
mod traffic;
mod volume_moves;

pub use crate::status::serves;
pub use http_ingress::{Unreachable, is_ingress_node, unreachable};
pub use mesh::MESH_VNI;
pub use rbac::RbacRecords;
pub use shared::{Audience, SharedState};

use crate::backup::{archive, destination};
use crate::cluster_volume;
use crate::collections::relation::Relation;
use crate::state::State;
use crate::table::Keyed;
use diff::Diff;
use gantry_model::backup::ArchiveAssignment;
use gantry_model::cluster_volume::CsiOperation;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::{NetworkId, NodeId, TaskId};
use gantry_model::network::Network;
use gantry_model::overlay::{OverlayNetwork, OverlayState};
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_model::task::{Task, TaskState};
use gantry_model::volume_move::MoveAssignment;
use gantry_model::volume_standby::StandbyAssignment;
use input::Input;
use network::data_address;
use per_node::PerNode;
use serde::{Deserialize, Serialize};
use shared::SharedStates;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// The part of the cluster state that is sent to one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Assignment {
    /// The node's tasks. Terminated tasks are included while they remain in the task history, because the
    /// agent removes every container whose task is not listed.
    pub tasks: Vec<Shared<Task>>,
    /// Secrets used by non-terminal tasks.
    pub secrets: Vec<Shared<Secret>>,
    /// Configs used by non-terminal tasks.
    pub configs: Vec<Shared<Config>>,
    /// The node's ID and the address of its tunnel endpoint, once that is known.
    pub tunnel: Option<(NodeId, IpAddr)>,
    /// Overlay networks used by non-terminal tasks.
    pub overlay_networks: Vec<Shared<OverlayNetwork>>,
    /// Node-local networks that the node creates for its tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<Network>,
    /// What other nodes get too.
    pub shared: Shared<SharedState>,
    /// Volume moves in which the node is the source or target.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_moves: Vec<MoveAssignment>,
    /// The node's part in standby copies of volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<StandbyAssignment>,
    /// Operations on cluster volumes that the node must carry out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub csi_operations: Vec<CsiOperation>,
    /// The archives of the services of non-terminal tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub archives: Vec<ArchiveAssignment>,
}

impl Assignment {
    /// Returns the overlay network state, or `None` until the node's address is known.
    pub fn overlay(&self) -> Option<OverlayState> {
        let (node_id, node_address) = self.tunnel.clone()?;
        let (networks, ingress) = (self.overlay_networks.clone(), Some(self.shared.mesh.clone()));
        Some(OverlayState { node_id, node_address, networks, ingress })
    }

    /// Returns the IDs of all tasks that may have a container on the node.
    pub fn task_ids(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.tasks.iter().map(|task| task.id.clone())
    }
}

/// Computes a node's assignment from scratch.
pub fn assignment(state: &State, node: &NodeId) -> Assignment {
    Assigner::new(Arc::new(state.clone())).assignment(node)
}

/// Returns the HTTP ingress services that are sent to every reverse proxy.
pub fn http_ingress_services(state: &State) -> Vec<Shared<HttpIngressService>> {
    http_ingress::whole(state)
}

/// Incremental builder of assignments for many nodes.
///
/// [`Assigner::advance`] reads only the objects that have changed, updates the shared parts, and finds the
/// affected nodes without building any assignment.
#[derive(Debug)]
pub struct Assigner {
    state: Arc<State>,
    shared: SharedStates,
    /// The overlay networks that an assignment has needed.
    networks: HashMap<NetworkId, Option<Shared<OverlayNetwork>>>,
    volume_moves: PerNode<MoveAssignment>,
    standbys: PerNode<StandbyAssignment>,
    csi_operations: PerNode<CsiOperation>,
    /// The inputs of each node's latest assignment.
    inputs: Relation<NodeId, Input>,
    /// For each node, the log index at which its own part may have changed last.
    revisions: HashMap<NodeId, u64>,
}

/// The assignments that may have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Affected {
    /// The nodes whose own part may have changed.
    pub nodes: BTreeSet<NodeId>,
    /// Whether something has changed that every node gets.
    pub is_shared: bool,
}

impl Assigner {
    /// Creates an assigner for `state`.
    pub fn new(state: Arc<State>) -> Self {
        Self {
            shared: SharedStates::new(&state),
            networks: HashMap::new(),
            volume_moves: PerNode::new(&state, volume_moves::by_node),
            standbys: PerNode::new(&state, crate::volume_standby::by_node),
            csi_operations: PerNode::new(&state, cluster_volume::operations),
            inputs: Relation::default(),
            revisions: HashMap::new(),
            state,
        }
    }

    /// Returns the state from which assignments are built.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Advances to a newer state.
    pub fn advance(&mut self, state: &Arc<State>) -> Affected {
        if state.index() <= self.state.index() {
            return Affected::default();
        }
        let old = std::mem::replace(&mut self.state, Arc::clone(state));
        let diff = Diff::between(&old, state);
        // Sessions also carry the CA certificates.
        let is_shared = self.shared.follow(&diff) || diff.is_cluster_changed;

        let mut nodes = BTreeSet::new();
        let networks = self.follow_networks(&diff).into_iter().map(Input::Network);
        let may_change_repository = diff.is_cluster_changed
            || !state.resources().is_same(old.resources())
            || !state.services().is_same(old.services());
        let has_new_destination = diff.is_cluster_changed
            || destination(&old) != destination(state)
            || old.is_recovering() != state.is_recovering();
        let inputs = networks
            .chain(diff.services.iter().cloned().map(Input::Archive))
            .chain(has_new_destination.then_some(Input::ArchiveDestination))
            .chain(diff.secrets.iter().map(|it| Input::Secret(it.latest().id.clone())))
            .chain(diff.configs.iter().map(|it| Input::Config(it.latest().id.clone())))
            .chain(may_change_repository.then_some(Input::BackupRepository));
        inputs.for_each(|input| nodes.extend(self.inputs.keys_of(&input).cloned()));
        nodes.append(&mut self.volume_moves.follow(state));
        nodes.append(&mut self.standbys.follow(state));
        nodes.append(&mut self.csi_operations.follow(state));
        nodes.extend(diff.nodes.iter().map(|it| it.latest().id.clone()));
        state.indexes.by_node.differences(&old.indexes.by_node, &mut |_, before, now| {
            nodes.extend([before, now].into_iter().flatten().filter_map(|it| NodeId::parse(it.key()).ok()));
        });
        for node in &nodes {
            if state.node(node).is_some() {
                self.revisions.insert(node.clone(), state.index());
            } else {
                self.revisions.remove(node);
                self.inputs.remove(node);
            }
        }
        Affected { nodes, is_shared }
    }

    /// Updates the cached networks, and returns those that may have changed.
    fn follow_networks(&mut self, diff: &Diff<'_>) -> BTreeSet<NetworkId> {
        let mut changed = diff.networks.clone();
        let outdated = if diff.is_encryption_changed() {
            self.networks.keys().cloned().collect()
        } else {
            network::outdated(diff)
        };
        let changes = network::Changes::by_network(diff);
        for id in outdated.iter().chain(changes.keys().filter(|id| !outdated.contains(id))) {
            let Some(cached) = self.networks.get_mut(id) else { continue };
            let now = match (&cached, changes.get(id), diff.new.network(id)) {
                (Some(old), Some(changes), Some(network)) if !outdated.contains(id) => {
                    Some(changes.follow(old, network))
                }
                _ => overlay_network(diff.new, id),
            };
            if now != *cached {
                *cached = now;
                changed.insert(id.clone());
            }
        }
        diff.networks
            .iter()
            .filter(|id| diff.new.network(id).is_none())
            .for_each(|id| drop(self.networks.remove(id)));
        changed
    }

    /// Returns the revision of a node's own part. As long as it stays the same, so does everything in
    /// [`Self::assignment`] but [`Assignment::shared`].
    pub fn revision(&self, node: &NodeId) -> u64 {
        self.revisions.get(node).copied().unwrap_or_default()
    }

    /// Returns which of the shared states a node gets.
    pub fn audience(&self, node: &NodeId) -> Audience {
        self.shared.audience(self.state.node(node).map(AsRef::as_ref))
    }

    /// Returns a shared state. It keeps its allocation for as long as it does not change.
    pub fn shared(&self, audience: Audience) -> &Shared<SharedState> {
        self.shared.get(audience)
    }

    /// Builds a node's current assignment.
    pub fn assignment(&mut self, node: &NodeId) -> Assignment {
        let state = &Arc::clone(&self.state);
        let placed = state.tasks_of_node(node).filter(|task| task.status.state != TaskState::Orphaned);
        let mut tasks: Vec<Shared<Task>> = placed.map(|task| with_repository(state, task)).collect();
        tasks.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let inputs = BTreeSet::from_iter(tasks.iter().flat_map(|task| Input::of_task(task)));
        let mut assignment = Assignment {
            tasks,
            tunnel: state.node(node).and_then(|it| Some((node.clone(), data_address(it)?))),
            shared: self.shared(self.audience(node)).clone(),
            volume_moves: self.volume_moves.for_node(node),
            standbys: self.standbys.for_node(node),
            csi_operations: self.csi_operations.for_node(node),
            ..Assignment::default()
        };
        for input in &inputs {
            match input {
                Input::Secret(id) => assignment.secrets.extend(state.secret(id).cloned().map(Shared::from)),
                Input::Config(id) => assignment.configs.extend(state.config(id).cloned().map(Shared::from)),
                Input::Network(id) => match state.network(id) {
                    Some(network) if network.is_of_nodes() => {
                        assignment.networks.push(network.network.clone())
                    }
                    Some(_) => {
                        let cached = self.networks.entry(id.clone());
                        assignment
                            .overlay_networks
                            .extend(cached.or_insert_with(|| overlay_network(state, id)).clone());
                    }
                    // It is node-local, or a task on a node that is down has outlived it.
                    None => {}
                },
                Input::BackupRepository | Input::Archive(_) => {}
                Input::ArchiveDestination => {
                    let live = assignment.tasks.iter().filter(|task| !task.status.state.is_terminal());
                    assignment.archives = live.filter_map(|task| archive(state, task)).collect();
                }
            }
        }
        self.inputs.set(node, inputs);
        assignment
    }
}

/// Adds the credentials of its service's backup repository to a task that needs them. They are not stored in
/// the task, so only its node sees them.
fn with_repository(state: &State, task: &Arc<Task>) -> Shared<Task> {
    let with_credentials = || {
        let operation = task.operation.as_ref().filter(|_| !task.status.state.is_terminal());
        let kind = &operation.filter(|it| it.kind.uses_repository())?.kind;
        let (repository, mut task) = (crate::backup::repository(state, task, kind)?, Task::clone(task));
        task.operation.as_mut()?.repository = Some(repository);
        Some(task.into())
    };
    with_credentials().unwrap_or_else(|| Arc::clone(task).into())
}

/// Builds an overlay network from scratch.
fn overlay_network(state: &State, id: &NetworkId) -> Option<Shared<OverlayNetwork>> {
    state.network(id).and_then(|network| network::whole(state, network)).map(Shared::from)
}
