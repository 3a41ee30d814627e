//! Asks the nodes whether they could run the tasks of a service. Only a node knows its devices, runtimes and plug-ins.

use crate::daemon::{Daemon, Shared};
use gantry_executor::Candidate;
use gantry_executor::faults::nodes::NodeRequest;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::ServiceSpec;
use gantry_network::parent_of;
use gantry_planner::constraint::Constraints;
use gantry_planner::{ClusterNetwork, State, find};
use http::Method;
use std::sync::Arc;
use std::time::Duration;

/// So many nodes are asked at most. If all of them refuse, the scheduler would hardly find one that does not.
const MAX_NODES: usize = 64;
/// A node that takes longer might run anything.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// `POST /gantry/tasks/check`: answers with the refusal of this node as a text, or with `null`.
pub(super) async fn answer(daemon: Shared, Json(candidate): Json<Candidate>) -> Reply {
    stream::json(&candidate.rejection_reason(&daemon.engine, &daemon.networks).await)
}

/// A service with what it needs of a node, as far as only the managers know that.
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
    }
}

/// The questions of one rehearsal.
pub(super) struct Preflight<'a> {
    daemon: &'a Daemon,
    here: NodeId,
    /// Nodes that gave no answer. Nobody waits for them again.
    silent: Vec<NodeId>,
}

impl<'a> Preflight<'a> {
    pub fn new(daemon: &'a Daemon) -> Self {
        Self { daemon, here: daemon.cluster.info().node_id, silent: Vec::new() }
    }

    /// Fails if each node that may get a task refuses it. Usually the first one does not, and it is this one.
    pub async fn run(&mut self, state: &State, spec: &ServiceSpec) -> Result<(), ApiError> {
        if spec.is_stopped() {
            return Ok(());
        }
        let asked = &spec.task_template.placement.constraints;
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
        // A machine that is in no cluster yet has no nodes.
        let (refusal, rest) = match others.split_first() {
            Some((first, rest)) if own.is_empty() => (self.ask(state, &[first], spec).await, rest),
            None if own.is_empty() && !self.here.is_empty() => return Ok(()),
            _ => {
                (spec.clone().rejection_reason(&self.daemon.engine, &self.daemon.networks).await, &others[..])
            }
        };
        // A node that can't be asked might run it.
        let Some(refusal) = refusal.filter(|_| !is_unknown) else { return Ok(()) };
        match rest.is_empty() || self.ask(state, rest, spec).await.is_some() {
            true => Err(ApiError::bad_request(refusal)),
            false => Ok(()),
        }
    }

    /// A refusal, if each of these nodes has one. A node of an earlier release has none.
    async fn ask(&mut self, state: &State, nodes: &[&NodeId], spec: &Candidate) -> Option<String> {
        let body = serde_json::to_vec(spec).ok()?;
        let bodies = nodes.iter().map(|id| ((*id).clone(), body.clone())).collect();
        let question =
            NodeRequest { method: Method::POST, target: "/gantry/tasks/check", timeout: NODE_TIMEOUT };
        let (mut answers, _) = question.ask::<Option<String>>(&self.daemon.cluster, state, bodies).await;
        self.silent.extend(nodes.iter().filter(|id| !answers.contains_key(*id)).map(|id| (*id).clone()));
        let refusals: Option<Vec<String>> = nodes.iter().map(|id| answers.remove(*id).flatten()).collect();
        refusals?.into_iter().next()
    }
}
