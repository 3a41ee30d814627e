//! Summarizes a service's running, completed and failed tasks for a deployment.

use crate::orchestrator::can_refill;
use crate::plan_status::{Rollout, busy_plan, rollout};
use crate::staging::current_replicas;
use crate::state::State;
use crate::status::is_up_to_date;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::job::is_transient;
use gantry_model::node::NodeState;
use gantry_model::service::{
    FailureAction, Lifecycle, RestartCondition, Service, ServiceMode, UpdateConfig, UpdateState,
};
use gantry_model::task::{SlotKey, Task, TaskState};
use gantry_resources::application::is_unchanged;
use std::collections::BTreeMap;

/// Number of task failures after which a service counts as failed.
const MAX_TASK_FAILURES: usize = 3;

/// The state of a service under its current spec. Counts refer to slots unless noted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceState {
    /// The reason that the service is expected to have no tasks, if any.
    idle: Option<Idle>,
    pub wanted: usize,
    /// Slots whose task has started but may not be healthy yet.
    pub started: usize,
    /// Slots whose task is running and healthy.
    pub running: usize,
    pub completed: usize,
    /// Slots whose task is pulling its image or creating its container.
    preparing: usize,
    /// Running tasks that have been asked to stop.
    stopping: usize,
    /// Number of tasks that have failed so far.
    failures: usize,
    /// Number of failures that will not go away by waiting. If the service uses the Compose lifecycle, a
    /// process exit is not counted. The process may have exited only because a dependency was not ready yet.
    hard_failures: usize,
    /// Slots whose task has been restarted.
    restarted: usize,
    /// Restarted slots that are waiting out the restart delay.
    restarting: usize,
    lost: usize,
    paused: usize,
    unhealthy: usize,
    stopped_by_user: usize,
    is_compose: bool,
    /// Whether the last write replaced the tasks without changing the spec.
    pub has_same_spec: bool,
    /// Whether a required task has no suitable node.
    pub is_unschedulable: bool,
    /// Number of tasks that have failed and will not be restarted.
    final_failures: usize,
    /// Whether the process has exited and a deployment should run it again.
    has_exited: bool,
    update: Option<UpdateState>,
    awaits_promotion: bool,
    /// The progress of a stateful service's plan.
    rollout: Rollout,
    /// Another plan that may keep the service from settling.
    busy_plan: Option<String>,
    /// If the deployment has marked the service as failed, the reason for the failure.
    pub verdict: Option<&'static str>,
    /// The most recent task error.
    pub error: String,
    /// The task that reported `error`.
    pub task: TaskId,
    /// Short explanation of why a started task is not ready yet.
    readiness: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Idle {
    ScheduledJob,
    ScaledToZero,
}

