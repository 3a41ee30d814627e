//! Controllers, the reconciliation loops that run on the leader, and their shared driver.
//!
//! The driver starts each controller when this manager becomes the leader and drops it when the term ends,
//! canceling any pending work. In between, it repeats these steps:
//!
//! 1. [`Controller::observe`] collects input from outside the store.
//! 2. [`Controller::plan`] computes a step from that input, the state and the time, without I/O. It runs on a
//!    blocking thread, so it may read the whole state.
//! 3. The driver writes the planned changes. If the store rejects them, the effects are dropped.
//! 4. [`Controller::apply`] performs the planned effects.
//! 5. If nothing was written, the driver waits for a change to what the controller
//!    [watches](Controller::watches), for [`Controller::notified`], or for the planned wakeup time.
//!
//! Controllers are level-triggered: a wakeup carries no data. Anything the next leader needs must be kept in
//! the store.

mod driver;
mod tasks;
mod term;

pub use driver::{ControllerFailure, Controllers};
pub use gantry_planner::Watched;
pub use tasks::Tasks;
pub use term::Term;

use crate::error::Result;
use gantry_planner::{Change, Plan, State};
use jiff::Timestamp;
use std::time::Duration;

/// A reconciliation loop that runs on the leader. See the [module documentation](self).
pub trait Controller: Send + 'static {
    /// Controller name shown in logs and alerts.
    const NAME: &'static str;
    /// Whether to block client writes while a plan is computed and committed. Required for invariants that
    /// span several objects, such as quotas.
    const IS_EXCLUSIVE: bool = false;
    /// Whether the plans assign capacity to tasks. No reservation is made while such a plan is computed and
    /// committed, because both could take the same capacity.
    const ASSIGNS_CAPACITY: bool = false;

    /// Input collected from outside the store.
    type Observation: Send + 'static;
    /// A side effect outside the store.
    type Effect: Send + 'static;

    /// Collects input for the next plan. The driver retries errors with backoff.
    fn observe(&mut self, term: &Term) -> impl Future<Output = Result<Self::Observation>> + Send;

    /// Computes the next step without performing I/O. `now` is the cluster time.
    fn plan(&mut self, state: &State, observation: Self::Observation, now: Timestamp) -> Step<Self::Effect>;

    /// Performs a step's side effects. The driver calls this method even if the step has no effects. Slow
    /// effects should run in [`Tasks`]. After an error, the driver backs off and plans again.
    fn apply(
        &mut self,
        _term: &Term,
        _effects: Vec<Self::Effect>,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Returns the parts of the store whose changes call for another step. The driver asks after each step.
    fn watches(&self) -> &'static [Watched];

    /// Returns for how long after a step changes to the store do not wake the controller.
    fn debounce(&self) -> Duration {
        Duration::ZERO
    }

    /// Waits for an event outside the store that calls for another step. Must be cancel safe.
    fn notified(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// The result of one planning pass.
#[derive(Debug)]
pub struct Step<E> {
    /// Changes to the store.
    pub changes: Vec<Change>,
    /// Side effects to perform after the changes are committed.
    pub effects: Vec<E>,
    /// Cluster time at which to replan even if nothing changes.
    pub wake_at: Option<Timestamp>,
}

impl<E> Step<E> {
    /// Creates a step that does not change the store. The controller plans again at `now + interval` at the
    /// latest.
    pub fn polling(effects: Vec<E>, now: Timestamp, interval: Duration) -> Self {
        Self { changes: Vec::new(), effects, wake_at: now.checked_add(interval).ok() }
    }
}

impl<E> From<Plan> for Step<E> {
    fn from(plan: Plan) -> Self {
        Self { changes: plan.changes, effects: Vec::new(), wake_at: plan.wake_at }
    }
}
