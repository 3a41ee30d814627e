//! The steps of a deployment that take a snapshot of the data, or return to one.
//!
//! ```text
//! Snapshot ─────────────────────────────────────────────────▶ ReleasePorts
//! CopyData ──▶ StopServices ──▶ SwapData ──▶ RestoreAddons ─▶ ReleasePorts
//!    └──────────────┴──────────────┴──────────────┴─ error ─▶ RevertData ──▶ failed
//! ```

use super::{Step, Timers};
use crate::application::{releases, services, snapshot};
use crate::change::Change;
use crate::edit::service_switched;
use crate::index::holds_resources;
use crate::object::{Object, ObjectRef};
use crate::plan_spec::RESTORE;
use crate::plans;
use crate::state::State;
use gantry_model::backup::RestoreTarget;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::job::is_transient;
use gantry_model::node::NodeState;
use gantry_model::operation_status::OperationState;
use gantry_model::plan::{Action, Operation, OperationKind, Plan, PlanRequest, PlanState};
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskState, TaskStatus};
use gantry_resources::application::{Application, Stage};
use gantry_resources::release::Release;
use gantry_resources::snapshot::DataSnapshot;
use jiff::SignedDuration;
use std::sync::Arc;

/// How long the nodes may copy data, unless the deployment has a deadline.
const COPY_TIMEOUT: SignedDuration = SignedDuration::from_hours(1);
/// How long any other step may take, during which the services are stopped.
const STEP_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(2);

enum Progress {
    Waiting,
    Done,
    Failed(String),
}

/// Returns the next change on the way to deleting a task.
pub(super) fn removal(state: &State, id: &TaskId) -> Option<Change> {
    match state.task(id)? {
        task if task.status.state.is_terminal() => Some(Change::delete(ObjectRef::Task(id.clone()))),
        task => (task.desired_state < TaskState::Remove)
            .then(|| Change::Desire { task: id.clone(), state: TaskState::Remove }),
    }
}

/// Returns the tasks that the canceled deployments of an application have left.
pub(super) fn abandoned_tasks<'s>(state: &'s State, name: &str) -> Vec<&'s TaskId> {
    let deployments =
        state.resources().get::<Application>(name).into_iter().flat_map(|it| &it.status.deployments);
    let ended = deployments.filter(|deployment| deployment.state != OperationState::Running);
    ended.flat_map(|deployment| &deployment.tasks).filter(|id| state.task(id).is_some()).collect()
}

fn is_down(state: &State, node: &NodeId) -> bool {
    state.node(node).is_none_or(|node| node.status.state == NodeState::Down)
}

