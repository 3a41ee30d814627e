//! Tells the sessions about changes of the store. A change wakes only the nodes that it concerns, so its cost does not depend on
//! the size of the cluster.

use crate::config::RemoteManager;
use crate::controller::{Controller, Step, StoreWatch, Term};
use crate::error::Result;
use gantry_planner::State;
use jiff::Timestamp;
use std::time::{Duration, Instant};

/// A round owes a pause of so many times its own length, up to the debounce time.
const IDLE_FACTOR: u32 = 100;
/// So many of the longest pauses may be owed. The start of a task is a few changes in a row, and none of them should wait.
const BURST: u32 = 4;

/// Spaces the rounds, so that a busy cluster's changes are gathered into one message.
struct Throttle {
    debounce: Duration,
    /// When all pauses so far would be over.
    even: Instant,
}

impl Throttle {
    /// Notes a round. Returns the time from its beginning to the next one.
    fn after(&mut self, begun: Instant, took: Duration) -> Duration {
        self.even = self.even.max(begun) + (took * IDLE_FACTOR).min(self.debounce);
        (self.even - begun).saturating_sub(self.debounce * BURST)
    }
}

/// The managers and the heartbeat interval, which every node is told.
type Environment = (Vec<RemoteManager>, Duration);

pub struct Notifier {
    environment: Option<Environment>,
    throttle: Throttle,
    /// The earliest time for the next round.
    next: Instant,
}

/// Wakes the sessions that the latest changes concern, or all of them.
pub struct Announce {
    is_for_all: bool,
}

impl Notifier {
    pub fn new(term: &Term) -> Self {
        let throttle = Throttle { debounce: term.manager.timing.debounce, even: term.since };
        Self { environment: None, throttle, next: term.since }
    }
}

impl Controller for Notifier {
    const NAME: &'static str = "assignments";
    type Observation = Environment;
    type Effect = Announce;

    async fn observe(&mut self, term: &Term) -> Result<Environment> {
        Ok((term.manager.store.members(), term.manager.heartbeat()))
    }

    fn plan(&mut self, _: &State, environment: Environment, _: Timestamp) -> Step<Announce> {
        let is_for_all = self.environment.as_ref() != Some(&environment);
        self.environment = Some(environment);
        Step { changes: Vec::new(), effects: vec![Announce { is_for_all }], wake_at: None }
    }

    async fn apply(&mut self, term: &Term, effects: Vec<Announce>) -> Result<()> {
        let begun = Instant::now();
        effects.iter().for_each(|effect| term.manager.announce(effect.is_for_all));
        self.next = begun + self.throttle.after(begun, begun.elapsed());
        Ok(())
    }

    async fn changed(&mut self, store: &mut StoreWatch) {
        store.changed().await;
        if self.next > Instant::now() {
            tokio::time::sleep_until(self.next.into()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_rounds_come_at_once_and_then_one_for_each_debounce_time() {
        let (debounce, mut now) = (Duration::from_millis(100), Instant::now());
        let mut pace = Throttle { debounce, even: now };
        for _ in 0..2 {
            let pauses = [(); 7].map(|()| {
                let pause = pace.after(now, Duration::from_millis(5));
                now += pause;
                pause.as_millis()
            });
            assert_eq!(pauses, [0, 0, 0, 0, 100, 100, 100]);
            now += debounce * BURST;
        }
    }
}
