//! The state of one service as a deployment sees it: how many of its tasks run, have completed, or cannot run.

use crate::state::State;
use crate::status::is_up_to_date;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::job::is_transient;
use gantry_model::node::NodeState;
use gantry_model::service::{
    FailureAction, Lifecycle, RestartCondition, Service, ServiceMode, UpdateConfig, UpdateState,
};
use gantry_model::task::{Task, TaskState};
use gantry_resources::application::is_unchanged;
use std::collections::BTreeMap;

/// A service has failed after this many of its tasks have.
const MAX_TASK_FAILURES: usize = 3;

/// The state of a service with its current spec. The counts are of slots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceState {
    /// What its tasks being absent means.
    idle: Option<Idle>,
    pub wanted: usize,
    /// Started, but perhaps not healthy yet.
    pub started: usize,
    /// Started and healthy.
    pub running: usize,
    pub completed: usize,
    /// Waiting for their image or their container.
    preparing: usize,
    /// Tasks that still run, but are to stop.
    stopping: usize,
    /// Tasks that have failed so far.
    failures: usize,
    /// Those of them whose failure will not go away by waiting. With Compose's lifecycle, a program that exits may
    /// just be waiting for a dependency.
    hard_failures: usize,
    /// Slots whose task is a restart.
    restarted: usize,
    /// Those of them that wait for the restart delay.
    restarting: usize,
    lost: usize,
    paused: usize,
    unhealthy: usize,
    stopped_by_user: usize,
    is_compose: bool,
    /// Whether its last write left the spec as it was, and only replaced the tasks.
    pub has_same_spec: bool,
    /// Whether a task is missing for which there is no node.
    pub is_unschedulable: bool,
    /// Whether a task has failed and will not be restarted.
    has_final_failure: bool,
    /// Whether its program has exited, and a deployment is to run it again.
    has_exited: bool,
    update: Option<UpdateState>,
    /// Why the deployment has given up on it.
    pub verdict: Option<&'static str>,
    /// The latest error of a task.
    error: String,
    /// That task.
    pub task: TaskId,
    /// What a started task still lacks, in a few words.
    readiness: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Idle {
    ScheduledJob,
    ScaledToZero,
}

