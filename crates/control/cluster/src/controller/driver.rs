//! Runs the registered controllers for one term, retrying with backoff and recording failures.

use super::{Controller, Step, Term, Watched};
use crate::backend::ProposeError;
use crate::error::{Error, chain};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_planner::change::Precondition;
use gantry_planner::{Change, Object, State};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Delay before retrying after a write conflict. A short delay is enough, because the conflicting write will
/// soon appear in the local state.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(5);
/// Backoff after a failure other than a write conflict.
const ERROR_BACKOFF: Duration = Duration::from_millis(200);
/// Maximum delay before retrying after a conflict or an error. Up to this limit, the delay grows linearly
/// with the number of consecutive failures.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum time that a controller sleeps between steps. The limit ensures that a clock jump cannot stall the
/// cluster.
const MAX_SLEEP: Duration = Duration::from_secs(30);
/// Maximum number of new tasks per batch (about 1 MB).
const MAX_NEW_TASKS: usize = 1000;
/// Throttles controllers whose plans are slow. If a plan produces no changes, the controller sleeps for the
/// planning time multiplied by this factor. Without the sleep, status reports from large services would cause
/// constant replanning and saturate a CPU.
const IDLE_FACTOR: u32 = 5;
/// Bounds on how long a controller sleeps after a plan that produced no changes. If the computed delay is
/// below the minimum, the controller does not sleep. If the delay is above the maximum, the controller sleeps
/// for the maximum.
const IDLE_DELAY_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

type Start = Arc<dyn Fn(Term, Failures) -> BoxFuture<'static, ()> + Send + Sync>;
type Failures = Arc<Mutex<BTreeMap<&'static str, String>>>;

/// Registry of a node's controllers. Clones share the same registry.
#[derive(Clone, Default)]
pub struct Controllers {
    starts: watch::Sender<Vec<Start>>,
    failures: Failures,
}

/// A controller whose last step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerFailure {
    /// The controller's [`Controller::NAME`].
    pub controller: &'static str,
    /// Error message from the failed step.
    pub error: String,
}

impl Controllers {
    /// Registers a controller. `new` is called to construct the controller at the start of each leadership
    /// term, and again after a panic. If this node is already the leader, the controller starts immediately.
    pub fn register<C: Controller>(&self, new: impl Fn(&Term) -> C + Send + Sync + 'static) {
        let new = Arc::new(new);
        let start = move |term: Term, failures: Failures| {
            let new = Arc::clone(&new);
            async move {
                loop {
                    let _panic = AssertUnwindSafe(drive(new(&term), &term, &failures)).catch_unwind().await;
                    failures.lock().insert(C::NAME, "the controller panicked; see the daemon log".to_owned());
                    sleep(MAX_BACKOFF).await;
                }
            }
            .boxed()
        };
        self.starts.send_modify(|starts| starts.push(Arc::new(start)));
    }

    /// Returns the controllers whose last step failed. Always empty unless this node is the leader.
    pub fn failures(&self) -> Vec<ControllerFailure> {
        let failures = self.failures.lock();
        failures
            .iter()
            .map(|(controller, error)| ControllerFailure { controller, error: error.clone() })
            .collect()
    }

    /// Runs all controllers until `end` resolves, then waits for them to stop.
    pub(crate) async fn run(&self, term: Term, end: impl Future<Output = ()>) {
        let (mut running, mut starts) = (JoinSet::new(), self.starts.subscribe());
        let start_all = async {
            loop {
                for start in &starts.borrow_and_update()[running.len()..] {
                    running.spawn(start(term.clone(), Arc::clone(&self.failures)));
                }
                // `self` owns the sender, so the channel cannot close.
                let _ = starts.changed().await;
            }
        };
        tokio::select! {
            () = start_all => {}
            () = end => {}
        }
        running.shutdown().await;
        self.failures.lock().clear();
    }
}

/// Runs a controller's reconciliation loop indefinitely. Returns only if [`Controller::plan`] panics.
async fn drive<C: Controller>(mut controller: C, term: &Term, failures: &Failures) {
    let mut store = term.manager.store.watch();
    // A panic of the previous instance counts as a failure.
    let mut failed = u32::from(failures.lock().contains_key(C::NAME));
    loop {
        store.borrow_and_update();
        let seen = term.state();
        let outcome = match controller.observe(term).await {
            Ok(observation) => {
                let Some((returned, outcome)) = step(controller, observation, term).await else { return };
                controller = returned;
                outcome
            }
            Err(error) => Err((error, ERROR_BACKOFF)),
        };
        match outcome {
            Ok(idle) => {
                if std::mem::take(&mut failed) > 0 {
                    failures.lock().remove(C::NAME);
                }
                if let Some(Idle { rest, until }) = idle {
                    let (watched, rest) = (controller.watches(), rest.max(controller.debounce()));
                    tokio::select! {
                        () = changed(term, &mut store, seen, watched, rest) => {}
                        () = controller.notified() => {}
                        () = tokio::time::sleep_until(until) => {}
                    }
                }
            }
            Err((error, backoff)) => {
                tracing::debug!(controller = C::NAME, %error, "controller step failed; retrying");
                failures.lock().insert(C::NAME, error.message);
                failed += 1;
                sleep(backoff.saturating_mul(failed).min(MAX_BACKOFF)).await;
            }
        }
    }
}

