//! Notifies agent sessions of store changes. Notifications are sent in rounds, and each round covers all
//! changes since the previous round. A round wakes only the sessions of affected nodes, so its cost does not
//! depend on the cluster size. Changes for all nodes are collected, and broadcast less often the more nodes
//! there are.

use crate::config::RemoteManager;
use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use crate::throttle::Throttle;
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

/// The manager list and heartbeat interval, which are sent to every node.
type Environment = (Vec<RemoteManager>, Duration);

pub struct Notifier {
    environment: Option<Environment>,
    debounce: Duration,
    /// Coalesces a busy cluster's changes into fewer rounds.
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
        let debounce = term.manager.timing.debounce;
        Self {
            environment: None,
            debounce,
            throttle: Throttle::new(debounce * BURST, term.since),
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
        self.next = begun + self.throttle.delay(begun, (begun.elapsed() * IDLE_FACTOR).min(self.debounce));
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
