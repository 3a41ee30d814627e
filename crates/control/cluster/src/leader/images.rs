//! Runs the periodic work of the image tracker: timeouts, and copies of images that no registry has.

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use gantry_planner::State;
use jiff::Timestamp;
use std::convert::Infallible;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

pub struct ImageCopies;

impl Controller for ImageCopies {
    const NAME: &'static str = "image-copies";
    type Observation = ();
    type Effect = Infallible;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, _: &State, (): (), now: Timestamp) -> Step<Infallible> {
        Step::polling(Vec::new(), now, INTERVAL)
    }

    async fn apply(&mut self, term: &Term, _: Vec<Infallible>) -> Result<()> {
        term.blocking(|term| term.manager.advance_image_tracker()).await
    }

    // Each round reads all services, which would be too much for every change of the store.
    fn watches(&self) -> &'static [Watched] {
        &[]
    }
}