impl ServiceState {
    /// Summarizes a service and its tasks. The result of the last update counts only if this deployment
    /// changed the service (`is_changed`). `has_older_data` says that it has rolled the data back.
    pub fn new(state: &State, service: &Service, is_changed: bool, has_older_data: bool) -> Self {
        let spec = &service.spec;
        if is_transient(spec) && !spec.is_stopped() {
            return Self { idle: Some(Idle::ScheduledJob), ..Self::default() };
        }
        let by_node = spec.mode.is_by_node();
        // Do not wait for a global service's tasks on nodes that are down.
        let is_down = |id: &NodeId| state.node(id).is_some_and(|node| node.status.state == NodeState::Down);
        let tasks = state.tasks_of_service(&service.id).map(AsRef::as_ref);
        let tasks: Vec<&Task> =
            tasks.filter(|task| spec.mode != ServiceMode::Global || !is_down(&task.node_id)).collect();
        let since_start: Vec<&Task> =
            tasks.iter().copied().filter(|task| !service.has_stopped(task)).collect();
        let slots = current_tasks(service, &since_start);
        let is_compose = service.lifecycle().is_compose();
        let current = || slots.iter().flatten().copied();
        // The task's node was drained or no longer meets the constraints.
        let has_left = |task: &Task| {
            if task.is_stopped_by_user() {
                return !can_refill(state, service, task);
            }
            by_node
                && task.desired_state == TaskState::Shutdown
                && matches!(task.status.state, TaskState::Running | TaskState::Shutdown)
        };
        let newest: Vec<&Task> =
            slots.iter().filter_map(|slot| slot.last().copied()).filter(|task| !has_left(task)).collect();
        // A run-once task on a down node is never replaced.
        let is_lost = |task: &Task| {
            task.spec.lifecycle == Lifecycle::Once && has_started(task) && is_down(&task.node_id)
        };
        let count = |holds: &dyn Fn(&Task) -> bool| newest.iter().filter(|task| holds(task)).count();
        let wanted = match (spec.mode, current_replicas(service)) {
            _ if spec.is_stopped() => 0,
            (ServiceMode::ReplicatedJob { total_completions: number, .. }, _) | (_, Some(number)) => {
                usize::try_from(number).unwrap_or(usize::MAX)
            }
            _ => newest.len().max(1),
        };
        let update = service.update_status.as_ref().map(|status| status.state);
        // A failed candidate never becomes the deployed version, whichever deployment started it.
        let verdict = update
            .filter(|_| is_changed || service.staged_update.is_some())
            .and_then(|update| verdict(service, update, has_older_data));
        // Search all tasks, because tasks of a rolled-back version are no longer current.
        let erring: Vec<&Task> = if verdict.is_some() || update == Some(UpdateState::RollbackStarted) {
            tasks.clone()
        } else {
            current().collect()
        };
        let erring = erring
            .into_iter()
            .filter(|task| !task.status.err.is_empty())
            .max_by_key(|task| task.status.timestamp);
        let restarts = spec
            .task_template
            .restart_policy
            .as_ref()
            .is_none_or(|it| it.condition != Some(RestartCondition::Never));
        let mut this = Self {
            idle: (wanted == 0 && !spec.is_stopped()).then_some(Idle::ScaledToZero),
            wanted,
            started: count(&|task| has_started(task) && !is_stopping(task) && !task.is_stopped_by_user()),
            running: count(&|task| {
                task.status.state == TaskState::Running
                    && !is_stopping(task)
                    && task.status.condition.is_none()
                    && !is_lost(task)
            }),
            completed: count(&|task| task.status.state == TaskState::Complete),
            preparing: count(&|task| task.status.state == TaskState::Preparing),
            stopping: tasks
                .iter()
                .filter(|task| {
                    has_started(task) && (wanted == 0 || is_stopping(task)) && !is_down(&task.node_id)
                })
                .count(),
            failures: current().filter(|task| has_failed(task)).count(),
            hard_failures: current()
                .filter(|task| has_failed(task) && !(is_compose && task.may_have_run()))
                .count(),
            restarted: count(&|task| task.restart_count > 0),
            restarting: count(&|task| task.restart_count > 0 && task.status.state < TaskState::Starting),
            lost: count(&is_lost),
            paused: count(&Task::is_paused),
            unhealthy: count(&Task::is_unhealthy),
            stopped_by_user: count(&Task::is_stopped_by_user),
            is_compose,
            has_same_spec: is_changed
                && service
                    .previous_spec
                    .as_deref()
                    .is_some_and(|previous| is_unchanged(previous, spec, str::to_owned)),
            // A restart stops the task and creates its successor in one batch.
            final_failures: count(&|task| has_failed(task) && task.desired_state == TaskState::Shutdown),
            update,
            awaits_promotion: service.awaits_promotion(),
            rollout: rollout(service),
            busy_plan: busy_plan(service),
            verdict,
            error: erring.map(|task| task.status.err.clone()).unwrap_or_default(),
            task: erring.map(|task| task.id.clone()).unwrap_or_default(),
            readiness: readiness(service),
            ..Self::default()
        };
        let unreachable = tasks.iter().find(|task| has_started(task) && is_down(&task.node_id));
        if spec.is_stopped()
            && let Some(node) = unreachable.and_then(|task| state.node(&task.node_id))
        {
            this.verdict = Some(
                "the service's container may still be running. The container will be stopped when its node \
                 reconnects",
            );
            this.error = format!("node {} is down", node.description.hostname);
        }
        let pending = count(&|task| task.status.state <= TaskState::Pending && !task.status.err.is_empty());
        let is_nowhere = by_node && wanted > 0 && newest.is_empty() && !this.is_updating();
        this.is_unschedulable = is_nowhere || (pending > 0 && this.running + this.completed < wanted);
        this.has_exited = this.completed > 0
            && (is_compose || restarts && !spec.mode.is_job() && this.started + this.preparing == 0);
        this
    }

