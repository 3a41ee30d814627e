//! Controllers: the loops that act for the leader, and the one driver that runs them.
//!
//! The driver starts each controller when this manager becomes the leader, and drops it when the term ends, which
//! cancels whatever it is waiting for. In between it repeats:
//!
//! 1. [`Controller::observe`] gathers facts from outside the store.
//! 2. [`Controller::plan`] decides, without I/O, from those facts, the state and the time.
//! 3. The driver writes the planned changes. If the store refuses them, the effects are dropped.
//! 4. [`Controller::apply`] carries out the planned effects.
//! 5. If nothing was written, the driver waits for [`Controller::changed`] or for the planned time.
//!
//! A controller takes no data from what woke it. It keeps in the store whatever the next leader needs.

mod driver;
mod tasks;
mod term;

pub use driver::{ControllerFailure, Controllers};
pub use tasks::Tasks;
pub use term::{StoreWatch, Term};

use crate::error::Result;
use gantry_planner::{Change, Plan, State};
use jiff::Timestamp;
use std::time::Duration;

/// A loop that acts for the leader. See the [module documentation](self).
pub trait Controller: Send + 'static {
    /// The name in logs and alerts.
    const NAME: &'static str;
    /// Whether a plan can take milliseconds. Then it runs on a blocking thread, and less often in a busy cluster.
    const IS_CPU_BOUND: bool = false;
    /// Whether clients' writes wait while a plan is made and written. A plan needs this if it checks a rule that
    /// spans several objects, such as a quota.
    const IS_EXCLUSIVE: bool = false;

    /// Facts from outside the store.
    type Observation: Send + 'static;
    /// Something to do outside the store.
    type Effect: Send + 'static;

    /// Gathers facts. After an error, the driver tries again with a backoff.
    fn observe(&mut self, term: &Term) -> impl Future<Output = Result<Self::Observation>> + Send;

    /// Decides. `now` is the cluster's time.
    fn plan(&mut self, state: &State, observation: Self::Observation, now: Timestamp) -> Step<Self::Effect>;

    /// Carries out the effects of a step, also if there are none. Slow ones belong in [`Tasks`]. After an error, the
    /// driver plans again with a backoff.
    fn apply(
        &mut self,
        _term: &Term,
        _effects: Vec<Self::Effect>,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Returns when there may be something to do. The future may be dropped at any point.
    fn changed(&mut self, store: &mut StoreWatch) -> impl Future<Output = ()> + Send {
        store.changed()
    }
}

/// A controller's decision.
#[derive(Debug)]
pub struct Step<E> {
    /// Changes to the store.
    pub changes: Vec<Change>,
    /// What to do once they are written.
    pub effects: Vec<E>,
    /// When to plan again even if nothing changes, in the cluster's time.
    pub wake_at: Option<Timestamp>,
}

impl<E> Step<E> {
    /// A step with only effects, after which the controller plans again within `interval`.
    pub fn polling(effects: Vec<E>, now: Timestamp, interval: Duration) -> Self {
        Self { changes: Vec::new(), effects, wake_at: now.checked_add(interval).ok() }
    }
}

impl<E> From<Plan> for Step<E> {
    fn from(plan: Plan) -> Self {
        Self { changes: plan.changes, effects: Vec::new(), wake_at: plan.wake_at }
    }
}
