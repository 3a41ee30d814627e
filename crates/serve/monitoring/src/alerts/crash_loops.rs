//! Alerts for services whose tasks keep failing.

use super::{Alert, Severity};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskState};
use gantry_planner::State;
use gantry_planner::status::{is_up_to_date, latest_tasks, service_status};
use jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;

/// How long a failure counts.
const WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// The recent failures of each service. They are collected over several evaluations, because the store keeps only
/// the last few tasks of a slot.
#[derive(Debug, Default)]
pub struct CrashLoops(HashMap<ServiceId, Failures>);

#[derive(Debug, Default)]
struct Failures {
    /// When each task failed.
    tasks: HashMap<TaskId, Timestamp>,
    /// The error of the task that failed last.
    last_error: String,
}

impl CrashLoops {
    /// Records the failed tasks in the store. A service is forgotten when it has no recent failure with its current
    /// spec, so deploying a fix resolves the alert.
    pub fn observe(&mut self, state: &State, now: Timestamp) {
        let is_recent = |time: Timestamp| now.duration_since(time) < WINDOW;
        let mut known = std::mem::take(&mut self.0);
        for service in state.persistent_services() {
            let failed: Vec<(Timestamp, &Task)> = state
                .tasks_of_service(&service.id)
                .filter(|task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected))
                .filter_map(|task| Some((task.status.timestamp?.timestamp(), &**task)))
                .filter(|(time, task)| is_recent(*time) && is_up_to_date(service, task))
                .collect();
            let Some((_, last)) = failed.iter().max_by_key(|(time, _)| *time) else { continue };
            let mut failures = known.remove(&service.id).unwrap_or_default();
            failures.tasks.retain(|_, time| is_recent(*time));
            failures.tasks.extend(failed.iter().map(|(time, task)| (task.id.clone(), *time)));
            failures.last_error.clone_from(&last.status.err);
            self.0.insert(service.id.clone(), failures);
        }
    }

    /// Returns how many tasks of a service have failed recently.
    pub fn failures(&self, service: &ServiceId) -> usize {
        self.0.get(service).map_or(0, |failures| failures.tasks.len())
    }

    /// Returns the alert of a service with at least `limit` recent failures, unless it has finished since.
    pub fn alert(&self, state: &State, service: &Service, limit: usize) -> Option<Alert> {
        let Failures { tasks, last_error } = self.0.get(&service.id)?;
        let status = service_status(state, service);
        if tasks.len() < limit || (status.finished_tasks > 0 && status.finished_tasks == status.desired_tasks)
        {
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
        let advice = format!("Check its logs: `gantry service logs --tail 50 {name}`");
        Some(Alert::new("TaskFails", Severity::Critical, name).summary(summary).advice(advice))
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

    /// Returns a state whose service `web` has one slot with tasks that ended at these seconds, in these states.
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
    fn a_one_off_service_that_succeeds_after_failures_raises_no_alert() {
        let failed = TaskState::Failed;
        let state = history(&[(1, failed), (2, failed), (3, failed), (4, TaskState::Complete)]);
        assert_eq!(summary(&mut CrashLoops::default(), &state, at(5)), None);
    }
}
