//! Restarts: whether a new task follows one that ended in the same slot, and how soon.

use super::slot::Slot;
use gantry_model::service::{Lifecycle, RestartCondition, Service, TaskRestartPolicy};
use gantry_model::task::{Task, TaskState};
use std::sync::Arc;
use std::time::Duration;

/// The largest number of attempts that is counted. Each attempt is a record in the store, and a client may
/// ask for a million.
const MAX_ATTEMPTS: u64 = 1000;

/// The bounds of the delay in a crash loop, and how long a task must run to reset it. These are Docker's values for
/// containers.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);

/// What to do after the newest task of a slot has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Create another task, which starts after this delay.
    After(Duration),
    /// Do nothing.
    Done,
}

/// Decides what to do after the newest task of a slot has ended.
pub fn verdict(service: &Service, slot: &Slot) -> Verdict {
    let Some(ended) = slot.current() else { return Verdict::After(Duration::ZERO) };
    if ended.spec_version < service.start_version {
        return Verdict::After(Duration::ZERO);
    }
    if ended.is_stopped_by_user() || (ended.status.state == TaskState::Orphaned && runs_at_most_once(ended)) {
        return Verdict::Done;
    }
    if stopped_by_managers(ended) {
        return Verdict::After(Duration::ZERO);
    }
    let default = TaskRestartPolicy::default();
    let policy = service.spec.task_template.restart_policy.as_ref().unwrap_or(&default);
    // Compose's policies count runs. A rejected task has not run, as when it needs a container that is not there yet.
    let is_retry = service.lifecycle().is_compose() && ended.status.state == TaskState::Rejected;
    if !(is_retry || condition_met(service, ended.status.state)) || attempts_used_up(policy, slot, ended) {
        return Verdict::Done;
    }
    Verdict::After(policy.delay().max(backoff(service, ended)))
}

/// Returns twice the delay that a task has waited for, if it is a restart that has failed quickly again.
fn backoff(service: &Service, ended: &Task) -> Duration {
    // Swarm users repeat a command at a fixed rate by letting it exit with 0.
    let is_periodic = ended.status.state == TaskState::Complete && !service.lifecycle().is_compose();
    if ended.restart_count == 0 || is_periodic || succeeded(ended, BACKOFF_RESET_AFTER) {
        return Duration::ZERO;
    }
    let waited = ended.start_after.zip(ended.created_at);
    let waited = waited
        .and_then(|(start, created)| start.timestamp().duration_since(created.timestamp()).try_into().ok());
    Duration::saturating_mul(waited.unwrap_or_default(), 2).clamp(MIN_BACKOFF, MAX_BACKOFF)
}

/// Returns the restart count for the next task of a slot.
pub fn restart_count(service: &Service, slot: &Slot) -> u32 {
    let is_restart = |last: &&Arc<Task>| {
        last.spec_version == service.spec_version
            && last.status.state.is_terminal()
            && !stopped_by_managers(last)
    };
    slot.current().filter(is_restart).map_or(0, |last| last.restart_count.saturating_add(1))
}

/// Whether a task has begun work that must not be repeated if its node is lost or drained.
pub fn runs_at_most_once(task: &Task) -> bool {
    task.spec.lifecycle == Lifecycle::Once && task.may_have_run()
}

/// Whether a task has ended by itself, and its own restart policy would not run it again.
pub fn has_finished(task: &Task) -> bool {
    let condition = task.spec.restart_policy.as_ref().and_then(|policy| policy.condition).unwrap_or_default();
    match task.status.state {
        TaskState::Complete => condition != RestartCondition::Any,
        TaskState::Failed => condition == RestartCondition::Never,
        _ => false,
    }
}

/// Whether another task follows one that ended without an error.
pub fn starts_again_after_success(service: &Service) -> bool {
    condition_met(service, TaskState::Complete)
}

/// Whether the task ended because the managers stopped it or its node was lost.
pub fn stopped_by_managers(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Shutdown | TaskState::Orphaned | TaskState::Remove)
}

fn condition_met(service: &Service, state: TaskState) -> bool {
    let policy = service.spec.task_template.restart_policy.as_ref();
    match policy.and_then(|policy| policy.condition).unwrap_or_default() {
        RestartCondition::Never => false,
        RestartCondition::OnFailure => state != TaskState::Complete,
        // A completed task is the purpose of a job, so it is not restarted.
        RestartCondition::Any => !service.spec.mode.is_job() || state != TaskState::Complete,
    }
}

/// Whether as many restarts in a row have failed as the policy allows. With a window, a restart has succeeded
/// once its task has run for that long, and counting begins anew after it. (SwarmKit counts the restarts
/// within the last `window`. With a delay of the same length it restarts for ever.)
fn attempts_used_up(policy: &TaskRestartPolicy, slot: &Slot, ended: &Task) -> bool {
    let max = policy.max_attempts.unwrap_or(0).min(MAX_ATTEMPTS);
    if max == 0 {
        return false;
    }
    let window = policy.window();
    let of_template =
        |task: &&Arc<Task>| task.spec_version == ended.spec_version && !stopped_by_managers(task);
    let tries: Vec<&Arc<Task>> = slot.tasks().iter().filter(of_template).collect();
    let failed = tries.iter().rev().take_while(|task| !succeeded(task, window)).count();
    // The first task of a slot is not a restart. Every later one is, including the first one after a success.
    let restarts = if failed == tries.len() { failed.saturating_sub(1) } else { failed };
    u64::try_from(restarts).unwrap_or(u64::MAX) >= max
}

/// Whether a task ran for the whole window.
fn succeeded(task: &Task, window: Duration) -> bool {
    match (task.running_at, task.ended_at) {
        (Some(began), Some(ended)) if !window.is_zero() => ended >= began.after(window),
        _ => false,
    }
}

/// How many ended tasks a slot must keep so that [`verdict`] can count the attempts.
pub fn history_needed(service: &Service) -> usize {
    let policy = service.spec.task_template.restart_policy.as_ref();
    let max = policy.and_then(|policy| policy.max_attempts).unwrap_or(0);
    usize::try_from(max.min(MAX_ATTEMPTS)).unwrap_or(0) + 1
}
