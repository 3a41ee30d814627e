//! Notifies agent sessions of store changes. Notifications are sent in rounds, and each round covers all
//! changes since the previous round. A round wakes only the sessions of affected nodes, so its cost does not
//! depend on the cluster size. Changes for all nodes are collected, and broadcast less often the more nodes
//! there are.

use crate::config::RemoteManager;
use crate::controller::{Controller, Step, Term, Watched};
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
/// The time between two broadcasts, for each session that the first one has woken. Sending an update and
/// taking its confirmation costs the leader about a tenth of that.
const BROADCAST_INTERVAL_PER_NODE: Duration = Duration::from_millis(1);
/// A stopping task waits five seconds for all nodes to stop routing to it.
const MAX_BROADCAST_INTERVAL: Duration = Duration::from_secs(4);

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
    /// The earliest time for the next broadcast.
    next_broadcast: Instant,
    /// That time, if a change is waiting for it.
    broadcast_due: Option<Instant>,
}

/// The effect that all sessions have to be woken, although nothing in the store may have changed.
pub struct EnvironmentChanged;

impl Notifier {
    pub fn new(term: &Term) -> Self {
        let throttle = Throttle { debounce: term.manager.timing.debounce, even: term.since };
        Self {
            environment: None,
            throttle,
            next: term.since,
            next_broadcast: term.since,
            broadcast_due: None,
        }
    }
}

impl Controller for Notifier {
    const NAME: &'static str = "assignments";
    type Observation = Environment;
    type Effect = EnvironmentChanged;

    async fn observe(&mut self, term: &Term) -> Result<Environment> {
        Ok((term.manager.store.members(), term.manager.heartbeat()))
    }

    fn plan(&mut self, _: &State, environment: Environment, _: Timestamp) -> Step<EnvironmentChanged> {
        let is_changed = self.environment.as_ref() != Some(&environment);
        self.environment = Some(environment);
        Step {
            changes: Vec::new(),
            effects: Vec::from_iter(is_changed.then_some(EnvironmentChanged)),
            wake_at: None,
        }
    }

    async fn apply(&mut self, term: &Term, effects: Vec<EnvironmentChanged>) -> Result<()> {
        let (begun, sessions) = (Instant::now(), &term.manager.sessions);
        term.manager.announce().await;
        if !effects.is_empty() {
            sessions.request_broadcast();
        }
        if self.next_broadcast <= begun {
            let woken = u32::try_from(sessions.broadcast()).unwrap_or(u32::MAX);
            self.next_broadcast = begun + (BROADCAST_INTERVAL_PER_NODE * woken).min(MAX_BROADCAST_INTERVAL);
        }
        self.broadcast_due = sessions.needs_broadcast().then_some(self.next_broadcast);
        self.next = begun + self.throttle.after(begun, begun.elapsed());
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Everything]
    }

    fn debounce(&self) -> Duration {
        self.next.saturating_duration_since(Instant::now())
    }

    async fn notified(&mut self) {
        match self.broadcast_due {
            Some(at) => tokio::time::sleep_until(at.into()).await,
            None => std::future::pending().await,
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
