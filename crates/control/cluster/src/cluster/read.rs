//! Read operations. Any manager can serve a read from its local copy of the state. The manager first waits
//! until that copy includes all acknowledged writes. If there is no leader, the manager serves the copy as it
//! is.

use super::Cluster;
use crate::config::SwarmInfo;
use crate::error::{Error, Result};
use crate::executor::{LogMessages, LogOptions};
use crate::manager::Manager;
use crate::manager::logs::LogRequest;
use gantry_model::job::RunId;
use gantry_model::network::Network;
use gantry_model::node::{ManagerStatus, Node, Reachability};
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task::Task;
use gantry_planner::find;
use tokio::net::UnixStream;

impl Cluster {
    /// Returns the cluster object and its join tokens.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager, is in single-node mode or has no cluster state yet.
    pub async fn swarm(&self) -> Result<SwarmInfo> {
        self.shared_manager()?;
        let state = self.state().await?;
        let record = state.cluster().ok_or_else(Error::no_leader)?;
        Ok(SwarmInfo { cluster: record.cluster.clone(), join_tokens: record.secrets.join_tokens.clone() })
    }

    /// Returns the manager unlock key, which is empty if autolock is off.
    ///
    /// # Errors
    ///
    /// Fails in single-node mode, and under the same conditions as [`Cluster::state`].
    pub async fn unlock_key(&self) -> Result<String> {
        self.shared_manager()?;
        let state = self.state().await?;
        Ok(state.cluster().map(|record| record.secrets.unlock_key.clone()).unwrap_or_default())
    }

    /// Lists all services sorted by ID, with registry credentials removed.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn services(&self) -> Result<Vec<Service>> {
        let state = self.state().await?;
        Ok(state.services().sorted().into_iter().map(|service| public_service(service)).collect())
    }

    /// Looks up a service by ID, name or unique ID prefix, with registry credentials removed.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous, or if [`Cluster::state`] fails.
    pub async fn service(&self, reference: &str) -> Result<Service> {
        let state = self.state().await?;
        Ok(public_service(find::service(&state, reference)?.as_ref()))
    }

    /// Lists all tasks, sorted by ID. The list includes network attachment tasks. Registry credentials are
    /// removed from the returned tasks.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn tasks(&self) -> Result<Vec<Task>> {
        let state = self.state().await?;
        Ok(state.tasks().sorted().into_iter().map(|task| public_task(task)).collect())
    }

    /// Looks up a task by ID, container name or unique ID prefix, with registry credentials removed.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous, or if [`Cluster::state`] fails.
    pub async fn task(&self, reference: &str) -> Result<Task> {
        let state = self.state().await?;
        Ok(public_task(find::task(&state, reference)?.as_ref()))
    }

    /// Lists all nodes sorted by ID.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn nodes(&self) -> Result<Vec<Node>> {
        let manager = self.manager()?;
        let state = self.state().await?;
        Ok(state.nodes().sorted().into_iter().map(|node| as_seen(&manager, node)).collect())
    }

    /// Lists all nodes from the local, possibly stale state. Returns an empty list if this node is not a
    /// manager.
    pub fn known_nodes(&self) -> Vec<Node> {
        let Ok(manager) = self.manager() else { return Vec::new() };
        let state = manager.store.read();
        state.nodes().sorted().into_iter().map(|node| as_seen(&manager, node)).collect()
    }

    /// Looks up a node by ID, name, hostname or unique ID prefix. `self` refers to this node.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous, or if [`Cluster::state`] fails.
    pub async fn node(&self, reference: &str) -> Result<Node> {
        let manager = self.manager()?;
        let state = self.state().await?;
        let reference = if reference == "self" { manager.store.id().as_str() } else { reference };
        Ok(as_seen(&manager, find::node(&state, reference)?.as_ref()))
    }

    /// Connects to the API of a node identified by ID, name, hostname or unique ID prefix.
    ///
    /// # Errors
    ///
    /// Fails if [`Cluster::node`] fails or a tunnel to the node cannot be opened.
    pub async fn connect(&self, reference: &str) -> Result<UnixStream> {
        let manager = self.manager()?;
        let node = self.node(reference).await?;
        if node.id != *manager.store.id() {
            return manager.connect(&node.id).await;
        }
        let (near, far) = UnixStream::pair().map_err(|e| Error::from_cause("create a socket pair", &e))?;
        self.shared.config.executor.serve_api(far).await;
        Ok(near)
    }

    /// Lists all cluster networks sorted by ID.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn networks(&self) -> Result<Vec<Network>> {
        let state = self.state().await?;
        Ok(state.networks().sorted().into_iter().map(|network| network.network.clone()).collect())
    }

    /// Looks up a network by ID, name or unique ID prefix.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous, or if [`Cluster::state`] fails.
    pub async fn network(&self, reference: &str) -> Result<Network> {
        let state = self.state().await?;
        Ok(find::network(&state, reference)?.network.clone())
    }

    /// Lists all secrets sorted by ID, without their data.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn secrets(&self) -> Result<Vec<Secret>> {
        let state = self.state().await?;
        Ok(state.secrets().sorted().into_iter().map(|secret| public_secret(secret)).collect())
    }

    /// Looks up a secret by ID, name or unique ID prefix. The result omits the secret's data.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous, or if [`Cluster::state`] fails.
    pub async fn secret(&self, reference: &str) -> Result<Secret> {
        let state = self.state().await?;
        Ok(public_secret(find::secret(&state, reference)?.as_ref()))
    }

    /// Lists all configs sorted by ID, including their data.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or cannot catch up with the leader.
    pub async fn configs(&self) -> Result<Vec<Config>> {
        let state = self.state().await?;
        Ok(state.configs().sorted().into_iter().map(|config| Config::clone(config)).collect())
    }

    /// Looks up a config by ID, name or unique ID prefix, including its data.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous, or if [`Cluster::state`] fails.
    pub async fn config(&self, reference: &str) -> Result<Config> {
        let state = self.state().await?;
        Ok(Config::clone(find::config(&state, reference)?.as_ref()))
    }

    /// Streams the logs of a service's tasks from all nodes.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager, `reference` is unknown or ambiguous, or the leader is
    /// unreachable.
    pub async fn service_logs(&self, reference: &str, options: LogOptions) -> Result<LogMessages> {
        let manager = self.manager()?;
        let service = find::service(self.state().await?.as_ref(), reference)?;
        manager
            .logs(LogRequest { services: vec![service.id.clone()], options, ..LogRequest::default() })
            .await
    }

    /// Streams the logs of a job run. If `shards` is not empty, streams only the logs of those shards. In
    /// follow mode, the stream ends when the run finishes.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager or the leader is unreachable.
    pub async fn run_logs(
        &self,
        run: RunId,
        shards: Vec<String>,
        options: LogOptions,
    ) -> Result<LogMessages> {
        self.manager()?.logs(LogRequest { run: Some(run), shards, options, ..LogRequest::default() }).await
    }

    /// Streams the logs of a task on any node.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active manager, `reference` is unknown or ambiguous, or the leader is
    /// unreachable.
    pub async fn task_logs(&self, reference: &str, options: LogOptions) -> Result<LogMessages> {
        let manager = self.manager()?;
        let task = find::task(self.state().await?.as_ref(), reference)?;
        manager.logs(LogRequest { tasks: vec![task.id.clone()], options, ..LogRequest::default() }).await
    }
}

