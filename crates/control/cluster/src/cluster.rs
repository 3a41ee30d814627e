//! The handle that the HTTP daemon uses for the cluster, whether this node is part of one or not.

pub mod lifecycle;
mod rbac;
pub mod read;
pub mod recovery;
mod resources;
mod single_node;
pub mod stores;
pub mod write;

use crate::backend::LogState;
use crate::config::{LocalInfo, LocalNodeState};
use crate::error::{Error, Result};
use crate::executor::ImageSource;
use crate::manager::Manager;
use crate::manager::events::ClusterEvent;
use crate::node::{ClusterConfig, Layout, Node, Settings};
use gantry_model::node::NodeRole;
use gantry_planner::State;
use gantry_planner::usage::{self, Descriptions, Scope};
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// This node's part in a cluster. Clones are handles to the same object.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<Shared>,
    /// The span for which this handle writes; empty if nobody collects traces.
    trace: String,
}

struct Shared {
    config: ClusterConfig,
    layout: Layout,
    membership: RwLock<Membership>,
    /// Held by init, join, leave and shutdown, which exclude one another.
    changing: tokio::sync::Mutex<()>,
    events: tokio::sync::broadcast::Sender<ClusterEvent>,
    stop: CancellationToken,
    policy: rbac::PolicyCache,
}

/// This node's relation to a cluster.
#[derive(Clone)]
enum Membership {
    /// It is not part of a cluster.
    Outside,
    /// It is joining one.
    Joining,
    /// It is part of a cluster, but could not start its part for this reason. It tries again.
    Failing(String),
    /// It is part of a cluster, but needs the unlock key to start.
    Locked(Settings),
    /// It is part of a cluster.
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
                Err(Error::unavailable(format!("this node's part in the swarm does not start: {reason}")))
            }
        }
    }

    /// The manager of a cluster that other nodes can join.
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

    /// The complete state, with every write that was acknowledged before this call. While there are too few
    /// managers for a leader, it is the state that this manager knows. The daemon uses it for filters and
    /// joins.
    pub async fn state(&self) -> Result<Arc<State>> {
        self.manager()?.current_state().await
    }

    /// Returns the services, jobs and releases that need these images, volumes and networks (`node/NAME`) of this node.
    /// Any node may ask.
    ///
    /// # Errors
    ///
    /// Fails if this node is in a cluster and no manager answers.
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

    /// Asks for permission to remove volumes of this node, and returns the users of those that must stay. The managers
    /// remove the records of the others, so that a new volume with the same name can start empty.
    ///
    /// # Errors
    ///
    /// Fails if this node is in a cluster and the leader does not answer.
    pub async fn release_volumes(&self, names: &BTreeSet<String>, scope: Scope) -> Result<Descriptions> {
        if names.is_empty() || matches!(self.membership(), Membership::Outside) {
            return Ok(Descriptions::new());
        }
        self.inside()?.agent().release_volumes(names, scope).await
    }

    /// Tells the managers of a new volume now, so that a service that is created next finds it. If they do not answer
    /// within a second, the agent tells them later.
    pub async fn report_volumes(&self) {
        if let Ok(node) = self.inside() {
            drop(
                tokio::time::timeout(std::time::Duration::from_secs(1), node.agent().report_volumes()).await,
            );
        }
    }

    /// Returns the source of the images that only the managers have.
    ///
    /// # Errors
    ///
    /// Fails if this node is in no cluster.
    pub fn image_source(&self) -> Result<ImageSource> {
        Ok(ImageSource::new(self.inside()?.agent().calls().clone()))
    }

    /// The state as this manager knows it. It may be old, but nobody waits for it.
    pub fn known_state(&self) -> Option<Arc<State>> {
        self.manager().ok().map(|manager| manager.store.read())
    }

    /// The cluster's time on a manager, and this node's on others.
    pub fn now(&self) -> jiff::Timestamp {
        self.manager().map_or_else(|_| jiff::Timestamp::now(), |manager| manager.store.now())
    }

    /// Where this manager stands in the store's log; `None` on other nodes.
    pub fn log_state(&self) -> Option<LogState> {
        self.manager().ok().map(|manager| manager.store.log_state())
    }

    /// Whether this node is the leader of the managers.
    pub fn is_leader(&self) -> bool {
        self.log_state().is_some_and(|log| log.leads)
    }

    /// Whether this node is a manager, and knows of a leader.
    pub fn has_leader(&self) -> bool {
        self.manager().is_ok_and(|manager| manager.store.leader().is_some())
    }

    /// The controllers that run while this node is the leader.
    pub fn controllers(&self) -> &crate::controller::Controllers {
        &self.shared.config.controllers
    }

    /// Whether this node is in no cluster, not even one of its own.
    pub fn is_inactive(&self) -> bool {
        matches!(self.membership(), Membership::Outside)
    }

    /// Follows changes to services, nodes, networks, secrets and configs while this node is a manager.
    pub fn subscribe(&self) -> tokio::sync::broadcast::Receiver<ClusterEvent> {
        self.shared.events.subscribe()
    }

    /// This node's data for the `Swarm` section of `docker info`.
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

    /// This compiles only if the daemon can hold these futures in its tasks.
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
