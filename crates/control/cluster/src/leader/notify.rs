//! Notifies agent sessions of store changes. Notifications are sent in rounds, and each round covers all
//! changes since the previous round. A round wakes only the sessions of affected nodes, so its cost does not
//! depend on the cluster size.

use crate::config::RemoteManager;
use crate::controller::{Controller, Step, StoreWatch, Term};
use crate::error::Result;
use gantry_planner::State;
use jiff::Timestamp;
use std::time::{Duration, Instant};

/// Multiplier for throttling notifications. Each notification round adds a delay equal to the round's
/// duration times this factor. A single round adds at most one debounce interval.
const IDLE_FACTOR: u32 = 100;
/// Burst allowance of the notification throttle, in debounce intervals. Notifications are sent immediately
/// until the accumulated delay exceeds this allowance. Short bursts, such as the store changes that start a
/// task, are therefore not slowed down.
const BURST: u32 = 4;

/// Rate limiter for notification rounds, which coalesces a busy cluster's changes into fewer messages.
struct Throttle {
    debounce: Duration,
    /// Time at which the burst allowance is fully restored.
    even: Instant,
}

impl Throttle {
    /// Records a notification round that started at `begun` and lasted for `took`. Returns the minimum time
    /// between `begun` and the start of the next round.
    fn after(&mut self, begun: Instant, took: Duration) -> Duration {
        self.even = self.even.max(begun) + (took * IDLE_FACTOR).min(self.debounce);
        (self.even - begun).saturating_sub(self.debounce * BURST)
    }
}

/// The manager list and heartbeat interval, which are sent to every node.
type Environment = (Vec<RemoteManager>, Duration);

pub struct Notifier {
    environment: Option<Environment>,
    throttle: Throttle,
    /// The earliest time for the next round.
    next: Instant,
}

/// Effect that wakes the agent sessions affected by the latest changes. If `is_for_all` is set, it wakes
/// every session.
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
