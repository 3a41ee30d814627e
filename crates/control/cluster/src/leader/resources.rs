//! Garbage-collects expired silences, orphaned resources, and resources whose finalizers have completed.

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use gantry_planner::{State, kinds, silence};
use jiff::Timestamp;
use std::convert::Infallible;

#[derive(Default)]
pub struct ResourceCollector(kinds::GarbageCollector);

impl Controller for ResourceCollector {
    const NAME: &'static str = "resource-gc";
    type Observation = ();
    type Effect = Infallible;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Infallible> {
        Step { changes: self.0.plan(state, now), effects: Vec::new(), wake_at: silence::next_expiry(state) }
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Resources]
    }
}
