//! Applies the [`Planner`]'s decisions to create, place, update and remove tasks.

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use gantry_planner::image_distribution::Prefetched;
use gantry_planner::{Ids, Planner, State};
use jiff::Timestamp;
use std::convert::Infallible;
use tokio::sync::watch;

pub struct Placement {
    planner: Planner,
    prefetched: watch::Receiver<Prefetched>,
}

impl Placement {
    pub fn new(term: &Term) -> Self {
        Self { planner: Planner::default(), prefetched: term.manager.images.prefetched() }
    }
}

impl Controller for Placement {
    const NAME: &'static str = "placement";
    const ASSIGNS_CAPACITY: bool = true;
    type Observation = Ids;
    type Effect = Infallible;

    async fn observe(&mut self, term: &Term) -> Result<Ids> {
        term.clocks_synced().await;
        self.planner.set_prefetched(self.prefetched.borrow_and_update().clone());
        term.ids()
    }

    fn plan(&mut self, state: &State, mut ids: Ids, now: Timestamp) -> Step<Infallible> {
        self.planner.plan(state, now, &mut ids).into()
    }

    async fn apply(&mut self, term: &Term, _: Vec<Infallible>) -> Result<()> {
        self.planner.take_prefetches().iter().for_each(|service| term.manager.prefetch_images(service));
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Everything]
    }

    async fn notified(&mut self) {
        if self.prefetched.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
