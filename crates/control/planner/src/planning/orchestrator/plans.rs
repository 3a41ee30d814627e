//! Runs the plans of a service ([`gantry_model::plan`]).
//!
//! - `build` creates the steps of most kinds of plans, and `backup` and `restore` those of the others.
//! - `step` runs one step, and `job` describes the container of a `job` step.
//! - `request` applies the commands of users.
//!
//! A service's plans take turns. While one holds a replica or runs an operation, the others wait. A plan that
//! only waits blocks no other, so that a member can be replaced while an update is waiting for it.

mod backup;
mod build;
mod job;
mod request;
mod restore;
mod step;

pub(crate) use request::recover;
pub use request::{apply, reset};

use crate::draft::Draft;
use crate::plan_spec::{BACKUP, CHECK, PlanSpecs, REPLACE, RESTORE, VERIFY, Work, timetable};
use crate::plan_status::{describe, is_interruptible, is_restoring, target};
use crate::state::State;
use gantry_model::id::ServiceId;
use gantry_model::plan::{Action, OperationKind, Plan, PlanState, PlanView, StepState};
use gantry_model::service::Service;
use gantry_model::task::TaskState;
use gantry_model::time::Time;
use std::sync::Arc;
use std::time::Duration;
use step::{Progress, Runner};

/// How long a step of a backup may wait for a replica before the backup continues with the next replica.
const BACKUP_WAIT_TIMEOUT: Duration = Duration::from_mins(10);

/// Starts the plans that are due, and advances the running ones.
pub(super) fn reconcile(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(stored) = draft.state.service(id).cloned() else { return };
    let labels = draft.state.settings(id);
    let is_invalid = matches!(labels.plans, Some(Err(_))) || matches!(labels.stateful, Some(Err(_)));
    if is_invalid || stored.plans.is_empty() && labels.plans.is_none() && labels.stateful.is_none() {
        return;
    }
    let (specs, mut service) = (labels.valid_plans().cloned(), Service::clone(&stored));
    if specs.as_ref().is_some_and(|specs| specs.backup().is_some()) {
        crate::backup::follow_volumes(draft, &service);
    }
    follow_definitions(draft, &mut service, specs.as_deref());
    follow_spec(draft, &mut service);
    for index in 0..service.plans.len() {
        advance(draft, &mut service, index);
    }
    let tasks = draft
        .state
        .tasks_and_calls(id)
        .filter(|task| task.operation.as_ref().is_some_and(|it| !it.host.is_empty()));
    let abandoned =
        tasks.filter(|task| service.plans.iter().all(|plan| plan.task_id.as_ref() != Some(&task.id)));
    for task in abandoned.map(Arc::clone).collect::<Vec<_>>() {
        draft.desire(&task, TaskState::Remove);
    }
    if service != *stored {
        draft.put_service(service);
    }
}

/// Adds and removes the plans that labels define, and starts those whose scheduled time has come.
fn follow_definitions(draft: &mut Draft<'_>, service: &mut Service, specs: Option<&PlanSpecs>) {
    service.plans.retain(|plan| {
        let is_built_in = plan.target.is_some() || plan.name == REPLACE || plan.name == RESTORE;
        is_built_in || plan.is_busy() || specs.is_some_and(|specs| specs.0.contains_key(&plan.name))
    });
    for (name, spec) in specs.iter().flat_map(|specs| &specs.0) {
        let index = position(service, name);
        let next = timetable(&spec.schedule).ok().and_then(|times| times.next(draft.now.timestamp()));
        let due = std::mem::replace(&mut service.plans[index].next_at, next.map(Time::from));
        next.into_iter().for_each(|next| draft.wake(next.into()));
        let is_requested = name == BACKUP && backup::is_requested(draft, service, index);
        let due = due.filter(|due| *due <= draft.now).or(is_requested.then_some(draft.now));
        let Some(due) = due.filter(|_| !service.spec.is_stopped()) else { continue };
        if !has_work(&draft.state, service, &spec.work) {
            continue;
        }
        let plan = &mut service.plans[index];
        plan.due_since.get_or_insert(due);
        if !matches!(plan.state, PlanState::Running | PlanState::Paused) && !plan.is_busy() {
            let steps = request::defined(&draft.state, service, &spec.work, true, draft.now);
            build::start(&mut service.plans[index], steps, draft.now);
        }
    }
}

