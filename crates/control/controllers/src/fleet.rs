//! Controllers for upgrades, reboots, rebalancing and the replacement of lost managers. The decisions are in
//! the planner.

use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Cluster, Result};
use gantry_http_client::call_over;
use gantry_model::error::chain;
use gantry_model::operation_status::OperationState;
use gantry_planner::node_rollout::{self, Request};
use gantry_planner::{Ids, State, manager_replacement, rebalance};
use gantry_resources::Resource as _;
use gantry_resources::node_rollout::{ActionState, NodeRollout};
use gantry_resources::rebalance::Rebalance;
use http::Method;
use jiff::Timestamp;
use std::convert::Infallible;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_SIZE: usize = 16 << 10;

/// The controller for `gantry cluster upgrade` and `gantry cluster reboot`.
pub struct NodeRolloutController {
    cluster: Cluster,
    requests: Tasks<Request, ActionState>,
    /// The latest answer of a node.
    report: Option<(Request, ActionState)>,
    /// Whether the last planning pass found a running rollout.
    is_active: bool,
}

impl NodeRolloutController {
    /// Creates the controller for one leadership term.
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, requests: Tasks::default(), report: None, is_active: false }
    }
}

impl Controller for NodeRolloutController {
    const NAME: &'static str = "node-rollout";
    type Observation = ();
    type Effect = Request;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        self.report = self.requests.take_finished().pop().or(self.report.take());
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Request> {
        self.is_active =
            state.resources().all::<NodeRollout>().any(|it| it.status.state == OperationState::Running);
        let request = node_rollout::request(state);
        let report = self.report.as_ref().filter(|(answered, _)| Some(answered) == request.as_ref());
        let mut step = Step::from(node_rollout::plan(state, report.map(|(_, report)| report), now));
        // A step that changes the status may end the rollout.
        step.effects
            .extend(request.filter(|_| step.changes.is_empty() && self.requests.running().count() == 0));
        step
    }

    async fn apply(&mut self, _: &Term, requests: Vec<Request>) -> Result<()> {
        for request in requests {
            let cluster = self.cluster.clone();
            let is_repeated = self.report.as_ref().is_some_and(|(answered, _)| *answered == request);
            self.requests.spawn(request.clone(), async move {
                if is_repeated {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                match tokio::time::timeout(REQUEST_TIMEOUT, send(&cluster, &request)).await {
                    Ok(Ok(report)) => report,
                    failed => {
                        let error = failed.ok().and_then(std::result::Result::err).map(|it| chain(&*it));
                        tracing::debug!(node = %request.node, error, "the node of a rollout does not answer");
                        ActionState::Running("waiting for the node to come back".to_owned())
                    }
                }
            });
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        if self.is_active { &[Watched::Everything] } else { &[Watched::Resource(NodeRollout::KIND)] }
    }

    async fn notified(&mut self) {
        self.requests.wait().await;
    }
}

async fn send(
    cluster: &Cluster,
    request: &Request,
) -> std::result::Result<ActionState, Box<dyn std::error::Error + Send + Sync>> {
    let stream = cluster.connect(request.node.as_str()).await?;
    let (path, action) =
        (format!("/gantry/host/actions/{}", request.id), serde_json::to_vec(&request.action)?);
    let (status, body) = call_over(stream, Method::PUT, &path, action, MAX_RESPONSE_SIZE).await?;
    if status.is_success() {
        return Ok(serde_json::from_slice(&body)?);
    }
    let error: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = format!("{} ({status})", error["message"].as_str().unwrap_or("the request was rejected"));
    // A daemon that has just started may not be ready yet.
    Ok(if status.as_u16() == 503 { ActionState::Running(message) } else { ActionState::Failed(message) })
}

/// The controller for `gantry service rebalance`.
#[derive(Default)]
pub struct RebalanceController {
    /// Whether the last planning pass found a running rebalance.
    is_active: bool,
}

impl Controller for RebalanceController {
    const NAME: &'static str = "rebalance";
    type Observation = Ids;
    type Effect = Infallible;

    async fn observe(&mut self, term: &Term) -> Result<Ids> {
        term.ids()
    }

    fn plan(&mut self, state: &State, mut ids: Ids, now: Timestamp) -> Step<Infallible> {
        self.is_active =
            state.resources().all::<Rebalance>().any(|it| it.status.state == OperationState::Running);
        rebalance::plan(state, now, &mut ids).into()
    }

    fn watches(&self) -> &'static [Watched] {
        if self.is_active { &[Watched::Everything] } else { &[Watched::Resource(Rebalance::KIND)] }
    }
}

/// Replaces managers that have been down for the given time.
pub struct ManagerReplacementController(pub Duration);

impl Controller for ManagerReplacementController {
    const NAME: &'static str = "manager-replacement";
    type Observation = ();
    type Effect = ();

    async fn observe(&mut self, _: &Term) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<()> {
        let mut step = Step::from(manager_replacement::plan(state, self.0, now));
        step.effects.extend((!step.changes.is_empty()).then_some(()));
        step
    }

    async fn apply(&mut self, _: &Term, replaced: Vec<()>) -> Result<()> {
        if !replaced.is_empty() {
            tracing::warn!("demoted a lost manager, and promoted an eligible worker in its place");
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Nodes, Watched::Resource(NodeRollout::KIND)]
    }

    /// A plan reads all nodes, so it does not run for every write.
    fn debounce(&self) -> Duration {
        POLL_INTERVAL
    }
}