impl ServiceState {
    /// Reads a service and its tasks. The result of its last update counts only if `is_changed` by this deployment.
    pub fn new(state: &State, service: &Service, is_changed: bool) -> Self {
        let spec = &service.spec;
        if is_transient(spec) && !spec.is_stopped() {
            return Self { idle: Some(Idle::ScheduledJob), ..Self::default() };
        }
        let by_node = matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob);
        // Nobody waits for the task of a global service on a node that is down.
        let is_down = |id: &NodeId| state.node(id).is_some_and(|node| node.status.state == NodeState::Down);
        let tasks = state.tasks_of_service(&service.id).map(AsRef::as_ref);
        let tasks: Vec<&Task> =
            tasks.filter(|task| spec.mode != ServiceMode::Global || !is_down(&task.node_id)).collect();
        let since_start: Vec<&Task> =
            tasks.iter().copied().filter(|task| !service.has_stopped(task)).collect();
        let slots = current_tasks(service, &since_start, by_node);
        let is_compose = service.lifecycle().is_compose();
        let current = || slots.iter().flatten().copied();
        // The node of such a task is drained, or no longer meets the constraints.
        let has_left = |task: &Task| {
            by_node
                && !task.is_stopped_by_user()
                && task.desired_state == TaskState::Shutdown
                && matches!(task.status.state, TaskState::Running | TaskState::Shutdown)
        };
        let newest: Vec<&Task> =
            slots.iter().filter_map(|slot| slot.last().copied()).filter(|task| !has_left(task)).collect();
        // No other task takes the place of such a one.
        let is_lost = |task: &Task| {
            task.spec.lifecycle == Lifecycle::Once && has_started(task) && is_down(&task.node_id)
        };
        let count = |holds: &dyn Fn(&Task) -> bool| newest.iter().filter(|task| holds(task)).count();
        let wanted = match (spec.mode, service.replicas()) {
            _ if spec.is_stopped() => 0,
            (ServiceMode::ReplicatedJob { total_completions: number, .. }, _) | (_, Some(number)) => {
                usize::try_from(number).unwrap_or(usize::MAX)
            }
            _ => newest.len().max(1),
        };
        let update = service.update_status.as_ref().map(|status| status.state);
        let verdict = update.filter(|_| is_changed).and_then(|update| verdict(service, update));
        // The tasks of a version that was rolled back are no longer current.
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
            has_final_failure: count(&|task| has_failed(task) && task.desired_state == TaskState::Shutdown)
                > 0,
            update,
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
            this.verdict = Some("its container may still run, and is stopped when its node is back");
            this.error = format!("node {} is down", node.description.hostname);
        }
        let pending = count(&|task| task.status.state <= TaskState::Pending && !task.status.err.is_empty());
        let is_nowhere = by_node && wanted > 0 && newest.is_empty() && !this.is_updating();
        this.is_unschedulable = is_nowhere || (pending > 0 && this.running + this.completed < wanted);
        this.has_exited = this.completed > 0
            && (is_compose || restarts && !spec.mode.is_job() && this.started + this.preparing == 0);
        this
    }

    /// Whether an update or a rollback is in progress.
    pub fn is_updating(&self) -> bool {
        self.update.is_some_and(UpdateState::is_going_on)
    }

    /// Whether all tasks run or have completed, and a stopped service has none left.
    pub fn is_settled(&self) -> bool {
        !self.is_updating()
            && (self.wanted > 0 || self.stopping == 0)
            && self.running + self.completed >= self.wanted
    }

    /// Whether a deployment should start it again although its spec is unchanged. The cause may be gone by now.
    pub fn needs_restart(&self) -> bool {
        // With Compose's lifecycle, an update that keeps failing may never end by itself. A container that has started
        // is left alone, because it may be migrating its data.
        let is_failing = match self.is_compose {
            true => self.failures + self.restarting > 0 && self.started + self.completed < self.wanted,
            false => self.failures > 0 && !self.is_settled() && !self.is_updating(),
        };
        self.has_exited || self.stopped_by_user > 0 || is_failing
    }

    /// Whether it has Compose's lifecycle and a container that does not run. Compose starts those at each `up`, also
    /// with `--no-recreate`.
    pub fn needs_start(&self) -> bool {
        self.is_compose && self.needs_restart()
    }

    /// Whether a task of it has failed and was restarted.
    pub fn has_restarted(&self) -> bool {
        self.is_compose && self.restarted > 0
    }

    /// Returns the verdict for the case that it does not recover in time, if something is wrong that may still pass.
    pub fn timeout_verdict(&self) -> Option<&'static str> {
        if self.stopped_by_user > 0 {
            Some("it was stopped during the deployment")
        } else if self.paused > 0 {
            Some("it is paused, and `gantry compose unpause` lets it continue")
        } else if self.lost > 0 {
            Some("its node is down")
        } else if self.unhealthy > 0 {
            Some("it did not become healthy in time, and keeps running")
        } else {
            (self.is_compose && self.restarting > 0)
                .then_some("it did not stay up in time, and keeps restarting")
        }
    }

    /// Returns why there is nothing to wait for any more.
    pub fn failure(&self) -> Option<String> {
        let keeps_failing = self.hard_failures >= MAX_TASK_FAILURES && self.running < self.wanted;
        // An update decides by itself when it gives up.
        let has_failed = !self.is_updating() && (self.has_final_failure || keeps_failing);
        match (self.verdict, self.error.as_str()) {
            (Some(verdict), "") => Some(verdict.to_owned()),
            (Some(verdict), error) => Some(format!("{verdict}: {error}")),
            (None, _) if !has_failed => None,
            (None, "") => Some("it does not run".to_owned()),
            (None, error) => Some(error.to_owned()),
        }
    }

    /// Describes the state in a few words. With `is_slow`, it also says what takes so long.
    pub fn describe(&self, is_slow: bool) -> String {
        let Self { wanted, running, completed, .. } = *self;
        let error = if self.error.is_empty() { String::new() } else { format!(" ({})", self.error) };
        let state = match self.idle {
            Some(Idle::ScheduledJob) => "up to date (a job: see gantry job ls)".to_owned(),
            _ if self.update == Some(UpdateState::RollbackStarted) => {
                format!("the new version failed, the old one comes back{error}")
            }
            _ if self.failure().is_some() => "failed".to_owned(),
            _ if self.is_updating() => format!("updating{error}"),
            _ if wanted == 0 && self.stopping > 0 => "stopping".to_owned(),
            Some(Idle::ScaledToZero) => "up to date (scaled to zero)".to_owned(),
            None if wanted == 0 => "stopped".to_owned(),
            None if running >= wanted && wanted == 1 => "running".to_owned(),
            None if running >= wanted => format!("running, {running} containers"),
            None if self.is_settled() => "done".to_owned(),
            None if wanted == 1 => format!("starting{error}"),
            None => format!("starting, {} of {wanted} run{error}", running + completed),
        };
        if is_slow && self.preparing > 0 {
            format!("{state}, {} get their image", self.preparing)
        } else if is_slow && self.started > running && !self.readiness.is_empty() && !self.is_settled() {
            format!("{state}: {}", self.readiness)
        } else {
            state
        }
    }
}

/// Returns the tasks of each slot that have the service's spec, oldest first.
///
/// After a rollback, tasks of the earlier release have the same template again. One that has ended does not count if
/// a task with another template followed it. Otherwise a migration would count as completed before it ran again.
fn current_tasks<'t>(service: &Service, tasks: &[&'t Task], by_node: bool) -> Vec<Vec<&'t Task>> {
    let mut slots: BTreeMap<(u64, Option<&NodeId>), Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        slots
            .entry(if by_node { (0, Some(&task.node_id)) } else { (task.slot, None) })
            .or_default()
            .push(task);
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
    match container.healthcheck {
        Some(_) => "its health check has not passed yet".to_owned(),
        None if ports.is_empty() => String::new(),
        None => format!("nothing listens yet on port {}", ports.join(", ")),
    }
}

fn verdict(service: &Service, update: UpdateState) -> Option<&'static str> {
    let action = service.spec.update_config.as_ref().map(UpdateConfig::failure_action);
    match update {
        UpdateState::Paused
            if service.lifecycle().is_compose() && action == Some(FailureAction::Rollback) =>
        {
            Some("the new version failed, and only `gantry rollback` starts the old one again")
        }
        UpdateState::Paused => Some("the update failed and is paused"),
        UpdateState::RollbackPaused => Some("neither the new version nor the old one runs"),
        UpdateState::RollbackCompleted => Some("the new version failed, and the old one is back"),
        UpdateState::Updating | UpdateState::RollbackStarted | UpdateState::Completed => None,
    }
}