/// Waits for at least `rest`, and until one of the `watched` parts of the store differs from `seen`.
async fn changed(
    term: &Term,
    store: &mut watch::Receiver<u64>,
    seen: Arc<State>,
    watched: &[Watched],
    rest: Duration,
) {
    let mut seen = (!watched.is_empty()).then_some(seen);
    if !rest.is_zero() {
        sleep(rest).await;
    }
    // Each round lets go of the older state, which would keep all replaced objects in memory.
    while let Some(old) = seen.take()
        && store.changed().await.is_ok()
    {
        let new = term.state();
        if watched.iter().any(|part| part.has_changed(&old, &new)) {
            return;
        }
        seen = Some(new);
    }
    // Nothing is watched, or the store has stopped and the term is about to end.
    std::future::pending().await
}

/// How long a controller waits after a step without changes.
struct Idle {
    /// Initial delay during which changes do not wake the controller.
    rest: Duration,
    until: Instant,
}

/// The result of one controller step:
///
/// - `Ok(None)` if the step wrote changes.
/// - `Ok(Some(idle))` if the step wrote nothing. `idle` says how long to wait before the next step.
/// - `Err((error, delay))` if the step failed. The driver retries after `delay`.
type Outcome = Result<Option<Idle>, (Error, Duration)>;

async fn step<C: Controller>(
    mut controller: C,
    observation: C::Observation,
    term: &Term,
) -> Option<(C, Outcome)> {
    let _capacity = if C::ASSIGNS_CAPACITY { Some(term.manager.capacity().await) } else { None };
    let exclusive = if C::IS_EXCLUSIVE { Some(term.manager.exclusive().await) } else { None };
    let (state, now, begun): (Arc<State>, Timestamp, _) =
        (term.state(), term.manager.store.now(), Instant::now());
    let plan = move || {
        let begun = Instant::now();
        let step = controller.plan(&state, observation, now);
        (controller, step, begun.elapsed())
    };
    let (mut controller, Step { changes, effects, wake_at }, took) =
        gantry_task::spawn_blocking(plan).await.ok()?;
    let idle = changes.is_empty().then(|| {
        let wait = wake_at.map_or(MAX_SLEEP, |at| at.duration_since(now).try_into().unwrap_or_default());
        let rest = (took * IDLE_FACTOR).min(IDLE_DELAY_RANGE.1);
        Idle {
            rest: if rest > IDLE_DELAY_RANGE.0 { rest } else { Duration::ZERO },
            until: begun + wait.min(MAX_SLEEP),
        }
    });
    let written = if changes.is_empty() { Ok(()) } else { write(term, changes).await };
    drop(exclusive);
    let outcome = match written {
        Ok(()) => {
            controller.apply(term, effects).await.map(|()| idle).map_err(|error| (error, ERROR_BACKOFF))
        }
        Err(refused @ ProposeError::Refused(_)) => Err((Error::internal(chain(&refused)), CONFLICT_BACKOFF)),
        Err(error) => {
            // The batch may still be committed. Commit an empty batch as a barrier before replanning.
            while term.manager.store.propose(Vec::new()).await.is_err() {
                sleep(ERROR_BACKOFF).await;
            }
            Err((error.into(), ERROR_BACKOFF))
        }
    };
    Some((controller, outcome))
}

async fn write(term: &Term, changes: Vec<Change>) -> Result<(), ProposeError> {
    for batch in batches(changes) {
        term.manager.store.propose(batch).await?;
    }
    Ok(())
}

/// Splits a plan's changes into store batches.
///
/// A plan is normally one batch. If it creates more than [`MAX_NEW_TASKS`] service tasks, the rest go into
/// extra batches so that other writes can run in between. If an extra batch is not committed, the next plan
/// creates the missing tasks.
fn batches(changes: Vec<Change>) -> Vec<Vec<Change>> {
    let (mut batches, mut count) = (vec![Vec::new()], 0);
    for change in changes {
        let can_wait = matches!(&change, Change::Put { object: Object::Task(task), expect: Precondition::Absent } if !task.is_in_run() && task.operation.is_none());
        let place = if can_wait { count / MAX_NEW_TASKS } else { 0 };
        count += usize::from(can_wait);
        batches.resize_with(batches.len().max(place + 1), Vec::new);
        batches[place].push(change);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_tasks_beyond_a_thousand_leave_the_first_batch() {
        let new = Change::create(Object::Task(Box::default()));
        let other = Change::replace(Object::Task(Box::default()));
        let sizes = |count| {
            let changes = std::iter::repeat_n(new.clone(), count).chain([other.clone()]).collect();
            batches(changes).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!((sizes(0), sizes(1000), sizes(2001)), (vec![1], vec![1001], vec![1001, 1000, 1]));
    }
}
