//! The daemon's handle to the cluster, which exists whether or not this node is a member.

pub mod lifecycle;
mod rbac;
pub mod read;
pub mod recovery;
mod resources;
mod single_node;
pub mod stores;
pub mod write;

use crate::agent::VolumeLocations;
use crate::backend::LogState;
use crate::config::{LocalInfo, LocalNodeState};
use crate::error::{Error, Result};
use crate::executor::TrackerClient;
use crate::manager::Manager;
use crate::manager::events::ClusterEvent;
use crate::node::{ClusterConfig, Layout, Node, Settings};
use gantry_model::image_transfer::DistributedImage;
use gantry_model::node::NodeRole;
use gantry_planner::State;
use gantry_planner::image_distribution::Call;
use gantry_planner::usage::{self, Descriptions, Scope};
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Handle for managing this node's cluster membership and for reading and writing cluster state. Clones share
/// the same state.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<Shared>,
    /// Trace context attached to writes through this handle. Empty if tracing is disabled.
    trace: String,
}

struct Shared {
    config: ClusterConfig,
    layout: Layout,
    membership: RwLock<Membership>,
    /// Serializes init, join, leave and shutdown.
    changing: tokio::sync::Mutex<()>,
    events: tokio::sync::broadcast::Sender<ClusterEvent>,
    stop: CancellationToken,
    policy: rbac::PolicyCache,
}

/// This node's cluster membership state.
#[derive(Clone)]
enum Membership {
    /// Not a member of any cluster.
    Outside,
    /// Joining a cluster.
    Joining,
    /// The node is a cluster member, but swarm mode failed to start for the given reason. Startup is being
    /// retried.
    Failing(String),
    /// The node is a cluster member, but cannot start until it is given the unlock key.
    Locked(Settings),
    /// An active member.
    Inside(Node),
}

impl Cluster {
    fn membership(&self) -> Membership {
        self.shared.membership.read().clone()
    }

    fn set_membership(&self, slot: Membership) {
        *self.shared.membership.write() = slot;
    }

    fn inside(&self) -> Result<Node> {
        match self.membership() {
            Membership::Inside(node) => Ok(node),
            Membership::Outside | Membership::Joining => Err(Error::not_in_swarm()),
            Membership::Locked(_) => Err(Error::locked()),
            Membership::Failing(reason) => {
                Err(Error::unavailable(format!("swarm mode failed to start on this node: {reason}")))
            }
        }
    }

    /// Returns the local manager. Fails with a "not in a swarm" error if the cluster is in single-node mode.
    fn shared_manager(&self) -> Result<Manager> {
        match self.inside()?.settings().is_single_node() {
            true => Err(Error::not_in_swarm()),
            false => self.manager(),
        }
    }

    fn manager(&self) -> Result<Manager> {
        let manager = self.inside()?.manager().ok_or_else(Error::not_manager)?;
        match manager.store.stopped() {
            Some(reason) => Err(lifecycle::raft_stopped(&reason)),
            None => Ok(manager),
        }
    }

