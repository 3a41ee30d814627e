//! Writes. The leader executes them, whichever node it is. When a write returns, this node sees its result.

use super::Cluster;
use crate::config::Rotate;
use crate::error::{Error, Result};
use crate::request::{AttachRequest, Attachment, RegistryAuthFrom, Reply, Request, Rollback};
use gantry_model::id::{ConfigId, NetworkId, SecretId, ServiceId, TaskId};
use gantry_model::job::{JobAction, RunId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::NodeSpec;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ServiceSpec, Version};
use gantry_model::swarm::SwarmSpec;
use gantry_planner::offer::Launch;
use gantry_planner::{find, upgrade};
use gantry_rbac::edit::Step;

fn unexpected() -> Error {
    Error::internal("the leader answered another request than this one")
}

impl Cluster {
    /// The same cluster. The services that this handle changes say that the request with this span asked for it
    /// (`traceparent`).
    #[must_use]
    pub fn on_behalf_of(&self, trace: String) -> Cluster {
        Cluster { trace, ..self.clone() }
    }

    pub(super) async fn write(&self, request: Request) -> Result<Reply> {
        let manager = self.manager()?;
        manager.write(request).await
    }

    /// Changes the cluster's specification and replaces tokens.
    pub async fn update_swarm(&self, version: Version, spec: SwarmSpec, rotate: Rotate) -> Result<()> {
        self.shared_manager()?;
        self.write(Request::UpdateSwarm { version, spec: Box::new(spec), rotate }).await.map(drop)
    }

    /// Returns when all nodes send connections to the tasks that run now, or after five seconds.
    pub async fn settle(&self) -> Result<()> {
        self.write(Request::Settle).await.map(drop)
    }

    /// Creates a service. Returns its id and warnings.
    pub async fn create_service(&self, spec: ServiceSpec) -> Result<(ServiceId, Vec<String>)> {
        match self.write(Request::CreateService { spec: Box::new(spec), trace: self.trace.clone() }).await? {
            Reply::Service { id, warnings } => Ok((id, warnings)),
            _ => Err(unexpected()),
        }
    }

    /// Updates a service, or returns it to its previous specification. Returns warnings.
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

    /// Begins to move a task to a node (`gantry_planner::live_migration`). Returns the id of the new task.
    pub async fn begin_migration(&self, task: &TaskId, node: &str) -> Result<TaskId> {
        let fresh = TaskId::from_random(crate::manager::writes::random()?);
        self.write(Request::BeginMove { task: task.clone(), node: node.to_owned(), fresh: fresh.clone() })
            .await?;
        Ok(fresh)
    }

    /// Lets the new task of a move run in place of the old one.
    pub async fn finish_migration(&self, new: &TaskId) -> Result<()> {
        self.write(Request::FinishMove { task: new.clone() }).await.map(drop)
    }

    /// Removes the new task of a move. It is an error if the move is finished.
    pub async fn abort_migration(&self, new: &TaskId) -> Result<()> {
        self.write(Request::GiveUpMove { task: new.clone() }).await.map(drop)
    }

    /// Removes a service.
    pub async fn remove_service(&self, reference: &str) -> Result<()> {
        let id = find::service(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::RemoveService { id }).await.map(drop)
    }

    /// Asks something of a job. Returns the runs that this makes or stops. [`JobAction::RunFailed`] is refused if it
    /// would repeat a run of a job outside `allowed`.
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

    /// Takes the tasks of an outside scheduler: all of them, or none.
    pub async fn launch(&self, wanted: Launch) -> Result<()> {
        self.write(Request::Launch(Box::new(wanted))).await.map(drop)
    }

    /// Fails unless a leader with a majority answers.
    pub async fn reach_leader(&self) -> Result<()> {
        self.write(Request::Read).await.map(drop)
    }

    /// Changes the specification of a node: labels, availability, role.
    pub async fn update_node(&self, reference: &str, version: Version, spec: NodeSpec) -> Result<()> {
        let id = self.node(reference).await?.id;
        self.write(Request::UpdateNode { id, version, spec }).await.map(drop)
    }

    /// Removes a node from the list if it is down. With `force`, the node may also be up.
    pub async fn remove_node(&self, reference: &str, force: bool) -> Result<()> {
        let id = self.node(reference).await?.id;
        self.write(Request::RemoveNode { id, force }).await.map(drop)
    }

    /// Creates a network.
    pub async fn create_network(&self, spec: NetworkSpec) -> Result<NetworkId> {
        match self.write(Request::CreateNetwork { spec: Box::new(spec) }).await? {
            Reply::Network(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Removes a network that nothing uses.
    pub async fn remove_network(&self, reference: &str) -> Result<()> {
        let id = find::network(self.state().await?.as_ref(), reference)?.network.id.clone();
        self.write(Request::RemoveNetwork { id }).await.map(drop)
    }

    /// Creates a secret.
    pub async fn create_secret(&self, spec: DataSpec) -> Result<SecretId> {
        match self.write(Request::CreateSecret { spec }).await? {
            Reply::Secret(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Changes the labels of a secret.
    pub async fn update_secret(&self, reference: &str, version: Version, spec: DataSpec) -> Result<()> {
        let id = find::secret(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::UpdateSecret { id, version, spec }).await.map(drop)
    }

    /// Removes a secret that nothing uses.
    pub async fn remove_secret(&self, reference: &str) -> Result<()> {
        let id = find::secret(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::RemoveSecret { id }).await.map(drop)
    }

    /// Creates a config.
    pub async fn create_config(&self, spec: DataSpec) -> Result<ConfigId> {
        upgrade::check_config(&spec)?;
        match self.write(Request::CreateConfig { spec }).await? {
            Reply::Config(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Changes the labels of a config.
    pub async fn update_config(&self, reference: &str, version: Version, spec: DataSpec) -> Result<()> {
        upgrade::check_config(&spec)?;
        let id = find::config(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::UpdateConfig { id, version, spec }).await.map(drop)
    }

    /// Removes a config that nothing uses.
    pub async fn remove_config(&self, reference: &str) -> Result<()> {
        let id = find::config(self.state().await?.as_ref(), reference)?.id.clone();
        self.write(Request::RemoveConfig { id }).await.map(drop)
    }

    /// Changes users, groups, roles, tokens or sockets: all steps, or none.
    pub async fn edit_rbac(&self, steps: Vec<Step>) -> Result<()> {
        self.write(Request::EditRights(steps)).await.map(drop)
    }

    /// Attaches a container of this node to a cluster network. This works on workers too. Returns after the
    /// executor has applied the overlay state with the attachment. A repeated request for the same container
    /// and network returns the same attachment.
    pub async fn attach_network(&self, request: AttachRequest) -> Result<Attachment> {
        let node = self.inside()?;
        let request = AttachRequest { node: node.settings().node_id, ..request };
        node.agent().attach(request).await
    }

    /// Detaches a container from a cluster network.
    pub async fn detach_network(&self, task: &TaskId) -> Result<()> {
        self.inside()?.agent().detach(task.clone()).await
    }

    /// The attachments of this node's containers to cluster networks, according to the node's assignment.
    /// They are known without a manager, and also after a restart.
    pub fn attachments(&self) -> Result<Vec<Attachment>> {
        Ok(self.inside()?.agent().attachments())
    }
}
