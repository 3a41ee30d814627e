//! Garbage-collects expired silences, orphaned resources, and resources whose finalizers have completed.

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use gantry_planner::resource::Resources;
use gantry_planner::{State, kinds, silence};
use jiff::Timestamp;
use std::convert::Infallible;

#[derive(Default)]
pub struct ResourceCollector {
    /// The resources seen by the last garbage collection pass that found nothing to remove. The controller
    /// skips further passes until they change.
    clean: Option<Resources>,
}

impl Controller for ResourceCollector {
    const NAME: &'static str = "resource-gc";
    type Observation = ();
    type Effect = Infallible;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Infallible> {
        let resources = state.resources();
        let wake_at = silence::next_expiry(state);
        let is_clean = wake_at.is_none_or(|expiry| now < expiry)
            && self.clean.as_ref().is_some_and(|clean| clean.is_same(resources));
        let changes = if is_clean { Vec::new() } else { kinds::collect_garbage(state, now) };
        self.clean = changes.is_empty().then(|| resources.clone());
        Step { changes, effects: Vec::new(), wake_at }
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Resources]
    }
}