/// Returns a copy of `node` with the current manager status from the store backend. The status saved in the
/// node object may be stale, or a former leader may have written that status.
fn as_seen(manager: &Manager, node: &Node) -> Node {
    let mut node = node.clone();
    let leader = manager.store.leader();
    let member = manager.store.members().into_iter().find(|member| member.node_id == node.id);
    if node.manager_status.is_none()
        && let Some(member) = &member
    {
        node.manager_status = Some(ManagerStatus { addr: member.addr.clone(), ..ManagerStatus::default() });
    }
    if let Some(status) = &mut node.manager_status {
        if let Some(member) = member {
            status.addr = member.addr;
        }
        status.leader = leader.as_ref().is_some_and(|leader| leader.node_id == node.id);
        if leader.is_none() {
            let here = node.id == *manager.store.id();
            status.reachability = Some(if here { Reachability::Reachable } else { Reachability::Unknown });
        } else if status.leader || status.reachability.is_none() {
            status.reachability = Some(Reachability::Reachable);
        }
        // Only a manager itself knows that it lost its log, until the leader handles its request to rejoin.
        if node.id == *manager.store.id() && manager.store.embedded().is_some_and(|raft| raft.is_joining()) {
            status.reachability = Some(Reachability::Unreachable);
        }
    }
    node
}

fn hide_auth(spec: &mut gantry_model::service::TaskSpec) {
    if let Some(container) = &mut spec.container_spec {
        container.pull_auth = None;
    }
}

fn public_spec(spec: &mut ServiceSpec) {
    hide_auth(&mut spec.task_template);
}

fn public_service(service: &Service) -> Service {
    let mut service = service.clone();
    public_spec(&mut service.spec);
    if let Some(previous) = &mut service.previous_spec {
        public_spec(previous);
    }
    if let Some(staged) = &mut service.staged_update {
        public_spec(&mut staged.stable_spec);
    }
    service
}

/// Returns a copy of `task` with registry credentials removed.
pub fn public_task(task: &Task) -> Task {
    let mut task = task.clone();
    hide_auth(&mut task.spec);
    task
}

fn public_secret(secret: &Secret) -> Secret {
    let mut secret = secret.clone();
    secret.spec.data = String::new();
    secret
}