/// Returns whether a plan whose scheduled time has come is to run.
fn has_work(state: &State, service: &Service, work: &Work) -> bool {
    match work {
        _ if state.is_recovering() => false,
        Work::Phases(_) => true,
        Work::Backup(_) => crate::backup::obstacle(state, service).is_none(),
        Work::Check | Work::Verify => crate::backup::latest(state, service).is_some(),
    }
}

/// Returns the index of the named plan, which is added if necessary.
fn position(service: &mut Service, name: &str) -> usize {
    service.plans.iter().position(|plan| plan.name == name).unwrap_or_else(|| {
        service.plans.push(Plan { name: name.to_owned(), ..Plan::default() });
        service.plans.len() - 1
    })
}

/// Starts the plan that makes a stateful service's members match its spec. A service has one such plan, which
/// is replaced when the spec changes.
fn follow_spec(draft: &mut Draft<'_>, service: &mut Service) {
    let Some(spec) = draft.state.settings(&service.id).valid_stateful().cloned() else { return };
    let index = service.plans.iter().position(|plan| plan.target.is_some());
    let old = index.map(|index| service.plans[index].clone()).filter(Plan::is_unfinished);
    if service.spec.is_stopped() || old.as_ref().is_some_and(|old| old.target == Some(target(service))) {
        return;
    }
    if let Some(old) = &old {
        if !is_interruptible(old) {
            return;
        }
        // The plan was still waiting for a node for this member, so the other members do not know it.
        service.members.retain(|member| !old.held.contains(&member.slot));
    }
    let Some((name, steps)) = build::rollout(draft, service, &spec, old.as_ref()) else {
        if let Some(index) = index.filter(|_| old.is_some()) {
            cancel(&mut service.plans[index], "the service has changed");
        }
        return;
    };
    let mut plan = Plan { name: name.to_owned(), target: Some(target(service)), ..Plan::default() };
    build::start(&mut plan, steps, draft.now);
    if old.is_some_and(|old| old.state == PlanState::Paused) {
        plan.state = PlanState::Paused;
    }
    service.plans.retain(|plan| plan.target.is_none());
    service.plans.insert(0, plan);
}

fn cancel(plan: &mut Plan, reason: &str) {
    (plan.state, plan.task_id, plan.message) = (PlanState::Canceled, None, reason.to_owned());
    plan.step_started_at = None;
    plan.held.clear();
}

/// Runs a plan's steps until one of them waits.
fn advance(draft: &mut Draft<'_>, service: &mut Service, index: usize) {
    loop {
        let plan = &service.plans[index];
        let is_backup = plan.name == BACKUP;
        // A paused plan still records the result of its operation, and ends if that was its last.
        let is_done = plan.state == PlanState::Paused && plan.current().is_none();
        if plan.state != PlanState::Running && plan.task_id.is_none() && !is_done {
            return;
        }
        let Some(current) = plan.current() else { return finish(draft, service, index) };
        let stopped = (is_backup && service.spec.is_stopped()).then(|| "the service was stopped".to_owned());
        let paused = || is_backup.then(|| crate::backup::obstacle(&draft.state, service)).flatten();
        if let Some(reason) = stopped.or_else(paused) {
            service.plans[index].due_since = None;
            return cancel(&mut service.plans[index], &reason);
        }
        let other = is_backup.then(|| backup::predecessor(&draft.state, service)).flatten();
        let other = other.map(|other| format!("waiting for the backup of service {}", other.spec.name));
        // Nothing tells this service when the other one has finished.
        other.iter().for_each(|_| draft.wake(draft.now.after(Duration::from_secs(1))));
        if let Some(reason) = obstacle(service, index).or(other).filter(|_| plan.task_id.is_none()) {
            let plan = &mut service.plans[index];
            (plan.message, plan.step_started_at) = (reason, None);
            return;
        }
        let began = *service.plans[index].step_started_at.get_or_insert(draft.now);
        let progress = Runner { draft, service, index }.run(current);
        let plan = &mut service.plans[index];
        match progress {
            Progress::Done => end_step(plan, current, StepState::Complete),
            Progress::Waiting(reason)
                if !is_backup
                    || plan.task_id.is_some()
                    || !draft.passed(Some(began), BACKUP_WAIT_TIMEOUT) =>
            {
                if !plan.has_failed_step() {
                    plan.message = reason;
                }
                return;
            }
            Progress::LoadFailed { reason, restore } => {
                service.plans[index].message =
                    format!("{}: {reason}", describe(service, &service.plans[index]));
                restore::undo_load(&mut service.plans[index], current, restore);
            }
            Progress::Waiting(reason) | Progress::Failed(reason) => {
                let reason = format!("{}: {reason}", describe(service, &service.plans[index]));
                fail(&mut service.plans[index], service.spec.is_stateful(), current, reason);
            }
        }
    }
}

