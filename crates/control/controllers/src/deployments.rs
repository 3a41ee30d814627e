//! Controller for application deployments. The decision logic is in [`Deployer`].

use gantry_cluster::Result;
use gantry_cluster::controller::{Controller, Step, StoreWatch, Term};
use gantry_planner::application::Deployer;
use gantry_planner::resource::Resources;
use gantry_planner::{Ids, State};
use jiff::Timestamp;
use std::convert::Infallible;

/// The deployment controller.
pub struct DeploymentController {
    term: Term,
    deployer: Deployer,
    /// Snapshot of the resources from the last planning pass.
    seen: Resources,
}

impl DeploymentController {
    /// Creates the controller for one leadership term.
    pub fn new(term: &Term) -> Self {
        Self { term: term.clone(), deployer: Deployer::default(), seen: Resources::default() }
    }
}

impl Controller for DeploymentController {
    const NAME: &'static str = "deployments";
    const IS_CPU_BOUND: bool = true;
    // Services go through the same quota and port checks as client writes.
    const IS_EXCLUSIVE: bool = true;
    type Observation = Ids;
    type Effect = Infallible;

    async fn observe(&mut self, term: &Term) -> Result<Ids> {
        term.ids()
    }

    fn plan(&mut self, state: &State, mut ids: Ids, now: Timestamp) -> Step<Infallible> {
        self.seen = state.resources().clone();
        self.deployer.plan(state, now, &mut ids).into()
    }

    /// Waits for a store change that requires a new plan. If a deployment is running, any change qualifies.
    /// If no deployment is running, only a change to a resource or to the outcome of a staged release
    /// qualifies. Unnecessary plans are avoided because planning blocks other writes.
    async fn changed(&mut self, store: &mut StoreWatch) {
        let is_idle = |state: &State| state.resources().is_same(&self.seen) && self.deployer.is_idle(state);
        store.changed().await;
        while is_idle(&self.term.state()) {
            store.changed().await;
        }
    }
}