impl Step<'_> {
    fn name(&self) -> String {
        self.application.metadata.name.clone()
    }

    /// Returns the snapshot of the release that is being deployed. If it has no ID yet, stores one and
    /// returns `None`, because a second write to the release in this batch would expect a stale version.
    fn snapshot(&mut self) -> Option<DataSnapshot> {
        let snapshot = self.edit_snapshot(|_| ());
        self.plan.changes.is_empty().then_some(snapshot)
    }

    fn edit_snapshot(&mut self, change: impl FnOnce(&mut DataSnapshot)) -> DataSnapshot {
        let all = releases(&self.state, &self.application.metadata.name);
        let Some(release) = all.into_iter().find(|it| Some(it.spec.number) == self.status.release) else {
            return DataSnapshot::default();
        };
        let mut snapshot = release.spec.snapshot.clone().unwrap_or_default();
        if snapshot.id.is_empty() {
            // Nobody can create a volume with the name of a copy in advance.
            let random = String::from_iter(self.ids.resource().as_str().chars().take(6));
            snapshot.id = format!("{}-{random}", self.now.strftime("%Y%m%dT%H%M%SZ"));
        }
        change(&mut snapshot);
        if release.spec.snapshot.as_ref() != Some(&snapshot) {
            let edited =
                release.raw.with_spec(&Release { snapshot: Some(snapshot.clone()), ..release.spec.clone() });
            self.extend(vec![Change::replace(edited.into())]);
        }
        snapshot
    }

    fn has_timed_out(&mut self, timers: &mut Timers) -> bool {
        let stage = self.status.stage;
        let since = timers.stage.filter(|(timed, _)| *timed == stage).map_or(self.now, |(_, since)| since);
        timers.stage = Some((stage, since));
        self.has_passed(match stage {
            Stage::Snapshot | Stage::CopyData => {
                self.application.spec.deadline.unwrap_or(since + COPY_TIMEOUT)
            }
            _ => since + STEP_TIMEOUT,
        })
    }

    /// Runs an operation on each node that has a part of the snapshot.
    fn run_on_nodes(
        &mut self,
        snapshot: &DataSnapshot,
        kind: &OperationKind,
        timers: &mut Timers,
    ) -> Progress {
        let has_timed_out = self.has_timed_out(timers);
        if self.status.tasks.is_empty() {
            return self.create_tasks(snapshot, kind);
        }
        let outcome = |id: &TaskId| {
            let Some(task) = self.state.task(id) else {
                return Progress::Failed("its task was removed".to_owned());
            };
            let node = self.state.hostname(&task.node_id);
            match task.status.state {
                TaskState::Complete => Progress::Done,
                state if state.is_terminal() => {
                    Progress::Failed(format!("on node {node}: {}", task.status.err))
                }
                _ if is_down(&self.state, &task.node_id) => Progress::Failed(format!("node {node} is down")),
                _ if has_timed_out => Progress::Failed(format!("timed out on node {node}")),
                _ => Progress::Waiting,
            }
        };
        // The other nodes finish first, so that a node that is down keeps none from reverting.
        let outcomes = Vec::from_iter(self.status.tasks.iter().map(outcome));
        if outcomes.iter().any(|it| matches!(it, Progress::Waiting)) {
            return Progress::Waiting;
        }
        let tasks = std::mem::take(&mut self.status.tasks);
        self.extend(tasks.iter().filter_map(|id| removal(&self.state, id)).collect());
        outcomes.into_iter().find(|it| matches!(it, Progress::Failed(_))).unwrap_or(Progress::Done)
    }

    fn create_tasks(&mut self, snapshot: &DataSnapshot, kind: &OperationKind) -> Progress {
        if snapshot.nodes.is_empty() {
            return Progress::Done;
        }
        // A task belongs to a service. A transient job would remove it.
        let all = services(&self.state, &self.application.metadata.name);
        let Some(service) = all.filter(|it| !is_transient(&it.spec)).min_by_key(|it| &it.id).cloned() else {
            return Progress::Failed("the application has only jobs".to_owned());
        };
        for (node, data) in &snapshot.nodes {
            let operation = Operation {
                host: TaskId::default(),
                volumes: Vec::from_iter(data.volumes.keys().cloned()),
                kind: kind.clone(),
                host_paths: data.host_paths.clone(),
                is_recovery: false,
                archive_restore_command: None,
                env: Vec::new(),
                repository: None,
            };
            let now = Some(self.now.into());
            let task = Task {
                id: self.ids.task(),
                created_at: now,
                updated_at: now,
                service_id: service.id.clone(),
                service_name: service.spec.name.clone(),
                node_id: node.clone(),
                status: TaskStatus { timestamp: now, state: TaskState::Assigned, ..TaskStatus::default() },
                desired_state: TaskState::Complete,
                operation: Some(Box::new(operation)),
                ..Task::default()
            };
            self.status.tasks.push(task.id.clone());
            self.extend(vec![Change::create(Object::Task(Box::new(task)))]);
        }
        Progress::Waiting
    }

    fn finish_snapshot(&mut self) {
        let now = self.now.into();
        self.edit_snapshot(|snapshot| {
            snapshot.taken_at = Some(now);
            snapshot.point_in_time.get_or_insert(now);
        });
        self.status.stage = Stage::ReleasePorts;
    }

    pub(super) fn take_snapshot(&mut self, timers: &mut Timers) {
        let (Some(snapshot), application) = (self.snapshot(), self.name()) else { return };
        let expired = snapshot::expired(&self.state, &application);
        match self.run_on_nodes(
            &snapshot,
            &OperationKind::TakeSnapshot { application, id: snapshot.id.clone(), expired },
            timers,
        ) {
            Progress::Waiting => {}
            Progress::Done => self.finish_snapshot(),
            Progress::Failed(reason) => {
                self.status.state = OperationState::Failed;
                self.status.error = format!("nothing was deployed, because the snapshot failed: {reason}");
            }
        }
    }

    /// Advances a rollback with data. The data that it sets aside is the snapshot of its own release.
    pub(super) fn replace_data(&mut self, timers: &mut Timers) {
        let (Some(own), stage) = (self.snapshot(), self.status.stage) else { return };
        let restore = own.id.clone();
        let progress = match stage {
            Stage::CopyData => {
                let DataSnapshot { id, is_set_aside, .. } =
                    self.application.spec.restored_snapshot.clone().unwrap_or_default();
                let kind =
                    OperationKind::StageSnapshot { application: self.name(), id, is_set_aside, restore };
                self.run_on_nodes(&own, &kind, timers)
            }
            Stage::StopServices => self.stop_services(timers),
            Stage::RestoreAddons => self.restore_addons(&own, timers),
            // A user may have started a service, or a node may have come back with its containers.
            _ if self.status.has_swapped
                && self.status.tasks.is_empty()
                && matches!(self.stop_services(timers), Progress::Waiting) =>
            {
                Progress::Waiting
            }
            Stage::SwapData => self.run_on_nodes(&own, &OperationKind::Swap(restore), timers),
            _ if timers.retry_at.is_some_and(|at| !self.has_passed(at)) => Progress::Waiting,
            _ => self.run_on_nodes(&own, &OperationKind::Revert(restore), timers),
        };
        match (progress, stage) {
            (Progress::Waiting, _) => {}
            (Progress::Done, Stage::CopyData) => self.status.stage = Stage::StopServices,
            (Progress::Done, Stage::StopServices) => {
                let now = self.now.into();
                self.edit_snapshot(|snapshot| snapshot.point_in_time = Some(now));
                (self.status.stage, self.status.has_swapped) = (Stage::SwapData, true)
            }
            (Progress::Done, Stage::SwapData) if !own.addons.is_empty() => {
                self.status.stage = Stage::RestoreAddons
            }
            (Progress::Done, Stage::SwapData | Stage::RestoreAddons) => self.finish_snapshot(),
            (Progress::Done, _) => self.restart_services(&own),
            (Progress::Failed(_), Stage::RevertData) if !self.status.has_swapped => {
                self.restart_services(&own)
            }
            (Progress::Failed(reason), Stage::RevertData) if self.has_timed_out(timers) => {
                self.status.state = OperationState::Failed;
                self.status.error += &format!(
                    ". The services stay stopped, because some data may have been replaced and could not be put \
                     back: {reason}. Fix the cause and roll back again"
                );
            }
            (Progress::Failed(_), Stage::RevertData) => timers.retry_at = Some(self.now + RETRY_DELAY),
            (Progress::Failed(reason), _) => {
                self.status.error = format!("the data could not be rolled back: {reason}");
                self.status.stage = Stage::RevertData;
            }
        }
    }

    /// Returns the plan with which this rollback restores an add-on, once it has started.
    fn restore_plan<'s>(&self, addon: &'s Service, own: &DataSnapshot) -> Option<&'s Plan> {
        let time = self.application.spec.restored_snapshot.as_ref()?.point_in_time?;
        let plan = addon
            .plan(RESTORE)
            .filter(|it| own.point_in_time.is_some() && it.started_at >= own.point_in_time)?;
        let target = plan.steps.iter().find_map(|step| match &step.action {
            Action::Execute(kind) => Some(kind.restored()?.target),
            _ => None,
        });
        (target == Some(RestoreTarget::Time(time))).then_some(plan)
    }

    /// Restores one add-on after the other. A restore that fails undoes itself.
    fn restore_addons(&mut self, own: &DataSnapshot, timers: &mut Timers) -> Progress {
        let time = self.application.spec.restored_snapshot.as_ref().and_then(|it| it.point_in_time);
        let (state, has_timed_out) = (self.state.clone(), self.has_timed_out(timers));
        for service in own.addons.keys().filter_map(|id| state.service(id)) {
            let name = &service.spec.name;
            let failed = |reason: &str| Progress::Failed(format!("service {name}: {reason}"));
            let backup = time.and_then(|time| crate::backup::at(&state, service, time));
            match (self.restore_plan(service, own), backup) {
                (Some(plan), _) if plan.state == PlanState::Complete => {}
                // A plan that makes progress has a timeout of its own.
                (Some(plan), _) if plan.state == PlanState::Running && !service.spec.is_stopped() => {
                    return Progress::Waiting;
                }
                (Some(plan), _) if matches!(plan.state, PlanState::Running | PlanState::Paused) => {
                    return if has_timed_out {
                        failed("it is stopped, or its restore is paused")
                    } else {
                        Progress::Waiting
                    };
                }
                (Some(plan), _) => return failed(&plan.message),
                (None, None) => return failed("it has no backup"),
                (None, Some(backup)) => {
                    return match plans::apply(&state, name, &PlanRequest::Restore(backup), self.now) {
                        Ok(changes) => {
                            self.extend(changes);
                            Progress::Waiting
                        }
                        Err(error) => failed(&error.to_string()),
                    };
                }
            }
        }
        Progress::Done
    }

    fn switch(&mut self, service: &Service, runs: bool) {
        let switched = service_switched(service, runs, self.now);
        self.extend(vec![Change::replace(Object::Service(Box::new(switched)))]);
    }

    fn stop_services(&mut self, timers: &mut Timers) -> Progress {
        let all = Vec::from_iter(services(&self.state, &self.application.metadata.name).cloned());
        // Any change to the spec of a job that runs to completion would run it again.
        for service in all.iter().filter(|it| !it.spec.is_stopped() && !it.spec.mode.is_job()) {
            self.switch(service, false);
            self.status.stopped.insert(service.id.clone());
        }
        let has_timed_out = self.has_timed_out(timers);
        let may_run = |task: &Arc<Task>| holds_resources(task) && !is_down(&self.state, &task.node_id);
        match all.iter().find(|service| self.state.tasks_of_service(&service.id).any(may_run)) {
            Some(service) if has_timed_out => {
                Progress::Failed(format!("service {} has not stopped", service.spec.name))
            }
            None if self.plan.changes.is_empty() => Progress::Done,
            _ => Progress::Waiting,
        }
    }

    fn restart_services(&mut self, own: &DataSnapshot) {
        self.status.state = OperationState::Failed;
        let is_rewound = |it: &Plan| it.state == PlanState::Complete || it.is_unfinished();
        let addons = own.addons.keys().filter_map(|id| self.state.service(id));
        let rewound = addons.filter(|it| self.restore_plan(it, own).is_some_and(is_rewound));
        let names = Vec::from_iter(rewound.map(|it| it.spec.name.as_str())).join(", ");
        if let Some(time) = own.point_in_time.filter(|_| !names.is_empty()) {
            self.status.error += &format!(
                ". The services stay stopped, because {names} may have the older data. Fix the cause and roll back \
                 again, or run `gantry backup restore --time {} SERVICE` and start them",
                time.timestamp()
            );
            return;
        }
        for id in std::mem::take(&mut self.status.stopped) {
            self.state.service(&id).cloned().iter().for_each(|service| self.switch(service, true));
        }
        self.status.error += ". The application has its previous data and version";
    }
}
