//! Controller for application deployments. The decision logic is in [`Deployer`].

use gantry_cluster::Result;
use gantry_cluster::controller::{Controller, Step, Term, Watched};
use gantry_planner::application::Deployer;
use gantry_planner::{Ids, State};
use gantry_resources::Resource as _;
use gantry_resources::application::Application;
use gantry_resources::release::Release;
use jiff::Timestamp;
use std::convert::Infallible;

/// The deployment controller.
#[derive(Default)]
pub struct DeploymentController {
    deployer: Deployer,
}

impl Controller for DeploymentController {
    const NAME: &'static str = "deployments";
    // Services go through the same quota and port checks as client writes.
    const IS_EXCLUSIVE: bool = true;
    type Observation = Ids;
    type Effect = Infallible;

    async fn observe(&mut self, term: &Term) -> Result<Ids> {
        term.ids()
    }

    fn plan(&mut self, state: &State, mut ids: Ids, now: Timestamp) -> Step<Infallible> {
        self.deployer.plan(state, now, &mut ids).into()
    }

    fn watches(&self) -> &'static [Watched] {
        // Planning blocks other writes, so most changes count only while there is a deployment to follow.
        match self.deployer.is_idle() {
            true => &[Watched::Resource(Application::KIND), Watched::Resource(Release::KIND)],
            false => &[Watched::Everything],
        }
    }
}
