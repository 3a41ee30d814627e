//! Node assignments: a node's tasks, along with the secrets, configs and networks that they use.

mod http_ingress;
mod member;
mod mesh;
mod network;
mod per_node;
mod rbac;
mod traffic;
mod volume_moves;

pub use crate::status::serves;
pub use http_ingress::{ingress_config, is_ingress_node};
pub use mesh::MESH_VNI;
pub use rbac::RbacRecords;

use crate::allocator::is_of_node;
use crate::cluster_volume;
use crate::state::State;
use crate::table::Keyed;
use gantry_model::cluster_volume::CsiOperation;
use gantry_model::http_ingress::{CERTIFICATE_LABEL, CHALLENGE_LABEL, HttpIngressService};
use gantry_model::id::{ConfigId, NetworkId, NodeId, SecretId, TaskId};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::network::Network;
use gantry_model::overlay::{IngressState, OverlayNetwork, OverlayState};
use gantry_model::secret::{Config, Secret};
use gantry_model::service::Version;
use gantry_model::shared::Shared;
use gantry_model::task::{Task, TaskState};
use gantry_model::volume_move::MoveAssignment;
use gantry_model::volume_standby::StandbyAssignment;
use network::data_address;
use per_node::PerNode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The part of the cluster state that is sent to one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Assignment {
    /// The node's tasks. Terminated tasks are included while they remain in the task history, because the
    /// agent removes every container whose task is not listed.
    pub tasks: Vec<Shared<Task>>,
    /// Secrets used by non-terminal tasks, plus the certificates on an ingress node.
    pub secrets: Vec<Shared<Secret>>,
    /// Configs used by non-terminal tasks, plus ACME challenge responses.
    pub configs: Vec<Shared<Config>>,
    /// Overlay network state, or `None` until the node's address is known.
    pub overlay: Option<OverlayState>,
    /// Node-local networks that the node creates for its tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<Network>,
    /// Services that the node's reverse proxy routes to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub http_ingress: Vec<Shared<HttpIngressService>>,
    /// The ingress configuration. It travels with the services, so that no route is served without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress_config: Option<Shared<IngressConfig>>,
    /// Access control records.
    #[serde(skip_serializing_if = "RbacRecords::is_empty")]
    pub rbac: RbacRecords,
    /// Volume moves in which the node is the source or target.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_moves: Vec<MoveAssignment>,
    /// The node's part in standby copies of volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<StandbyAssignment>,
    /// Operations on cluster volumes that the node must carry out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub csi_operations: Vec<CsiOperation>,
}

impl Assignment {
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
    http_ingress::whole(state).into_values().collect()
}

/// Incremental builder of assignments for many nodes.
///
/// Shared parts are built once and updated from state diffs. For most changes, the affected nodes are
/// identified without building any assignment.
#[derive(Debug)]
pub struct Assigner {
    state: Arc<State>,
    networks: HashMap<NetworkId, SharedNetwork>,
    ingress: Shared<IngressState>,
    ingress_revision: u64,
    http_ingress: http_ingress::HttpIngressServices,
    ingress_config: Option<Shared<IngressConfig>>,
    http_ingress_revision: u64,
    rbac: RbacRecords,
    volume_moves: PerNode<MoveAssignment>,
    standbys: PerNode<StandbyAssignment>,
    csi_operations: PerNode<CsiOperation>,
    /// Networks used by each node's tasks, with the log index at which those tasks last changed.
    joined: HashMap<NodeId, (u64, BTreeSet<NetworkId>)>,
    revisions: u64,
}

/// A cached overlay network, shared between assignments.
#[derive(Debug)]
struct SharedNetwork {
    revision: u64,
    network: Option<Shared<OverlayNetwork>>,
}

/// The version of a node's assignment. If the revision has not changed, the assignment has not changed
/// either.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    tasks: u64,
    node: Version,
    data: u64,
    ingress: u64,
    http_ingress: u64,
    rbac: u64,
    volume_moves: u64,
    standbys: u64,
    csi_operations: u64,
    networks: Vec<u64>,
}

/// The nodes whose assignments may have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AffectedNodes {
    /// Every node.
    All,
    /// Only the listed nodes.
    Nodes(BTreeSet<NodeId>),
}

impl Assigner {
    /// Creates an assigner for `state`.
    pub fn new(state: Arc<State>) -> Self {
        let ingress = mesh::ingress(&state, None).into();
        Self {
            http_ingress: http_ingress::whole(&state),
            ingress_config: ingress_config(&state),
            http_ingress_revision: 0,
            rbac: RbacRecords::from_state(&state),
            volume_moves: PerNode::new(&state, volume_moves::by_node),
            standbys: PerNode::new(&state, crate::volume_standby::by_node),
            csi_operations: PerNode::new(&state, cluster_volume::operations),
            state,
            networks: HashMap::new(),
            ingress,
            ingress_revision: 0,
            joined: HashMap::new(),
            revisions: 0,
        }
    }