    /// Returns whether an update or rollback is in progress.
    pub fn is_updating(&self) -> bool {
        self.update.is_some_and(UpdateState::is_going_on)
    }

    /// Returns whether no update is in progress and all desired tasks are running or complete. A stopped
    /// service is settled once all of its tasks have exited.
    pub fn is_settled(&self) -> bool {
        !self.is_updating()
            && self.rollout == Rollout::Done
            && (self.wanted > 0 || self.stopping == 0)
            && self.running + self.completed >= self.wanted
    }

    /// Returns whether a deployment should restart a failed service whose spec has not changed. A restart can
    /// help because the cause of the failure may have been fixed in the meantime.
    pub fn needs_restart(&self) -> bool {
        // With the Compose lifecycle, a repeatedly failing update may never finish on its own. Started
        // containers are left alone because they may be migrating data.
        let is_failing = match self.is_compose {
            true => self.failures + self.restarting > 0 && self.started + self.completed < self.wanted,
            false => self.failures > 0 && !self.is_settled() && !self.is_updating(),
        };
        self.has_exited || self.stopped_by_user > 0 || is_failing
    }

    /// Returns whether the service uses the Compose lifecycle and has a container that is not running.
    /// Compose starts such containers on every `up`, even with `--no-recreate`.
    pub fn needs_start(&self) -> bool {
        self.is_compose && self.needs_restart()
    }

    /// Returns whether some containers run, and all others were stopped by a user or have ended for good.
    pub fn is_partly_stopped(&self) -> bool {
        let stopped = self.stopped_by_user + self.completed + self.final_failures;
        self.needs_start() && !self.is_updating() && self.started > 0 && self.started + stopped >= self.wanted
    }

    /// Returns whether the service uses the Compose lifecycle and a task has been restarted.
    pub fn has_restarted(&self) -> bool {
        self.is_compose && self.restarted > 0
    }

    /// If the service has a problem from which it may still recover, returns a description of the problem.
    /// The deployment reports this description as the failure reason once the deadline has passed.
    pub fn timeout_verdict(&self) -> Option<&'static str> {
        if self.stopped_by_user > 0 {
            Some("it was stopped during the deployment")
        } else if self.paused > 0 {
            Some("it is paused; run `gantry compose unpause` to resume it")
        } else if self.lost > 0 {
            Some("its node is down")
        } else if self.unhealthy > 0 {
            Some("the service did not become healthy in time and was left running")
        } else {
            (self.is_compose && self.restarting > 0)
                .then_some("it was still restarting when the timeout expired")
        }
    }

    /// Returns the reason if the service has failed permanently.
    pub fn failure(&self) -> Option<String> {
        if let Rollout::Failed(reason) = &self.rollout {
            return Some(reason.clone());
        }
        let keeps_failing = self.hard_failures >= MAX_TASK_FAILURES && self.running < self.wanted;
        // During an update, the update's own failure policy applies.
        let has_failed = !self.is_updating() && (self.final_failures > 0 || keeps_failing);
        match (self.verdict, self.error.as_str()) {
            (Some(verdict), "") => Some(verdict.to_owned()),
            (Some(verdict), error) => Some(format!("{verdict}: {error}")),
            (None, _) if !has_failed => None,
            (None, "") => Some("it is not running".to_owned()),
            (None, error) => Some(error.to_owned()),
        }
    }

    /// Returns a short progress message. With `is_slow`, includes the cause of the delay.
    pub fn describe(&self, is_slow: bool) -> String {
        let Self { wanted, running, completed, .. } = *self;
        let error = if self.error.is_empty() { String::new() } else { format!(" ({})", self.error) };
        let state = match self.idle {
            Some(Idle::ScheduledJob) => "job ready (see `gantry job ls`)".to_owned(),
            _ if self.update == Some(UpdateState::RollbackStarted) => {
                format!("the new version failed, rolling back{error}")
            }
            _ if self.failure().is_some() => "failed".to_owned(),
            _ if let Rollout::Running(step) = &self.rollout => step.clone(),
            _ if let Some(plan) = self.busy_plan.as_ref().filter(|_| !self.is_settled()) => {
                format!("waiting for {plan}")
            }
            _ if self.is_updating() => format!("updating{error}"),
            _ if self.awaits_promotion && self.is_settled() => "awaiting promotion".to_owned(),
            _ if wanted == 0 && self.stopping > 0 => "stopping".to_owned(),
            Some(Idle::ScaledToZero) => "up to date (scaled to zero)".to_owned(),
            None if wanted == 0 => "stopped".to_owned(),
            None if running >= wanted && wanted == 1 => "running".to_owned(),
            None if running >= wanted => format!("running, {running} containers"),
            None if self.is_settled() => "done".to_owned(),
            None if wanted == 1 => format!("starting{error}"),
            None => format!("starting, {} of {wanted} running{error}", running + completed),
        };
        if is_slow && self.preparing > 0 {
            format!("{state}, {} waiting for the image", self.preparing)
        } else if self.failure().is_some() {
            state
        } else if is_slow && self.is_compose && self.unhealthy > 0 {
            format!("{state}: it is unhealthy, and by default has a minute to recover")
        } else if is_slow && self.started > running && !self.readiness.is_empty() && !self.is_settled() {
            format!("{state}: {}", self.readiness)
        } else {
            state
        }
    }
}