/// Returns why a plan cannot start its next step.
fn obstacle(service: &Service, index: usize) -> Option<String> {
    if service.spec.is_stopped() {
        return Some("the service is stopped".to_owned());
    }
    let own = &service.plans[index];
    let blocks = |other: &&Plan| match other.name.as_str() {
        name if name == own.name || own.is_busy() => false,
        // These use no replica, but a backup could delete what they read.
        CHECK | VERIFY => own.name == BACKUP && other.is_busy(),
        // The restored data may yet be taken back.
        RESTORE if own.name == BACKUP => is_restoring(service),
        _ => other.is_busy(),
    };
    let busy = service.plans.iter().find(blocks)?;
    Some(format!("waiting for plan {}", busy.name))
}

fn end_step(plan: &mut Plan, index: usize, state: StepState) {
    plan.steps[index].state = state;
    (plan.failures, plan.step_started_at, plan.task_id) = (0, None, None);
    if !plan.has_failed_step() {
        plan.message.clear();
    }
}

/// Stops a plan at a failed step. A backup instead restarts the replica and continues with the next one, and
/// a restore of volumes is undone.
fn fail(plan: &mut Plan, is_stateful: bool, index: usize, reason: String) {
    if restore::is_undone(plan) {
        plan.message = format!("the restore could not be undone: {reason}");
    } else if !plan.has_failed_step() {
        plan.message = reason;
    }
    if restore::undo(plan, is_stateful, StepState::Failed) {
        return;
    }
    if plan.name != BACKUP {
        (plan.state, plan.task_id) = (PlanState::Failed, None);
        return;
    }
    end_step(plan, index, StepState::Failed);
    // Without the search, the data may be an empty replacement for that of another origin.
    let is_last = plan.steps[index].action == Action::Execute(OperationKind::FindBackups);
    let phase = plan.steps[index].phase.clone();
    let rest = plan.steps[index + 1..].iter_mut().take_while(|step| is_last || step.phase == phase);
    rest.for_each(|step| step.state = StepState::Skipped);
    plan.held.clear();
}

fn finish(draft: &mut Draft<'_>, service: &mut Service, index: usize) {
    let plan = &mut service.plans[index];
    plan.held.clear();
    if restore::is_undone(plan) {
        restore::finish_undo(plan);
    } else if plan.has_failed_step() {
        plan.state = PlanState::Failed;
    } else {
        (plan.state, plan.succeeded_at, plan.due_since) = (PlanState::Complete, Some(draft.now), None);
        let is_recovery = restore::is_recovery(plan);
        if plan.name == RESTORE {
            let parent = restore::source(plan).cloned();
            restore::record(draft, service, parent);
        }
        if is_recovery {
            // The replicas are no longer held, and must wait for the data of the other services.
            *service = crate::edit::service_switched(service, false, draft.now.timestamp());
            for task in Vec::from_iter(draft.state.tasks_of_service(&service.id).cloned()) {
                draft.desire(&task, TaskState::Remove);
            }
        }
    }
}

/// Returns the API representation of a service's plans.
pub fn views(service: &Service) -> impl Iterator<Item = PlanView> {
    service.plans.iter().map(|plan| PlanView {
        service_id: service.id.clone(),
        service: service.spec.name.clone(),
        step: describe(service, plan),
        plan: plan.clone(),
    })
}
