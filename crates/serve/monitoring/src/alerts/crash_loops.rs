//! Alerts for services whose tasks keep failing.

use super::{Alert, Severity};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::service::{RestartCondition, Service};
use gantry_model::task::{Task, TaskCondition, TaskState};
use gantry_model::time::Time;
use gantry_planner::State;
use gantry_planner::status::{first_failure, is_up_to_date, latest_tasks};
use jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;

/// The sliding window in which failures are counted.
const WINDOW: SignedDuration = SignedDuration::from_mins(10);
/// The minimum time that all tasks must stay up for a crash loop to be considered resolved.
const MIN_STABLE_RUN: SignedDuration = SignedDuration::from_secs(30);

/// The recent task failures of each service. The cluster store keeps only the last few tasks of each replica,
/// so this type accumulates the failures across rule evaluations.
#[derive(Debug, Default)]
pub struct CrashLoops(HashMap<ServiceId, Failures>);

#[derive(Debug, Default)]
struct Failures {
    /// Each task's start time, if any, and failure time.
    tasks: HashMap<TaskId, (Option<Timestamp>, Timestamp)>,
    /// The error of the most recently failed task.
    last_error: String,
    /// For the replica that failed most recently, the time at which its consecutive failures began.
    since: Option<Timestamp>,
    /// The first task in the failure streak, if it has a log.
    first_task: Option<TaskId>,
    /// Whether the service has been stable since its last failure.
    has_recovered: bool,
}

fn ended_at(task: &Task) -> Option<Timestamp> {
    task.ended_at.or(task.status.timestamp).map(Time::timestamp)
}

/// Returns whether a task counts as a failure for crash loop detection. Failed and rejected tasks
/// count, unless their node has rebooted.
///
/// A task that exits quickly with status 0 counts only if it has the Compose lifecycle and the restart
/// condition `any`. With the Swarm lifecycle, such an exit does not count, because users often rely on
/// restarts to run a command repeatedly.
fn is_failure(task: &Task) -> bool {
    if task.status.condition == Some(TaskCondition::Rebooted) {
        return false;
    }
    if task.status.state != TaskState::Complete {
        return matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    }
    let condition = task.spec.restart_policy.as_ref().and_then(|policy| policy.condition).unwrap_or_default();
    let run =
        task.running_at.zip(ended_at(task)).map(|(started, ended)| ended.duration_since(started.timestamp()));
    task.spec.lifecycle.is_compose()
        && condition == RestartCondition::Any
        && run.is_none_or(|run| run < MIN_STABLE_RUN)
}

impl Failures {
    /// Returns whether the service has recovered from its crash loop. The service has recovered if every
    /// replica has either finished or stayed up long enough.
    ///
    /// The required uptime is based on the tasks that were restarted and then failed again. A replica must
    /// stay up twice as long as the longest-lived of those tasks, and for at least `MIN_STABLE_RUN`.
    fn is_stable(&self, state: &State, service: &Service, now: Timestamp) -> bool {
        let earliest = self.tasks.values().map(|(_, ended)| *ended).min();
        let restarted = self.tasks.values().filter(|(started, _)| *started > earliest);
        let longest = restarted.filter_map(|(started, ended)| Some(ended.duration_since((*started)?))).max();
        let needed = MIN_STABLE_RUN.max(longest.unwrap_or(SignedDuration::ZERO) * 2);
        latest_tasks(state, service).iter().all(|task| match task.status.state {
            TaskState::Running => {
                task.running_at.is_some_and(|at| now.duration_since(at.timestamp()) >= needed)
            }
            TaskState::Complete | TaskState::Shutdown | TaskState::Orphaned => true,
            _ => false,
        })
    }
}

impl CrashLoops {
    /// Records the failed tasks found in `state`. If a service has had no recent failures with its current
    /// spec, its failure history is discarded. Deploying a fixed spec therefore resolves the alert. `now` is
    /// the cluster time.
    pub fn observe(&mut self, state: &State, now: Timestamp) {
        let is_recent = |time: Timestamp| now.duration_since(time) < WINDOW;
        let mut known = std::mem::take(&mut self.0);
        for service in state.persistent_services() {
            let failed: Vec<(Timestamp, &Task)> = state
                .tasks_of_service(&service.id)
                .filter(|task| is_failure(task))
                .filter_map(|task| Some((ended_at(task)?, &**task)))
                .filter(|(time, task)| {
                    is_recent(*time) && is_up_to_date(service, task) && !service.has_stopped(task)
                })
                .collect();
            let Some(&(_, last)) = failed.iter().max_by_key(|(time, _)| *time) else { continue };
            let mut failures = known.remove(&service.id).unwrap_or_default();
            failures.tasks.retain(|_, (_, ended)| is_recent(*ended));
            for (ended, task) in failed {
                let run = (task.running_at.map(Time::timestamp), ended);
                if failures.tasks.insert(task.id.clone(), run).is_none() {
                    failures.has_recovered = false;
                }
            }
            failures.has_recovered = failures.has_recovered || failures.is_stable(state, service, now);
            failures.last_error = match last.status.state {
                TaskState::Complete => "it exited with code 0".to_owned(),
                _ => last.status.err.clone(),
            };
            let first = first_failure(state, service, last);
            failures.since = first.and_then(ended_at);
            failures.first_task =
                first.filter(|task| task.status.state == TaskState::Failed).map(|task| task.id.clone());
            self.0.insert(service.id.clone(), failures);
        }
    }

