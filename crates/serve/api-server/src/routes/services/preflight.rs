//! Preflight checks, which ask nodes whether they could run a service's tasks. Only the node itself knows its
//! devices, runtimes and plugins.

use crate::daemon::{Daemon, Shared};
use gantry_executor::faults::nodes::NodeRequest;
use gantry_executor::{Candidate, check_volume_owners, deriving_project};
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::ServiceSpec;
use gantry_network::parent_of;
use gantry_planner::constraint::Constraints;
use gantry_planner::{ClusterNetwork, State, find, volume};
use http::Method;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of nodes to query. If they all reject the task, the scheduler is unlikely to find a
/// node that accepts it.
const MAX_NODES: usize = 64;
/// The timeout for a node's response. A node that times out is assumed to accept the task.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Handles `POST /gantry/tasks/check`. If this node cannot run the task, responds with the reason. If this
/// node can run the task, responds with `null`.
pub(super) async fn answer(daemon: Shared, Json(candidate): Json<Candidate>) -> Reply {
    stream::json(
        &candidate.rejection_reason(&daemon.engine, &daemon.networks, &daemon.monitor.http_ingress).await,
    )
}

/// Builds the preflight request for a service: its spec, plus the containers and parent interfaces that must
/// already exist on the node.
fn candidate(state: &State, spec: &ServiceSpec) -> Candidate {
    let template = &spec.task_template;
    let options = template.container_spec.iter().flat_map(|container| &container.host);
    let is_coming = |name: &str| {
        let containers = state.services().iter().flat_map(|other| &other.spec.task_template.container_spec);
        containers.into_iter().any(|container| container.may_be_called(name))
    };
    let containers = options.flat_map(|options| options.containers()).filter(|name| !is_coming(name));
    let networks = template.networks.iter().filter_map(|config| find::network(state, &config.target).ok());
    let parent = |network: Arc<ClusterNetwork>| parent_of(&network.network.spec).map(str::to_owned);
    Candidate {
        service: spec.clone(),
        containers: containers.map(str::to_owned).collect(),
        parent_links: networks.filter_map(parent).collect(),
        volume_owners: false,
    }
}

/// The preflight checks of one dry run.
pub(super) struct Preflight<'a> {
    daemon: &'a Daemon,
    here: NodeId,
    /// Nodes that did not respond and are not queried again.
    silent: Vec<NodeId>,
}

impl<'a> Preflight<'a> {
    pub fn new(daemon: &'a Daemon) -> Self {
        Self { daemon, here: daemon.cluster.info().node_id, silent: Vec::new() }
    }

    /// Checks that at least one eligible node can run the service's tasks. The local node is checked first,
    /// so the other nodes usually do not need to be queried.
    pub async fn run(&mut self, state: &State, spec: &ServiceSpec) -> Result<(), ApiError> {
        self.check_volumes(state, spec).await?;
        if spec.is_stopped() {
            return Ok(());
        }
        let asked: &Vec<String> =
            &spec.task_template.placement.effective_constraints().map(str::to_owned).collect();
        let constraints =
            Constraints::parse(asked).map_err(|error| ApiError::bad_request(error.to_string()))?;
        let suited: Vec<&Node> =
            state.nodes().iter().map(|node| &**node).filter(|node| constraints.met_by(node)).collect();
        if suited.is_empty() && !self.here.is_empty() {
            return Err(ApiError::bad_request(format!("no node meets the constraints {}", asked.join(", "))));
        }
        let is_there = |node: &&Node| {
            node.status.state != NodeState::Down && node.spec.availability == Availability::Active
        };
        let nodes = suited.into_iter().filter(is_there);
        let (own, mut others): (Vec<_>, Vec<_>) =
            nodes.map(|node| &node.id).partition(|id| **id == self.here);
        let is_unknown = others.iter().any(|id| self.silent.contains(id));
        others.retain(|id| !self.silent.contains(id));
        others.truncate(MAX_NODES);
        let spec = &candidate(state, spec);
        // The state has no nodes until the machine is part of a cluster.
        let (refusal, rest) = match others.split_first() {
            Some((first, rest)) if own.is_empty() => (self.ask(state, &[first], spec).await, rest),
            None if own.is_empty() && !self.here.is_empty() => return Ok(()),
            _ => (
                spec.clone()
                    .rejection_reason(
                        &self.daemon.engine,
                        &self.daemon.networks,
                        &self.daemon.monitor.http_ingress,
                    )
                    .await,
                &others[..],
            ),
        };
        // An unreachable node might be able to run the task.
        let Some(refusal) = refusal.filter(|_| !is_unknown) else { return Ok(()) };
        match rest.is_empty() || self.ask(state, rest, spec).await.is_some() {
            true => Err(ApiError::bad_request(refusal)),
            false => Ok(()),
        }
    }

    /// Checks that no node has one of the service's volumes for another application. Tasks follow their
    /// volumes, so a node without the volume is no alternative.
    async fn check_volumes(&mut self, state: &State, spec: &ServiceSpec) -> Result<(), ApiError> {
        check_volume_owners(&self.daemon.engine, spec.task_template.mounts())
            .map_err(|error| ApiError::conflict(error.to_string()))?;
        let mounts =
            Vec::from_iter(spec.task_template.mounts().iter().filter(|it| deriving_project(it).is_some()));
        let has_volume =
            |node: &&Arc<Node>| mounts.iter().any(|it| volume::reported(node, &it.source).is_some());
        let up = state.nodes().iter().filter(has_volume).filter(|it| it.status.state != NodeState::Down);
        let others = up.map(|it| &it.id).filter(|id| **id != self.here && !self.silent.contains(id));
        let others = Vec::from_iter(others.take(MAX_NODES));
        let candidate = Candidate { service: spec.clone(), volume_owners: true, ..Candidate::default() };
        let refusal = self.answers(state, &others, &candidate).await.into_values().flatten().next();
        refusal.map_or(Ok(()), |refusal| Err(ApiError::conflict(refusal)))
    }

    /// Returns a rejection reason if all of `nodes` reject the task.
    async fn ask(&mut self, state: &State, nodes: &[&NodeId], spec: &Candidate) -> Option<String> {
        let mut answers = self.answers(state, nodes, spec).await;
        let refusals: Option<Vec<String>> = nodes.iter().map(|id| answers.remove(*id).flatten()).collect();
        refusals?.into_iter().next()
    }

    /// Returns the rejection reason, if any, of each node that responds.
    async fn answers(
        &mut self,
        state: &State,
        nodes: &[&NodeId],
        spec: &Candidate,
    ) -> BTreeMap<NodeId, Option<String>> {
        let body = serde_json::to_vec(spec).unwrap_or_default();
        let bodies = nodes.iter().map(|id| ((*id).clone(), body.clone())).collect();
        let question =
            NodeRequest { method: Method::POST, target: "/gantry/tasks/check", timeout: NODE_TIMEOUT };
        let (answers, _) = question.ask::<Option<String>>(&self.daemon.cluster, state, bodies).await;
        self.silent.extend(nodes.iter().filter(|id| !answers.contains_key(*id)).map(|id| (*id).clone()));
        answers
    }
}