/// Returns the tasks that match the current service spec, grouped by slot and sorted oldest first.
///
/// A finished task is excluded if a task with a different template ran later in the same slot. This rule
/// matters after a rollback, when old tasks match the spec again. Without the rule, a one-off task such as a
/// database migration would count as complete and would not run again.
fn current_tasks<'t>(service: &Service, tasks: &[&'t Task]) -> Vec<Vec<&'t Task>> {
    let mut slots: BTreeMap<SlotKey, Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        slots.entry(task.slot_key()).or_default().push(task);
    }
    let current = |mut slot: Vec<&'t Task>| {
        slot.sort_by_key(|task| task.created_at);
        let others = slot.iter().filter(|task| !is_up_to_date(service, task));
        let superseded_before = others.map(|task| task.spec_version).max().unwrap_or(0);
        let is_history =
            |task: &Task| task.status.state.is_terminal() && task.spec_version < superseded_before;
        slot.retain(|task| is_up_to_date(service, task) && !is_history(task));
        slot
    };
    slots.into_values().map(current).collect()
}

fn has_started(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Starting | TaskState::Running)
}

fn is_stopping(task: &Task) -> bool {
    matches!(task.desired_state, TaskState::Shutdown | TaskState::Remove)
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected | TaskState::Orphaned)
}

fn readiness(service: &Service) -> String {
    let Some(container) = &service.spec.task_template.container_spec else { return String::new() };
    let ports: Vec<String> = container.ready_ports.iter().map(ToString::to_string).collect();
    match &container.healthcheck {
        Some(check) => {
            let or = |value: i64, default: i64| if value > 0 { value } else { default };
            let attempts = or(check.interval, 30_000_000_000).saturating_mul(or(check.retries, 3));
            let seconds = (check.start_period.saturating_add(attempts) / 1_000_000_000).max(1);
            format!("its health check has not passed. It counts as unhealthy after about {seconds}s")
        }
        None if ports.is_empty() => String::new(),
        None => format!("nothing is listening on port {} yet", ports.join(", ")),
    }
}

fn verdict(service: &Service, update: UpdateState, has_older_data: bool) -> Option<&'static str> {
    let action = service.spec.update_config.as_ref().map(UpdateConfig::failure_action);
    match update {
        UpdateState::Paused if service.awaits_promotion() => None,
        UpdateState::Paused
            if service.lifecycle().is_compose() && action == Some(FailureAction::Rollback) =>
        {
            Some(match has_older_data {
                // A plain rollback would run the newer version on that data.
                true => "the restored version failed",
                false => "the new version failed; run `gantry rollback` to restore the previous version",
            })
        }
        UpdateState::Paused => Some("the update failed and is paused"),
        UpdateState::RollbackPaused => Some("both the update and the rollback failed"),
        UpdateState::RollbackCompleted => Some("the new version failed and was rolled back"),
        UpdateState::Updating | UpdateState::RollbackStarted | UpdateState::Completed => None,
    }
}
