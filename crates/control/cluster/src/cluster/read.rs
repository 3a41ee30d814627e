//! Reads. Any manager answers them from its own copy of the state, once that includes every write that was
//! acknowledged before. They also work without a leader.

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
    /// The cluster and its join tokens.
    pub async fn swarm(&self) -> Result<SwarmInfo> {
        self.shared_manager()?;
        let state = self.state().await?;
        let record = state.cluster().ok_or_else(Error::no_leader)?;
        Ok(SwarmInfo { cluster: record.cluster.clone(), join_tokens: record.secrets.join_tokens.clone() })
    }

    /// The key that unlocks managers; empty if autolock is off.
    pub async fn unlock_key(&self) -> Result<String> {
        self.shared_manager()?;
        let state = self.state().await?;
        Ok(state.cluster().map(|record| record.secrets.unlock_key.clone()).unwrap_or_default())
    }

    /// All services by id, without credentials.
    pub async fn services(&self) -> Result<Vec<Service>> {
        let state = self.state().await?;
        Ok(state.services().sorted().into_iter().map(|service| public_service(service)).collect())
    }

    /// A service by id, name or unique prefix of an id, without credentials.
    pub async fn service(&self, reference: &str) -> Result<Service> {
        let state = self.state().await?;
        Ok(public_service(find::service(&state, reference)?.as_ref()))
    }

    /// All tasks by id, including attachments, without credentials.
    pub async fn tasks(&self) -> Result<Vec<Task>> {
        let state = self.state().await?;
        Ok(state.tasks().sorted().into_iter().map(|task| public_task(task)).collect())
    }

    /// A task by id, container name or unique prefix of an id, without credentials.
    pub async fn task(&self, reference: &str) -> Result<Task> {
        let state = self.state().await?;
        Ok(public_task(find::task(&state, reference)?.as_ref()))
    }

    /// All nodes by id.
    pub async fn nodes(&self) -> Result<Vec<Node>> {
        let manager = self.manager()?;
        let state = self.state().await?;
        Ok(state.nodes().sorted().into_iter().map(|node| as_seen(&manager, node)).collect())
    }

    /// All nodes as this manager knows them, without waiting for anybody; none on other nodes.
    pub fn known_nodes(&self) -> Vec<Node> {
        let Ok(manager) = self.manager() else { return Vec::new() };
        let state = manager.store.read();
        state.nodes().sorted().into_iter().map(|node| as_seen(&manager, node)).collect()
    }

    /// A node by id, name, host name or unique prefix of an id. `self` means this node.
    pub async fn node(&self, reference: &str) -> Result<Node> {
        let manager = self.manager()?;
        let state = self.state().await?;
        let reference = if reference == "self" { manager.store.id().as_str() } else { reference };
        Ok(as_seen(&manager, find::node(&state, reference)?.as_ref()))
    }

    /// A connection to the API of a node, by id, name, host name or unique prefix of an id.
    pub async fn connect(&self, reference: &str) -> Result<UnixStream> {
        let manager = self.manager()?;
        let node = self.node(reference).await?;
        if node.id != *manager.store.id() {
            return manager.connect(&node.id).await;
        }
        let (near, far) = UnixStream::pair().map_err(|e| Error::from_cause("make a socket", &e))?;
        self.shared.config.executor.serve_api(far).await;
        Ok(near)
    }

    /// All networks of the cluster by id.
    pub async fn networks(&self) -> Result<Vec<Network>> {
        let state = self.state().await?;
        Ok(state.networks().sorted().into_iter().map(|network| network.network.clone()).collect())
    }

    /// A network by id, name or unique prefix of an id.
    pub async fn network(&self, reference: &str) -> Result<Network> {
        let state = self.state().await?;
        Ok(find::network(&state, reference)?.network.clone())
    }

    /// All secrets by id, without data.
    pub async fn secrets(&self) -> Result<Vec<Secret>> {
        let state = self.state().await?;
        Ok(state.secrets().sorted().into_iter().map(|secret| public_secret(secret)).collect())
    }

    /// A secret by id, name or unique prefix of an id, without data.
    pub async fn secret(&self, reference: &str) -> Result<Secret> {
        let state = self.state().await?;
        Ok(public_secret(find::secret(&state, reference)?.as_ref()))
    }

    /// All configs by id, with data.
    pub async fn configs(&self) -> Result<Vec<Config>> {
        let state = self.state().await?;
        Ok(state.configs().sorted().into_iter().map(|config| Config::clone(config)).collect())
    }

    /// A config by id, name or unique prefix of an id, with data.
    pub async fn config(&self, reference: &str) -> Result<Config> {
        let state = self.state().await?;
        Ok(Config::clone(find::config(&state, reference)?.as_ref()))
    }

    /// The output of a service's tasks, from all nodes.
    pub async fn service_logs(&self, reference: &str, options: LogOptions) -> Result<LogMessages> {
        let manager = self.manager()?;
        let service = find::service(self.state().await?.as_ref(), reference)?;
        manager
            .logs(LogRequest { services: vec![service.id.clone()], options, ..LogRequest::default() })
            .await
    }

    /// The output of a run, or of its shards with these names. If it is followed, it ends with the run.
    pub async fn run_logs(
        &self,
        run: RunId,
        shards: Vec<String>,
        options: LogOptions,
    ) -> Result<LogMessages> {
        self.manager()?.logs(LogRequest { run: Some(run), shards, options, ..LogRequest::default() }).await
    }

    /// The output of a task, whichever node it is on.
    pub async fn task_logs(&self, reference: &str, options: LogOptions) -> Result<LogMessages> {
        let manager = self.manager()?;
        let task = find::task(self.state().await?.as_ref(), reference)?;
        manager.logs(LogRequest { tasks: vec![task.id.clone()], options, ..LogRequest::default() }).await
    }
}

/// Raft knows the leader at once. The leader's notes in the node objects may be older, or come from a leader
/// that was lost.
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
    service
}

/// A task without credentials.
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