    /// Returns how many tasks of a service have failed recently.
    pub fn failures(&self, service: &ServiceId) -> usize {
        self.0.get(service).map_or(0, |failures| failures.tasks.len())
    }

    /// Returns the alert of a service with at least `limit` recent failures, unless it has recovered since.
    pub fn alert(&self, state: &State, service: &Service, limit: usize) -> Option<Alert> {
        let Failures { tasks, last_error, since, first_task, has_recovered } = self.0.get(&service.id)?;
        if tasks.len() < limit || *has_recovered {
            return None;
        }
        let not_restarted =
            latest_tasks(state, service).iter().filter(|task| tasks.contains_key(&task.id)).count();
        let name = &service.spec.name;
        let summary = format!(
            "Service {name} keeps failing (restarts in the last {} minutes: {}). Last failure: {}.",
            WINDOW.as_mins(),
            tasks.len() - not_restarted,
            last_error.trim_end_matches('.')
        );
        let advice = match first_task {
            Some(task) => {
                format!(
                    "To see the log of the service's first failure, run `gantry service logs --tail 50 \
                     {task}`"
                )
            }
            None => format!(
                "Check the service's logs with `gantry service logs {name}` and its tasks with `gantry \
                 service ps --no-trunc {name}`"
            ),
        };
        Some(Alert::new("TaskFails", Severity::Critical, name).summary(summary).advice(advice).since(*since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::routes::tests::with_services;
    use gantry_model::task::TaskStatus;
    use gantry_planner::{Change, Object};

    fn at(second: u8) -> Timestamp {
        Timestamp::from_second(second.into()).unwrap()
    }

    /// Returns a state whose service `web` has one slot with tasks that ended at these seconds, in these
    /// states.
    fn history(ends: &[(u8, TaskState)]) -> State {
        let mut state = with_services(&[("web", &[])]);
        let web = state.service_named("web").unwrap().clone();
        for &(second, end) in ends {
            let task = Task {
                id: TaskId::from_random([second; 17]),
                service_id: web.id.clone(),
                spec_version: web.spec_version,
                slot: 1,
                created_at: Some(at(second).into()),
                running_at: (end == TaskState::Running).then(|| at(second).into()),
                desired_state: TaskState::Shutdown,
                status: TaskStatus {
                    state: end,
                    timestamp: Some(at(second).into()),
                    err: format!("error {second}"),
                    ..TaskStatus::default()
                },
                ..Task::default()
            };
            let create = Change::create(Object::Task(Box::new(task)));
            state.apply(state.index() + 1, at(second), &[create]).unwrap();
        }
        state
    }

    fn summary(loops: &mut CrashLoops, state: &State, now: Timestamp) -> Option<String> {
        loops.observe(state, now);
        loops.alert(state, state.service_named("web").unwrap(), 3).map(|alert| alert.summary)
    }

    #[test]
    fn restarts_are_counted_beyond_the_task_history() {
        let failed = |seconds: [u8; 2]| history(&seconds.map(|second| (second, TaskState::Failed)));
        let mut loops = CrashLoops::default();
        assert_eq!(summary(&mut loops, &failed([1, 2]), at(2)), None);
        assert!(summary(&mut loops, &failed([2, 3]), at(3)).is_some());
        assert_eq!(
            summary(&mut loops, &failed([4, 5]), at(5)).as_deref(),
            Some("Service web keeps failing (restarts in the last 10 minutes: 4). Last failure: error 5.")
        );
        assert_eq!(summary(&mut loops, &failed([4, 5]), at(5) + WINDOW), None);
    }

    #[test]
    fn a_crash_loop_names_its_first_failure_and_ends_when_the_service_is_stable() {
        let failed = TaskState::Failed;
        let state = history(&[(1, failed), (2, failed), (3, failed), (4, TaskState::Running)]);
        let mut loops = CrashLoops::default();
        loops.observe(&state, at(33));
        let alert = loops.alert(&state, state.service_named("web").unwrap(), 3).unwrap();
        assert_eq!(alert.since, at(1));
        assert!(alert.advice.contains(TaskId::from_random([1; 17]).as_str()), "{}", alert.advice);
        assert_eq!(summary(&mut loops, &state, at(34)), None);
        assert!(summary(&mut loops, &history(&[(40, failed)]), at(40)).is_some(), "it fails again");
    }

    #[test]
    fn a_reboot_is_not_a_crash_loop() {
        let mut state = history(&[1, 2, 3].map(|second| (second, TaskState::Failed)));
        assert!(summary(&mut CrashLoops::default(), &state, at(5)).is_some());
        let mut task = Task::clone(state.tasks().iter().next().unwrap());
        task.status.condition = Some(TaskCondition::Rebooted);
        state.apply(state.index() + 1, at(4), &[Change::replace(Object::Task(Box::new(task)))]).unwrap();
        assert_eq!(summary(&mut CrashLoops::default(), &state, at(5)), None);
    }

    #[test]
    fn a_one_off_service_that_succeeds_after_failures_raises_no_alert() {
        let failed = TaskState::Failed;
        let state = history(&[(1, failed), (2, failed), (3, failed), (4, TaskState::Complete)]);
        assert_eq!(summary(&mut CrashLoops::default(), &state, at(5)), None);
    }
}
