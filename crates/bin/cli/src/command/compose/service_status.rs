//! What the managers know of one service: how many of its containers run, have ended, or can't run.

use crate::command::service::converge::{is_current, is_transient};
use crate::json::JsonPath;
use gantry_model::service::{RestartCondition, STOPPED_CONSTRAINT, ServiceSpec};
use serde_json::Value;
use std::collections::BTreeMap;

/// So many containers may fail one after the other until nobody believes in the next one.
const MAX_CONSECUTIVE_FAILURES: usize = 3;

/// The states of a task whose container runs.
const RUNNING_STATES: [&str; 2] = ["starting", "running"];

/// The state of a service with its present specification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceStatus {
    /// Whether each node that suits it shall have a container, and none has been given one.
    pub is_nowhere: bool,
    /// Whether it is a job that gets its containers when a run is due.
    pub is_scheduled: bool,
    /// How many containers it shall have.
    pub wanted: usize,
    /// How many have started; they may not be healthy yet.
    pub started: usize,
    /// How many run, and are healthy if they have a check.
    pub running: usize,
    /// How many wait for a node, although the managers have looked for one.
    pub unschedulable: usize,
    /// How many wait for their image or their container.
    pub preparing: usize,
    /// How many still run, but are to stop.
    pub leaving: usize,
    /// How many have ended without an error.
    pub ended: usize,
    /// How many have failed so far.
    pub failures: usize,
    /// The last thing that went wrong, or why a container waits.
    pub reason: String,
    /// The task that said so.
    pub task: String,
    /// What its containers lack until they count as running, in a few words.
    pub lacks: String,
    /// Whether a failed container is the last one.
    pub is_over: bool,
    /// Whether an update is under way.
    pub is_updating: bool,
    /// Whether that update leads back to the old version.
    pub is_returning: bool,
    /// How an update ended that did not succeed.
    pub verdict: Option<String>,
}

impl ServiceStatus {
    /// Reads a service and its tasks.
    pub fn new(service: &Value, tasks: &[&Value]) -> ServiceStatus {
        let mode = service.at("Spec.Mode");
        let constraints = service.list("Spec.TaskTemplate.Placement.Constraints");
        let replicas = mode.at("Replicated.Replicas").as_u64();
        let is_stopped =
            replicas == Some(0) || constraints.iter().any(|constraint| constraint == STOPPED_CONSTRAINT);
        if is_transient(service) && !is_stopped {
            return ServiceStatus { is_scheduled: true, ..ServiceStatus::default() };
        }
        let by_node = !mode.at("Global").is_null() || !mode.at("GlobalJob").is_null();
        let current: Vec<&Value> = tasks.iter().copied().filter(|task| is_current(task, service)).collect();
        let mut newest: BTreeMap<String, &Value> = BTreeMap::new();
        for task in &current {
            let slot = if by_node { task.text("NodeID").to_owned() } else { task.int("Slot").to_string() };
            let known = newest.entry(slot).or_insert(task);
            if task.text("CreatedAt") > known.text("CreatedAt") {
                *known = task;
            }
        }
        // Such a node no longer suits the service, or is drained.
        let is_left = |task: &Value| {
            task.text("DesiredState") == "shutdown"
                && matches!(task.text("Status.State"), "running" | "shutdown")
        };
        newest.retain(|_, task| !(by_node && is_left(task)));
        let failed = |task: &Value| matches!(task.text("Status.State"), "failed" | "rejected" | "orphaned");
        let is_in = |task: &Value, states: &[&str]| states.contains(&task.text("Status.State"));
        let leaves = |task: &Value| matches!(task.text("DesiredState"), "shutdown" | "remove");
        let count = |states: &[&str]| {
            newest
                .values()
                .filter(|task| is_in(task, states) && !(leaves(task) && is_in(task, &RUNNING_STATES)))
                .count()
        };
        let total = mode.at("ReplicatedJob.TotalCompletions").as_u64();
        let wanted = match replicas.or(total) {
            _ if is_stopped => 0,
            _ if by_node => newest.len().max(1),
            Some(number) => usize::try_from(number).unwrap_or(usize::MAX),
            None => 1,
        };
        let (is_updating, verdict) = verdict(service);
        // The containers of a version that was taken back are not current any more.
        let tellers = if verdict.is_some() { tasks } else { &current };
        let told = tellers.iter().filter(|task| !task.text("Status.Err").is_empty());
        let told = told.max_by_key(|task| task.text("Status.Timestamp"));
        let never = service.text("Spec.TaskTemplate.RestartPolicy.Condition") == "none";
        ServiceStatus {
            is_nowhere: by_node && wanted > 0 && newest.is_empty() && !is_updating,
            is_scheduled: false,
            wanted,
            started: count(&RUNNING_STATES),
            running: count(&["running"]),
            unschedulable: newest
                .values()
                .filter(|task| is_in(task, &["new", "pending"]) && !task.text("Status.Err").is_empty())
                .count(),
            preparing: count(&["preparing"]),
            leaving: tasks
                .iter()
                .filter(|task| (wanted == 0 || leaves(task)) && is_in(task, &RUNNING_STATES))
                .count(),
            ended: count(&["complete"]),
            failures: current.iter().filter(|task| failed(task)).count(),
            reason: told.map(|task| task.text("Status.Err").to_owned()).unwrap_or_default(),
            task: told.map(|task| task.text("ID").to_owned()).unwrap_or_default(),
            lacks: lacks(service.at("Spec.TaskTemplate.ContainerSpec")),
            is_over: never && newest.values().any(|task| failed(task)),
            is_updating,
            is_returning: service.text("UpdateStatus.State") == "rollback_started",
            verdict,
        }
    }

