//! Write operations. Each write is forwarded to the leader. When a write method returns, the change is
//! already visible on this node.

use super::Cluster;
use crate::config::Rotate;
use crate::error::{Error, Result};
use crate::request::{AttachRequest, Attachment, RegistryAuthFrom, Reply, Request, Rollback};
use gantry_model::id::{ConfigId, NetworkId, SecretId, ServiceId, TaskId};
use gantry_model::job::{JobAction, RunId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::NodeSpec;
use gantry_model::plan::PlanRequest;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ServiceSpec, Version};
use gantry_model::swarm::SwarmSpec;
use gantry_planner::find;
use gantry_planner::offer::Launch;
use gantry_rbac::edit::Step;

fn unexpected() -> Error {
    Error::internal("unexpected response type from the leader")
}

impl Cluster {
    /// Returns a handle that records `trace` (a W3C `traceparent`) on the services that it creates or
    /// updates.
    #[must_use]
    pub fn on_behalf_of(&self, trace: String) -> Cluster {
        Cluster { trace, ..self.clone() }
    }

    pub(super) async fn write(&self, request: Request) -> Result<Reply> {
        let manager = self.manager()?;
        manager.write(request).await
    }

    /// Updates the swarm spec and rotates the selected tokens and keys.
    ///
    /// # Errors
    ///
    /// Fails if `version` is stale, the spec is invalid, or the cluster is in single-node mode. Also fails if
    /// this node is not a manager or there is no leader.
    pub async fn update_swarm(&self, version: Version, spec: SwarmSpec, rotate: Rotate) -> Result<()> {
        self.shared_manager()?;
        self.write(Request::UpdateSwarm { version, spec: Box::new(spec), rotate }).await.map(drop)
    }

    /// Waits up to five seconds for all nodes to route traffic to the currently running tasks.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager or there is no leader.
    pub async fn settle(&self) -> Result<()> {
        self.write(Request::Settle).await.map(drop)
    }

    /// Creates a service and returns its ID and any warnings.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or its name or a published port is in use. Also fails if this node is not
    /// a manager or there is no leader.
    pub async fn create_service(&self, spec: ServiceSpec) -> Result<(ServiceId, Vec<String>)> {
        match self.write(Request::CreateService { spec: Box::new(spec), trace: self.trace.clone() }).await? {
            Reply::Service { id, warnings } => Ok((id, warnings)),
            _ => Err(unexpected()),
        }
    }

    /// Updates a service or rolls it back to its previous spec, and returns any warnings.
    ///
    /// # Errors
    ///
    /// Fails if the service does not exist, `version` is stale, or the spec is invalid. Also fails if this
    /// node is not a manager or there is no leader.
    pub async fn update_service(
        &self,
        reference: &str,
        version: Version,
        spec: ServiceSpec,
        auth: RegistryAuthFrom,
        rollback: Rollback,
    ) -> Result<Vec<String>> {
        let id = find::service(self.state().await?.as_ref(), reference)?.id.clone();
        let (spec, trace) = (Box::new(spec), self.trace.clone());
        let request = Request::UpdateService { id, version, spec, auth, rollback, trace };
        match self.write(request).await? {
            Reply::Service { warnings, .. } => Ok(warnings),
            _ => Err(unexpected()),
        }
    }

    /// Starts a live migration of `task` to `node` and returns the new task's ID. See
    /// `gantry_planner::live_migration`.
    ///
    /// # Errors
    ///
    /// Fails if the task or node does not exist, or the task cannot be migrated to that node. Also fails if
    /// this node is not a manager or there is no leader.
    pub async fn begin_migration(&self, task: &TaskId, node: &str) -> Result<TaskId> {
        let fresh = TaskId::from_random(crate::manager::writes::random()?);
        self.write(Request::BeginMove { task: task.clone(), node: node.to_owned(), fresh: fresh.clone() })
            .await?;
        Ok(fresh)
    }