    /// Returns the state from which assignments are built.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Advances to a newer state and returns the nodes whose [`Assigner::revision`] may have changed.
    pub fn advance(&mut self, state: &Arc<State>) -> AffectedNodes {
        let mut nodes = BTreeSet::new();
        if state.index() <= self.state.index() {
            return AffectedNodes::Nodes(nodes);
        }
        let common = (self.ingress_revision, self.http_ingress_revision, self.state.indexes.data_touched);
        if mesh::concerns_mesh(&self.state, state) {
            let ingress = Shared::from(mesh::ingress(state, Some(&self.ingress)));
            if ingress != self.ingress {
                self.ingress = ingress;
                self.revisions += 1;
                self.ingress_revision = self.revisions;
            }
        }
        let is_config_changed = http_ingress::is_config_changed(&self.state, state);
        if is_config_changed {
            self.ingress_config = ingress_config(state);
        }
        if http_ingress::follow(&mut self.http_ingress, &self.state, state) || is_config_changed {
            self.revisions += 1;
            self.http_ingress_revision = self.revisions;
        }
        let has_new_rights = self.rbac.follow(&self.state, state);
        nodes.append(&mut self.volume_moves.follow(state));
        nodes.append(&mut self.standbys.follow(state));
        nodes.append(&mut self.csi_operations.follow(state));
        let networks = self.follow_networks(state);
        let old = std::mem::replace(&mut self.state, Arc::clone(state));
        state.nodes.differences(&old.nodes, &mut |_, before, now| {
            nodes.extend(now.or(before).map(|node| node.id.clone()));
            if let Some(gone) = before.filter(|before| state.node(&before.id).is_none()) {
                self.joined.remove(&gone.id);
                nodes.insert(gone.id.clone());
            }
        });
        // Sessions also carry the CA certificates.
        let trusted = |state: &State| state.cluster().map(|record| record.cluster.tls_info.clone());
        if has_new_rights
            || old.cluster() != state.cluster() && trusted(&old) != trusted(state)
            || common != (self.ingress_revision, self.http_ingress_revision, state.indexes.data_touched)
        {
            return AffectedNodes::All;
        }
        state.indexes.by_node.differences(&old.indexes.by_node, &mut |_, before, now| {
            nodes.extend(
                [before, now].into_iter().flatten().filter_map(|tasks| NodeId::parse(tasks.key()).ok()),
            );
        });
        if !networks.is_empty() {
            let members = self.joined.iter().filter(|(_, (_, joined))| !joined.is_disjoint(&networks));
            nodes.extend(members.map(|(node, _)| node.clone()));
        }
        AffectedNodes::Nodes(nodes)
    }

    /// Updates the cached networks and returns those that changed.
    fn follow_networks(&mut self, state: &State) -> BTreeSet<NetworkId> {
        let mut changed = BTreeSet::new();
        let changes = network::Changes::between(&self.state, state);
        for (id, shared) in &mut self.networks {
            let now = match (&changes, &shared.network, state.network(id)) {
                (Some(changes), Some(before), Some(network)) => Some(changes.follow(before, network)),
                (Some(_), _, _) => None,
                (None, _, _) => seen(state, id),
            };
            if now != shared.network {
                self.revisions += 1;
                *shared = SharedNetwork { revision: self.revisions, network: now };
                changed.insert(id.clone());
            }
        }
        self.networks.retain(|id, shared| shared.network.is_some() || !is_gone(state, id));
        changed
    }

    /// Returns the revision of a node's current assignment.
    pub fn revision(&mut self, node: &NodeId) -> Revision {
        let tasks = self.state.indexes.by_node.get(node.as_str()).map_or(0, |tasks| tasks.touched);
        if self.joined.get(node).is_none_or(|(touched, _)| *touched != tasks) {
            let placed =
                self.state.tasks_of_node(node).filter(|task| task.status.state != TaskState::Orphaned);
            self.joined.insert(node.clone(), (tasks, networks_of(placed.map(AsRef::as_ref))));
        }
        let joined = self.joined.get(node).map(|(_, networks)| networks.clone()).unwrap_or_default();
        Revision {
            tasks,
            node: self.state.node(node).map(|node| node.version).unwrap_or_default(),
            data: self.state.indexes.data_touched,
            ingress: self.ingress_revision,
            http_ingress: self.http_ingress_revision,
            rbac: self.rbac.index,
            volume_moves: self.volume_moves.revision(node),
            standbys: self.standbys.revision(node),
            csi_operations: self.csi_operations.revision(node),
            networks: joined.iter().map(|id| self.shared(id).revision).collect(),
        }
    }