    /// Whether all containers run, or have done their work.
    pub fn is_settled(&self) -> bool {
        // One that is stopped has no container left.
        let is_gone = self.wanted > 0 || self.leaving == 0;
        !self.is_updating && is_gone && self.running + self.ended >= self.wanted
    }

    /// Whether a container runs that does not count yet.
    pub fn is_held_up(&self) -> bool {
        self.started > self.running && !self.lacks.is_empty()
    }

    /// Whether containers are missing for which there is no node.
    pub fn is_unschedulable(&self) -> bool {
        self.is_nowhere || (self.unschedulable > 0 && self.running + self.ended < self.wanted)
    }

    /// Whether its program has ended, although it was meant to run on. Jobs have done their work.
    pub fn has_gone(&self, spec: &ServiceSpec) -> bool {
        let policy = spec.task_template.restart_policy.clone().unwrap_or_default();
        let is_done = self.ended > 0 && self.started + self.running + self.preparing == 0;
        is_done && !spec.mode.is_job() && policy.condition != Some(RestartCondition::Never)
    }

    /// Ends the wait for a service whose containers have no node.
    pub fn give_up_without_nodes(&mut self) {
        self.verdict.get_or_insert_with(|| "no node can run it now. It starts when one can".to_owned());
    }

    /// Whether containers have failed, and nothing has taken their place.
    pub fn has_failed(&self) -> bool {
        self.failures > 0 && !self.is_settled() && !self.is_updating
    }

    /// Why there is nothing to wait for any more.
    pub fn failure(&self) -> Option<String> {
        if let Some(verdict) = &self.verdict {
            return Some(match self.reason.as_str() {
                "" => verdict.clone(),
                reason => format!("{verdict}: {reason}"),
            });
        }
        // An update decides itself when it gives up.
        let is_hopeless =
            !self.is_updating && self.failures >= MAX_CONSECUTIVE_FAILURES && self.running < self.wanted;
        (self.is_over || is_hopeless).then(|| self.reason.clone())
    }

    /// The state in a few words.
    pub fn words(&self) -> String {
        let ServiceStatus { wanted, running, ended, .. } = self;
        let reason = if self.reason.is_empty() { String::new() } else { format!(" ({})", self.reason) };
        match () {
            () if self.is_scheduled => "up to date (a job: see gantry job ls)".to_owned(),
            () if self.is_returning => format!("the new version failed, the old one comes back{reason}"),
            () if self.verdict.is_some() => "failed".to_owned(),
            () if self.is_updating => format!("updating{reason}"),
            () if *wanted == 0 && self.leaving > 0 => "stopping".to_owned(),
            () if *wanted == 0 => "stopped".to_owned(),
            () if *running >= *wanted && *wanted == 1 => "running".to_owned(),
            () if *running >= *wanted => format!("running, {running} containers"),
            () if self.is_settled() => "done".to_owned(),
            () if *wanted == 1 => format!("starting{reason}"),
            () => format!("starting, {} of {wanted} run{reason}", running + ended),
        }
    }
}

