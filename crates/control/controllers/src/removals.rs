//! Controller for the removal of applications. The decision logic is in [`Remover`].

use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Cluster, Result};
use gantry_executor::faults::nodes::NodeRequest;
use gantry_model::id::{NodeId, ResourceId};
use gantry_planner::State;
use gantry_planner::application::removal::{Cleanup, Remover};
use gantry_resources::Resource;
use gantry_resources::removal::{NodeCleanupResult, Removal};
use http::Method;
use jiff::Timestamp;
use std::time::Duration;

/// Deleting large volumes takes a while. A node goes on after the timeout, and is asked again.
const REQUEST: NodeRequest<'static> =
    NodeRequest { method: Method::POST, target: "/gantry/tasks/cleanup", timeout: Duration::from_secs(30) };

/// The removal controller.
pub struct RemovalController {
    cluster: Cluster,
    remover: Remover,
    /// The requests to nodes. Each yields the node's answer, or error messages.
    requests: Tasks<(ResourceId, NodeId), (Option<NodeCleanupResult>, Vec<String>)>,
    /// Whether the last planning pass found an unfinished removal.
    is_busy: bool,
}

impl RemovalController {
    /// Creates the controller for one leadership term.
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, remover: Remover::default(), requests: Tasks::default(), is_busy: false }
    }
}

impl Controller for RemovalController {
    const NAME: &'static str = "removals";
    // No service may start to use an object between the check and its deletion.
    const IS_EXCLUSIVE: bool = true;
    type Observation = ();
    type Effect = Cleanup;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        for ((removal, node), (result, errors)) in self.requests.take_finished() {
            match result {
                Some(result) => self.remover.succeeded(removal, node, result),
                None => self.remover.failed(removal, node, errors.concat(), self.cluster.now()),
            }
        }
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Cleanup> {
        self.is_busy = state.resources().all::<Removal>().any(|it| it.status.finished_at.is_none());
        let (plan, effects) = self.remover.plan(state, now);
        Step { effects, ..plan.into() }
    }

    async fn apply(&mut self, term: &Term, cleanups: Vec<Cleanup>) -> Result<()> {
        for cleanup in cleanups {
            self.remover.started(&cleanup);
            let (cluster, state) = (self.cluster.clone(), term.state());
            let body = (cleanup.node.clone(), serde_json::to_vec(&cleanup.request).unwrap_or_default());
            self.requests.spawn((cleanup.removal, cleanup.node), async move {
                let (results, errors) = REQUEST.ask(&cluster, &state, vec![body]).await;
                (results.into_values().next(), errors)
            });
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        // Planning blocks other writes, so other changes count only while a removal is unfinished.
        if self.is_busy { &[Watched::Everything] } else { &[Watched::Resource(Removal::KIND)] }
    }

    async fn notified(&mut self) {
        self.requests.wait().await;
    }
}
