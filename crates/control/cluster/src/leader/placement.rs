//! Applies the [`Planner`]'s decisions to create, place, update and remove tasks.

use crate::controller::{Controller, Step, Term};
use crate::error::Result;
use gantry_planner::{Ids, Planner, State};
use jiff::Timestamp;
use std::convert::Infallible;

#[derive(Default)]
pub struct Placement(Planner);

impl Controller for Placement {
    const NAME: &'static str = "placement";
    const IS_CPU_BOUND: bool = true;
    const ASSIGNS_CAPACITY: bool = true;
    type Observation = Ids;
    type Effect = Infallible;

    async fn observe(&mut self, term: &Term) -> Result<Ids> {
        term.clocks_synced().await;
        term.ids()
    }

    fn plan(&mut self, state: &State, mut ids: Ids, now: Timestamp) -> Step<Infallible> {
        self.0.plan(state, now, &mut ids).into()
    }
}