    /// Builds a node's current assignment.
    pub fn assignment(&mut self, node: &NodeId) -> Assignment {
        let placed = self.state.tasks_of_node(node).filter(|task| task.status.state != TaskState::Orphaned);
        let mut tasks: Vec<Shared<Task>> = placed.map(|task| with_repository(&self.state, task)).collect();
        tasks.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let live = || tasks.iter().filter(|task| !task.status.state.is_terminal());
        let containers = || live().filter_map(|task| task.spec.container_spec.as_ref());
        let mut secrets: BTreeSet<&SecretId> =
            containers().flat_map(|c| &c.secrets).map(|s| &s.secret_id).collect();
        let mut configs: BTreeSet<&ConfigId> =
            containers().flat_map(|c| &c.configs).map(|c| &c.config_id).collect();
        let is_ingress = (self.ingress_config.as_ref())
            .is_none_or(|config| self.state.node(node).is_some_and(|node| is_ingress_node(config, node)));
        let routed = self.http_ingress.values();
        let http_ingress =
            routed.map(|it| if is_ingress { it.clone() } else { it.without_routes().into() }).collect();
        if is_ingress && !self.http_ingress.is_empty() {
            let certificates = self.state.secrets().iter();
            let certificates = certificates.filter(|s| s.spec.labels.contains_key(CERTIFICATE_LABEL));
            secrets.extend(certificates.map(|secret| &secret.id));
            let answers = self.state.configs().iter();
            let answers = answers.filter(|c| c.spec.labels.contains_key(CHALLENGE_LABEL));
            configs.extend(answers.map(|config| &config.id));
        }
        let networks = networks_of(tasks.iter().map(|task| &**task));
        let secrets = secrets.into_iter().filter_map(|id| self.state.secret(id));
        let configs = configs.into_iter().filter_map(|id| self.state.config(id));
        Assignment {
            secrets: secrets.map(|secret| Arc::clone(secret).into()).collect(),
            configs: configs.map(|config| Arc::clone(config).into()).collect(),
            overlay: self.overlay(node, &networks),
            networks: networks
                .iter()
                .filter_map(|id| self.state.network(id).filter(|network| network.is_of_nodes()))
                .map(|network| network.network.clone())
                .collect(),
            http_ingress,
            ingress_config: self.ingress_config.clone().filter(|_| is_ingress),
            rbac: self.rbac.clone(),
            volume_moves: self.volume_moves.for_node(node),
            standbys: self.standbys.for_node(node),
            csi_operations: self.csi_operations.for_node(node),
            tasks,
        }
    }

    fn overlay(&mut self, node: &NodeId, networks: &BTreeSet<NetworkId>) -> Option<OverlayState> {
        let node_address = data_address(self.state.node(node)?)?;
        let networks = networks.iter().filter(|id| !is_of_node(id.as_str()));
        let networks = networks.filter_map(|id| self.shared(id).network.clone()).collect();
        Some(OverlayState {
            node_id: node.clone(),
            node_address,
            networks,
            ingress: Some(self.ingress.clone()),
        })
    }

    /// Returns the cached network, building it on first use.
    fn shared(&mut self, id: &NetworkId) -> &SharedNetwork {
        let state = &self.state;
        self.networks.entry(id.clone()).or_insert_with(|| {
            self.revisions += 1;
            // A task on a node that is down can outlive its network, which does not stay in the cache.
            let revision = if is_gone(state, id) { 0 } else { self.revisions };
            SharedNetwork { revision, network: seen(state, id) }
        })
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
fn seen(state: &State, id: &NetworkId) -> Option<Shared<OverlayNetwork>> {
    state.network(id).and_then(|network| network::whole(state, network)).map(Shared::from)
}

/// Returns whether a cluster network was removed. Always false for node-local networks.
fn is_gone(state: &State, id: &NetworkId) -> bool {
    !is_of_node(id.as_str()) && state.network(id).is_none()
}

/// Returns the networks of the non-terminal tasks.
fn networks_of<'t>(tasks: impl Iterator<Item = &'t Task>) -> BTreeSet<NetworkId> {
    tasks
        .filter(|task| !task.status.state.is_terminal())
        .flat_map(|task| &task.networks_attachments)
        .map(|attachment| attachment.network_id.clone())
        .collect()
}