    /// Completes a live migration by replacing the old task with `new`.
    ///
    /// # Errors
    ///
    /// Fails if `new` is not the target of a migration. Also fails if this node is not a manager or there is
    /// no leader.
    pub async fn finish_migration(&self, new: &TaskId) -> Result<()> {
        self.write(Request::FinishMove { task: new.clone() }).await.map(drop)
    }

    /// Aborts a live migration by removing its new task.
    ///
    /// # Errors
    ///
    /// Fails if the migration has already completed. Also fails if this node is not a manager or there is no
    /// leader.
    pub async fn abort_migration(&self, new: &TaskId) -> Result<()> {
        self.write(Request::GiveUpMove { task: new.clone() }).await.map(drop)
    }

    /// Removes a service.
    ///
    /// # Errors
    ///
    /// Fails if `reference` is unknown or ambiguous. Also fails if this node is not a manager or there is no
    /// leader.
    pub async fn remove_service(&self, reference: &str) -> Result<()> {
        let id = find::service(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::RemoveService { id }).await.map(drop)
    }

    /// Promotes a service's blue-green or canary update.
    ///
    /// # Errors
    ///
    /// Fails if the service does not exist or has no update that is ready for promotion. Also fails if this
    /// node is not a manager or there is no leader.
    pub async fn promote_service(&self, reference: &str) -> Result<()> {
        let id = find::service(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::PromoteService { id }).await.map(drop)
    }

    /// Starts or controls one of a service's plans.
    ///
    /// # Errors
    ///
    /// Fails if the service or the plan does not exist, or the plan's state does not allow the request. Also
    /// fails if this node is not a manager or there is no leader.
    pub async fn control_plan(&self, reference: &str, request: PlanRequest) -> Result<()> {
        let service = find::service(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::Plan { service, request }).await.map(drop)
    }

    /// Performs an action on a job and returns the runs that it created or stopped.
    ///
    /// # Errors
    ///
    /// Fails if the job does not exist or rejects the action, or if [`JobAction::RunFailed`] would rerun a
    /// job outside `allowed`. Also fails if this node is not a manager or there is no leader.
    pub async fn ask_job(
        &self,
        reference: &str,
        action: JobAction,
        allowed: Option<Vec<ServiceId>>,
    ) -> Result<Vec<RunId>> {
        match self.write(Request::Job { name: reference.to_owned(), action, allowed }).await? {
            Reply::Runs(runs) => Ok(runs),
            _ => Err(unexpected()),
        }
    }

    /// Atomically launches tasks on behalf of an external scheduler.
    ///
    /// # Errors
    ///
    /// Fails if any of the tasks is rejected. Also fails if this node is not a manager or there is no leader.
    pub async fn launch(&self, wanted: Launch) -> Result<()> {
        self.write(Request::Launch(Box::new(wanted))).await.map(drop)
    }

    /// Checks that a leader with quorum is reachable.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager or no such leader responds.
    pub async fn reach_leader(&self) -> Result<()> {
        self.write(Request::Read).await.map(drop)
    }

    /// Updates a node's labels, availability or role.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist or `version` is stale, or if the update would break quorum or demote
    /// the last manager. Also fails if this node is not a manager or there is no leader.
    pub async fn update_node(&self, reference: &str, version: Version, spec: NodeSpec) -> Result<()> {
        let id = self.node(reference).await?.id;
        self.write(Request::UpdateNode { id, version, spec }).await.map(drop)
    }

    /// Removes a node from the cluster.
    ///
    /// # Errors
    ///
    /// Fails if the target node does not exist or is a manager. Without `force`, the target node must be
    /// down. Also fails if this node is not a manager or there is no leader.
    pub async fn remove_node(&self, reference: &str, force: bool) -> Result<()> {
        let id = self.node(reference).await?.id;
        self.write(Request::RemoveNode { id, force }).await.map(drop)
    }

