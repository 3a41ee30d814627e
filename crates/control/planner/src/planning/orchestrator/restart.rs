//! Restart policy evaluation: whether and when a terminated task is replaced.

use super::slot::Slot;
use gantry_model::backoff::Backoff;
use gantry_model::service::{Lifecycle, RestartCondition, Service, TaskRestartPolicy};
use gantry_model::task::{Task, TaskState};
use std::sync::Arc;
use std::time::Duration;

/// Cap on the restart policy's maximum attempts, since each attempt is a record in the store.
const MAX_ATTEMPTS: u64 = 1000;

/// The crash loop backoff. It and its reset match Docker's container restart behavior.
const BACKOFF: Backoff = Backoff::from_millis(100, 60_000);
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);

/// The restart decision for a slot whose current task has terminated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Create another task, which starts after this delay.
    After(Duration),
    /// Do not restart.
    Done,
}

/// Decides whether to restart a slot whose current task has terminated.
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
    // Compose restart policies apply only to tasks that ran. A rejected task never did, for example because a
    // container it needs does not exist yet.
    let is_retry = service.lifecycle().is_compose() && ended.status.state == TaskState::Rejected;
    if !(is_retry || condition_met(service, ended.status.state)) || attempts_used_up(policy, slot, ended) {
        return Verdict::Done;
    }
    Verdict::After(policy.delay().max(backoff(service, ended)))
}

/// Returns the crash loop backoff, which doubles each time a restarted task fails quickly.
fn backoff(service: &Service, ended: &Task) -> Duration {
    // Swarm users repeat a command at a fixed rate by letting it exit with 0.
    let is_periodic = ended.status.state == TaskState::Complete && !service.lifecycle().is_compose();
    if ended.restart_count == 0 || is_periodic || succeeded(ended, BACKOFF_RESET_AFTER) {
        return Duration::ZERO;
    }
    let waited = ended.start_after.zip(ended.created_at);
    let waited = waited
        .and_then(|(start, created)| start.timestamp().duration_since(created.timestamp()).try_into().ok());
    BACKOFF.after(waited.unwrap_or_default())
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

/// Returns whether a task may run only once and may already have started. If the task's node is lost or
/// drained, such a task must not be run again.
pub fn runs_at_most_once(task: &Task) -> bool {
    task.spec.lifecycle == Lifecycle::Once && task.may_have_run()
}

/// Returns whether a task may already have started one-off work, which it may finish on a drained node.
pub fn finishes_in_place(task: &Task) -> bool {
    task.spec.lifecycle.is_one_off() && task.may_have_run()
}

/// Returns whether a task exited on its own and its restart policy would not restart it.
pub fn has_finished(task: &Task) -> bool {
    let condition = task.spec.restart_policy.as_ref().and_then(|policy| policy.condition).unwrap_or_default();
    match task.status.state {
        TaskState::Complete => condition != RestartCondition::Any,
        TaskState::Failed => condition == RestartCondition::Never,
        _ => false,
    }
}

/// Returns whether the service restarts tasks that exit successfully.
pub fn starts_again_after_success(service: &Service) -> bool {
    condition_met(service, TaskState::Complete)
}

/// Returns whether the task terminated because the managers stopped it or its node was lost.
pub fn stopped_by_managers(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Shutdown | TaskState::Orphaned | TaskState::Remove)
}

fn condition_met(service: &Service, state: TaskState) -> bool {
    let policy = service.spec.task_template.restart_policy.as_ref();
    match policy.and_then(|policy| policy.condition).unwrap_or_default() {
        RestartCondition::Never => false,
        RestartCondition::OnFailure => state != TaskState::Complete,
        // Job tasks are expected to complete, so they are not restarted on success.
        RestartCondition::Any => !service.spec.mode.is_job() || state != TaskState::Complete,
    }
}

/// Returns whether the number of consecutive failed restarts has reached the policy's `max_attempts`. If a
/// task runs for at least the policy's `window`, the count is reset.
///
/// SwarmKit instead counts the restarts within the last `window`. If the restart delay is at least as long as
/// the window, SwarmKit never reaches the limit and restarts the task forever.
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
    // Every task after a slot's first counts as a restart, even if its predecessor succeeded.
    let restarts = if failed == tries.len() { failed.saturating_sub(1) } else { failed };
    u64::try_from(restarts).unwrap_or(u64::MAX) >= max
}

/// Returns whether a task ran for at least `window`.
fn succeeded(task: &Task, window: Duration) -> bool {
    match (task.running_at, task.ended_at) {
        (Some(began), Some(ended)) if !window.is_zero() => ended >= began.after(window),
        _ => false,
    }
}

/// Returns how many terminal tasks a slot must keep so that [`verdict`] can count attempts.
pub fn history_needed(service: &Service) -> usize {
    let policy = service.spec.task_template.restart_policy.as_ref();
    let max = policy.and_then(|policy| policy.max_attempts).unwrap_or(0);
    usize::try_from(max.min(MAX_ATTEMPTS)).unwrap_or(0) + 1
}