    /// Returns the cluster state, including every write acknowledged before this call.
    ///
    /// Without quorum, returns this manager's local copy. The daemon uses the state to filter lists and to
    /// look up related objects.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn state(&self) -> Result<Arc<State>> {
        self.manager()?.current_state().await
    }

    /// Looks up which services, jobs and releases use the local images, volumes and networks listed in
    /// `names`. To list a network, use the form `node/NAME`. Works on both managers and workers.
    ///
    /// # Errors
    ///
    /// Fails if this node is in a cluster and no manager responds.
    pub async fn users_of(&self, names: &BTreeSet<String>) -> Result<Descriptions> {
        if names.is_empty() || matches!(self.membership(), Membership::Outside) {
            return Ok(Descriptions::new());
        }
        let node = self.inside()?;
        match self.manager() {
            Ok(manager) => {
                let users = usage::all(&*manager.current_state().await?, node.agent().node_id(), names);
                Ok(users.into_iter().map(|(name, user)| (name, user.to_string())).collect())
            }
            Err(_) => node.agent().users(names).await,
        }
    }

    /// Asks the managers for permission to remove local volumes. Returns the volumes that must be kept, each
    /// with a description of the objects that use the volume.
    ///
    /// If a volume may be removed, the managers delete their record of the volume. A new volume with the same
    /// name can then start empty.
    ///
    /// # Errors
    ///
    /// Fails if this node is in a cluster and the leader does not respond.
    pub async fn release_volumes(&self, names: &BTreeSet<String>, scope: Scope) -> Result<Descriptions> {
        if names.is_empty() || matches!(self.membership(), Membership::Outside) {
            return Ok(Descriptions::new());
        }
        self.inside()?.agent().release_volumes(names, scope).await
    }

    /// Returns whether `state` keeps the volume `name` in another place than this node's volume of that name.
    pub fn is_volume_elsewhere(&self, state: &State, name: &str) -> bool {
        let find =
            |node: Node| gantry_planner::volume::elsewhere(state, node.agent().node_id(), &[name.to_owned()]);
        self.inside().is_ok_and(|node| !find(node).is_empty())
    }

    /// Finds out which of `names` are cluster volumes, or bound to other nodes. Works on both managers and
    /// workers, and waits at most one second, so that containers can be created without managers.
    pub async fn find_volumes(&self, names: &[String]) -> VolumeLocations {
        let Some(node) = self.inside().ok().filter(|_| !names.is_empty()) else {
            return VolumeLocations::default();
        };
        let Some(state) = self.known_state() else { return node.agent().find_volumes(names).await };
        let elsewhere = gantry_planner::volume::elsewhere(&state, node.agent().node_id(), names);
        VolumeLocations { elsewhere, is_partial: false }
    }

    /// Reports this node's volumes to the managers immediately, so that a new volume is known before a
    /// service refers to the volume. Waits at most one second. After a timeout, the agent sends the report in
    /// the background.
    pub async fn report_volumes(&self) {
        if let Ok(node) = self.inside() {
            drop(
                tokio::time::timeout(std::time::Duration::from_secs(1), node.agent().report_volumes()).await,
            );
        }
    }

    /// Returns the client of the leader's image tracker.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active cluster member.
    pub fn image_tracker(&self) -> Result<TrackerClient> {
        Ok(self.inside()?.agent().tracker().clone())
    }

    /// Opens a stream to `service` on a manager other than this node.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active cluster member, or reaches no manager.
    pub async fn open_stream_to_manager(&self, service: &str) -> Result<crate::NodeStream> {
        self.inside()?.agent().streams().open_to_manager(service).await
    }

    /// Lets a node fetch the images of a one-off container from other nodes.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager, or the leader does not answer.
    pub async fn grant_images(
        &self,
        node: gantry_model::id::NodeId,
        spec: gantry_model::service::ContainerSpec,
    ) -> Result<()> {
        self.image_tracker()?.call(&Call::Grant { node, spec: Box::new(spec) }).await
    }

    /// Describes the images that services and rollbacks need, or only those that an application runs now.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager, or the leader does not answer.
    pub async fn distributed_images(&self, application: Option<String>) -> Result<Vec<DistributedImage>> {
        self.image_tracker()?.call(&Call::Status { application }).await
    }

    /// Like [`Self::distributed_images`] on the leader. Returns nothing on other nodes.
    pub fn known_distributed_images(&self) -> Vec<DistributedImage> {
        self.manager()
            .ok()
            .filter(|_| self.is_leader())
            .map(|manager| manager.image_status(None))
            .unwrap_or_default()
    }

    /// Returns this manager's local copy of the cluster state without waiting. The copy may be stale. If this
    /// node is not an active manager, returns `None`.
    pub fn known_state(&self) -> Option<Arc<State>> {
        self.manager().ok().map(|manager| manager.store.read())
    }

    /// Subscribes to changes of [`Self::known_state`]. Returns `None` if this node is not an active manager.
    pub fn watch_state(&self) -> Option<tokio::sync::watch::Receiver<u64>> {
        self.manager().ok().map(|manager| manager.store.watch())
    }

    /// Returns the cluster time on a manager, and the local time on other nodes.
    pub fn now(&self) -> jiff::Timestamp {
        self.manager().map_or_else(|_| jiff::Timestamp::now(), |manager| manager.store.now())
    }

    /// Returns this manager's position in the store's log, or `None` on other nodes.
    pub fn log_state(&self) -> Option<LogState> {
        self.manager().ok().map(|manager| manager.store.log_state())
    }

    /// Returns whether this node is the leader.
    pub fn is_leader(&self) -> bool {
        self.log_state().is_some_and(|log| log.leads)
    }

    /// Returns whether this node is a manager with a known leader.
    pub fn has_leader(&self) -> bool {
        self.manager().is_ok_and(|manager| manager.store.leader().is_some())
    }

    /// Returns the controllers that run while this node is the leader.
    pub fn controllers(&self) -> &crate::controller::Controllers {
        &self.shared.config.controllers
    }

    /// Returns whether this node is outside any cluster. A node in single-node mode counts as a cluster
    /// member.
    pub fn is_inactive(&self) -> bool {
        matches!(self.membership(), Membership::Outside)
    }

    /// Subscribes to service, node, network, secret and config events. Only managers emit them.
    pub fn subscribe(&self) -> tokio::sync::broadcast::Receiver<ClusterEvent> {
        self.shared.events.subscribe()
    }

    /// Returns the data for the `Swarm` section of `docker info`.
    pub fn info(&self) -> LocalInfo {
        let node = match self.membership() {
            Membership::Outside => return LocalInfo::default(),
            Membership::Joining => {
                return LocalInfo { local_node_state: LocalNodeState::Pending, ..LocalInfo::default() };
            }
            Membership::Failing(error) => {
                return LocalInfo { local_node_state: LocalNodeState::Error, error, ..LocalInfo::default() };
            }
            Membership::Locked(settings) => {
                return LocalInfo {
                    node_addr: crate::node::address::host(&settings.advertise).to_owned(),
                    node_id: settings.node_id,
                    local_node_state: LocalNodeState::Locked,
                    ..LocalInfo::default()
                };
            }
            Membership::Inside(node) => node,
        };
        let settings = node.settings();
        let (local_node_state, error) = lifecycle::condition(&node);
        let mut info = LocalInfo {
            node_id: settings.node_id.clone(),
            node_addr: crate::node::address::host(&settings.advertise).to_owned(),
            alone: settings.is_single_node(),
            local_node_state,
            error,
            remote_managers: settings
                .managers
                .into_iter()
                .filter(|manager| !manager.node_id.is_empty())
                .collect(),
            ..LocalInfo::default()
        };
        if let Some(manager) = node.manager() {
            let state = manager.store.read();
            info.control_available = state.cluster().is_some();
            info.cluster = state.cluster().map(|record| record.cluster.clone());
            info.nodes = u64::try_from(state.nodes().len()).unwrap_or(u64::MAX);
            let managers = state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager).count();
            info.managers = u64::try_from(managers).unwrap_or(u64::MAX);
            info.remote_managers = manager.store.members();
        }
        info
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{InitRequest, JoinRequest};
    use crate::request::AttachRequest;
    use gantry_model::network::NetworkSpec;

    /// Asserts at compile time that these futures are `Send`.
    #[allow(dead_code)]
    fn futures_can_move_between_threads(cluster: &Cluster) {
        fn send<T: Send>(_: T) {}
        send(cluster.init(InitRequest::default()));
        send(cluster.join(JoinRequest::default()));
        send(cluster.leave(true));
        send(cluster.shutdown());
        send(cluster.attach_network(AttachRequest::default()));
        send(cluster.create_network(NetworkSpec::default()));
        send(cluster.service_logs("", crate::executor::LogOptions::default()));
        send(cluster.services());
    }
}