    /// Creates a network.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or the name is in use. Also fails if this node is not a manager or there
    /// is no leader.
    pub async fn create_network(&self, spec: NetworkSpec) -> Result<NetworkId> {
        match self.write(Request::CreateNetwork { spec: Box::new(spec) }).await? {
            Reply::Network(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Removes a network.
    ///
    /// # Errors
    ///
    /// Fails if the network does not exist or is in use. Also fails if this node is not a manager or there is
    /// no leader.
    pub async fn remove_network(&self, reference: &str) -> Result<()> {
        let id = find::network(self.state().await?.as_ref(), reference)?.network.id.clone();
        self.write(Request::RemoveNetwork { id }).await.map(drop)
    }

    /// Creates a secret.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or the name is in use. Also fails if this node is not a manager or there
    /// is no leader.
    pub async fn create_secret(&self, spec: DataSpec) -> Result<SecretId> {
        match self.write(Request::CreateSecret { spec }).await? {
            Reply::Secret(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Updates a secret's labels.
    ///
    /// # Errors
    ///
    /// Fails if the secret does not exist, `version` is stale, or `spec` changes more than labels. Also fails
    /// if this node is not a manager or there is no leader.
    pub async fn update_secret(&self, reference: &str, version: Version, spec: DataSpec) -> Result<()> {
        let id = find::secret(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::UpdateSecret { id, version, spec }).await.map(drop)
    }

    /// Removes a secret.
    ///
    /// # Errors
    ///
    /// Fails if the secret does not exist or is in use. Also fails if this node is not a manager or there is
    /// no leader.
    pub async fn remove_secret(&self, reference: &str) -> Result<()> {
        let id = find::secret(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::RemoveSecret { id }).await.map(drop)
    }

    /// Creates a config.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or the name is in use. Also fails if this node is not a manager or there
    /// is no leader.
    pub async fn create_config(&self, spec: DataSpec) -> Result<ConfigId> {
        match self.write(Request::CreateConfig { spec }).await? {
            Reply::Config(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Updates a config's labels.
    ///
    /// # Errors
    ///
    /// Fails if the config does not exist, `version` is stale, or `spec` is invalid or changes more than
    /// labels. Also fails if this node is not a manager or there is no leader.
    pub async fn update_config(&self, reference: &str, version: Version, spec: DataSpec) -> Result<()> {
        let id = find::config(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::UpdateConfig { id, version, spec }).await.map(drop)
    }

    /// Removes a config.
    ///
    /// # Errors
    ///
    /// Fails if the config does not exist or is in use. Also fails if this node is not a manager or there is
    /// no leader.
    pub async fn remove_config(&self, reference: &str) -> Result<()> {
        let id = find::config(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::RemoveConfig { id }).await.map(drop)
    }

    /// Atomically applies changes to users, groups, roles, tokens or sockets.
    ///
    /// # Errors
    ///
    /// Fails if any step is invalid or conflicts with the current records. Also fails if this node is not a
    /// manager or there is no leader.
    pub async fn edit_rbac(&self, steps: Vec<Step>) -> Result<()> {
        self.write(Request::EditRights(steps)).await.map(drop)
    }

    /// Attaches a local container to a cluster network. Also works on workers.
    ///
    /// Returns once the executor has applied the overlay state containing the attachment. Idempotent for a
    /// given container and network.
    ///
    /// # Errors
    ///
    /// Fails if this node is not in a cluster, the leader is unreachable or rejects the request, or the
    /// assignment does not arrive in time.
    pub async fn attach_network(&self, request: AttachRequest) -> Result<Attachment> {
        let node = self.inside()?;
        let request = AttachRequest { node: node.settings().node_id, ..request };
        node.agent().attach(request).await
    }

    /// Detaches a container from a cluster network.
    ///
    /// # Errors
    ///
    /// Fails if this node is not in a cluster, or the leader is unreachable or rejects the request.
    pub async fn detach_network(&self, task: &TaskId) -> Result<()> {
        self.inside()?.agent().detach(task.clone()).await
    }

    /// Returns the attachments of local containers to cluster networks. The attachments come from this node's
    /// assignment, which is saved on disk. This method therefore works without a manager, even after a
    /// restart.
    ///
    /// # Errors
    ///
    /// Fails if this node is not an active cluster member.
    pub fn attachments(&self) -> Result<Vec<Attachment>> {
        Ok(self.inside()?.agent().attachments())
    }
}