fn lacks(container: &Value) -> String {
    let ports = container.list("GantryReadyPorts").iter().map(ToString::to_string).collect::<Vec<_>>();
    match () {
        () if !container.at("Healthcheck").is_null() => "its health check has not passed yet".to_owned(),
        () if ports.is_empty() => String::new(),
        () => format!("nothing listens yet on port {}", ports.join(", ")),
    }
}

/// Whether an update is under way, and how it ended if it did not succeed.
fn verdict(service: &Value) -> (bool, Option<String>) {
    let ended = |text: &str| (false, Some(text.to_owned()));
    match service.text("UpdateStatus.State") {
        "updating" | "rollback_started" => (true, None),
        "paused" => ended("the update failed and stands still"),
        "rollback_paused" => ended("neither the new version nor the old one runs"),
        "rollback_completed" => ended("the new version failed, and the old one is back"),
        _ => (false, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn task(slot: i64, created: &str, state: &str, err: &str) -> Value {
        json!({"ID": created, "Slot": slot, "CreatedAt": created, "GantrySpecVersion": 1,
            "Status": {"State": state, "Err": err, "Timestamp": created}})
    }

    fn service(condition: &str) -> Value {
        json!({"GantrySpecVersion": 1, "Spec": {"Mode": {"Replicated": {"Replicas": 2}},
            "TaskTemplate": {"RestartPolicy": {"Condition": condition}}}})
    }

    fn seen(condition: &str, tasks: &[Value]) -> ServiceStatus {
        ServiceStatus::new(&service(condition), &tasks.iter().collect::<Vec<_>>())
    }

    #[test]
    fn the_newest_container_of_each_slot_counts() {
        let tasks =
            [task(1, "1", "failed", "boom"), task(1, "2", "running", ""), task(2, "1", "complete", "")];
        let seen = seen("on-failure", &tasks);
        assert_eq!((seen.running, seen.ended, seen.failures), (1, 1, 1));
        assert!(seen.is_settled() && seen.failure().is_none());
    }

    #[test]
    fn one_that_starts_again_may_fail_a_few_times() {
        let mut tasks = vec![task(2, "0", "running", "")];
        for number in ["1", "2"] {
            tasks.push(task(1, number, "failed", "exit 1"));
        }
        assert_eq!(seen("on-failure", &tasks).failure(), None);
        assert_eq!(seen("none", &tasks).failure().as_deref(), Some("exit 1"));
        tasks.push(task(1, "3", "failed", "exit 2"));
        assert_eq!(seen("on-failure", &tasks).failure().as_deref(), Some("exit 2"));
    }

    #[test]
    fn a_global_service_is_nowhere_only_without_a_task() {
        let global = json!({"GantrySpecVersion": 1, "Spec": {"Mode": {"Global": {}}}});
        assert!(ServiceStatus::new(&global, &[]).is_unschedulable());
        assert!(!ServiceStatus::new(&global, &[&task(0, "1", "assigned", "")]).is_unschedulable());
    }

    #[test]
    fn a_drained_node_does_not_count_for_a_global_service() {
        let global = json!({"GantrySpecVersion": 1, "Spec": {"Mode": {"Global": {}}}});
        let mut drained = task(0, "1", "shutdown", "");
        (drained["NodeID"], drained["DesiredState"]) = ("drained".into(), "shutdown".into());
        assert!(ServiceStatus::new(&global, &[&drained, &task(0, "2", "running", "")]).is_settled());
    }

    #[test]
    fn an_update_that_was_taken_back_is_a_failure() {
        let mut service = service("any");
        service["UpdateStatus"] = json!({"State": "rollback_completed"});
        let failure = ServiceStatus::new(&service, &[]).failure().expect("a failure");
        assert_eq!(failure, "the new version failed, and the old one is back");
        service["UpdateStatus"] = json!({"State": "updating"});
        assert!(ServiceStatus::new(&service, &[]).is_updating);
    }
}
