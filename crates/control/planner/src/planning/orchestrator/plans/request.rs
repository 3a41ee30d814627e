//! Applies the commands of users to plans.

use super::{backup, build, cancel, end_step, fail, position, restore};
use crate::change::Change;
use crate::eligibility::is_open;
use crate::error::ValidationError;
use crate::object::{Object, ObjectRef};
use crate::plan_spec::{BACKUP, CHECK, REPLACE, RESTORE, VERIFY, Work};
use crate::reservation::Disk;
use crate::state::State;
use crate::{find, member, scheduler, volume};
use gantry_model::backup::BackupRef;
use gantry_model::member::StartReason;
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::plan::{Action, PlanCommand, PlanRequest, PlanState, Step, StepState};
use gantry_model::service::{Service, UpdateState};
use gantry_model::task::Task;
use gantry_model::time::Time;
use gantry_resources::volume_move::VolumeMove;
use jiff::Timestamp;

type Result<T> = std::result::Result<T, ValidationError>;

fn refuse<T>(reason: String) -> Result<T> {
    Err(ValidationError::Precondition(reason))
}

/// Returns the change that carries out a user's request. The planner runs the steps afterward.
///
/// # Errors
///
/// Fails if the service, plan, member or node does not exist, or if the plan's state does not allow the
/// request.
pub fn apply(state: &State, service: &str, request: &PlanRequest, now: Timestamp) -> Result<Vec<Change>> {
    let (mut service, now) = (Service::clone(&*find::service(state, service)?), Time::from(now));
    let (labels, owner) = (state.settings(&service.id), service.spec.name.clone());
    match request {
        PlanRequest::Control(name, PlanCommand::Start) => {
            let Some(spec) = labels.valid_plans().and_then(|specs| specs.0.get(name)) else {
                return refuse(format!(
                    "service {owner} does not define a plan named {name}. See `gantry plan ls`"
                ));
            };
            if let Some(reason) = crate::backup::obstacle(state, &service).filter(|_| name == BACKUP) {
                return refuse(format!("cannot back up service {owner}: {reason}"));
            }
            if name == VERIFY && crate::backup::latest(state, &service).is_none() {
                return refuse(format!(
                    "service {owner} has no backup to verify. Run `gantry backup create {owner}`"
                ));
            }
            let steps = defined(state, &service, &spec.work, false, now);
            start(&mut service, name, steps, now)?;
        }
        PlanRequest::Control(name, command) => control(&mut service, name, *command)?,
        PlanRequest::Replace(slot, node) => {
            let Some(spec) = labels.valid_stateful().filter(|_| service.member(*slot).is_some()) else {
                return Err(ValidationError::NotFound {
                    kind: "member",
                    name: member::name(&service, *slot),
                });
            };
            let node = node.as_deref().map(|node| find::node(state, node)).transpose()?;
            node.iter().try_for_each(|node| check_destination(state, &service, *slot, node))?;
            check_disk(state, &service, *slot, node.as_deref())?;
            let probe = Task { slot: *slot, ..volume::first_task(state, &service.spec) };
            check_not_moving(state, volume::record_names(state, &probe))?;
            let steps = build::replace(&service, spec, *slot, node.map(|node| node.id.clone()));
            start(&mut service, REPLACE, steps, now)?;
        }
        PlanRequest::ConfirmBackups => return Ok(vec![crate::backup::confirm(state, &service, None)?]),
        PlanRequest::Verify(backup) => {
            let steps = backup::verify_steps(state, &service, backup.clone());
            start(&mut service, VERIFY, steps, now)?;
        }
        PlanRequest::Restore(backup) => {
            let Some(spec) = labels.valid_plans().and_then(|specs| specs.backup()) else {
                return refuse(format!(
                    "cannot restore service {owner}: it has no backups. Set x-gantry.backup"
                ));
            };
            if member::slots(state, &service).is_empty() {
                return refuse(format!(
                    "cannot restore service {owner}: it has no replicas. Start the service first"
                ));
            }
            check_not_moving(state, volume::service_records(state, &service))?;
            if spec.restore_command.is_none() || spec.has_archive {
                check_nodes_available(state, &service)?;
            }
            // Its parts would not match, and its retention could delete the backup that is being restored.
            let running = service.plans.iter_mut().filter(|plan| plan.name == BACKUP && plan.is_unfinished());
            running.for_each(|plan| cancel(plan, "a restore has begun"));
            let steps = restore::steps(state, &service, spec, backup.clone(), now);
            start(&mut service, RESTORE, steps, now)?;
        }
    }
    Ok(vec![Change::replace(Object::Service(Box::new(service)))])
}

/// Returns `service` started with a plan that holds the replicas in `slots`, restores their volumes and host
/// paths, and stops it again. Returns `None` if the backup has only a dump.
pub(crate) fn recover(
    state: &State,
    service: &Service,
    slots: &[u64],
    backup: &BackupRef,
    now: Timestamp,
) -> Option<Service> {
    let steps = Some(restore::recovery_steps(state, service, slots, backup, now.into()))
        .filter(|it| !it.is_empty())?;
    let mut started = crate::edit::service_switched(service, true, now);
    let index = position(&mut started, RESTORE);
    build::start(&mut started.plans[index], steps, now.into());
    if service.spec.is_stopped() {
        started.plans[index].held.extend(slots);
    }
    Some(started)
}

/// Returns the steps of a plan that the service's labels define.
pub(super) fn defined(
    state: &State,
    service: &Service,
    work: &Work,
    is_scheduled: bool,
    now: Time,
) -> Vec<Step> {
    match work {
        Work::Phases(phases) => build::phases(state, service, phases),
        Work::Backup(spec) => backup::steps(state, service, spec, now),
        Work::Verify => {
            backup::verify_steps(state, service, crate::backup::latest(state, service).unwrap_or_default())
        }
        Work::Check => backup::check_steps(state, service, is_scheduled),
    }
}

/// Rejects a plan that replaces data while a move is copying it, which would bring the old data back.
fn check_not_moving(state: &State, records: impl IntoIterator<Item = String>) -> Result<()> {
    let is_moving =
        |record: &String| state.resources().all::<VolumeMove>().any(|it| it.status.is_moving(record));
    records.into_iter().find(is_moving).map_or(Ok(()), |name| {
        refuse(format!(
            "cannot replace the data of volume {name} while it is moving. Wait, or run `gantry volume move --cancel \
             {name}`"
        ))
    })
}

/// Rejects a node for a replaced member before the member is stopped.
fn check_destination(state: &State, service: &Service, slot: u64, node: &Node) -> Result<()> {
    let is_own = service.member(slot).is_some_and(|member| member.node_id == node.id);
    let probe = Task { slot, ..volume::first_task(state, &service.spec) };
    // A member's earlier volumes have an ID. Another one may have another owner, and could not be set aside.
    let mut volumes = probe.spec.mounts().iter().filter_map(|mount| probe.replica().bound_volume(mount));
    let in_the_way = volumes
        .find(|name| volume::has_no_id(node, name))
        .map(|name| format!("it has an unrelated volume {name}. Remove that volume first"));
    match in_the_way.or_else(|| scheduler::why_not(state, &probe, node)).filter(|_| !is_own) {
        Some(reason) => refuse(format!(
            "cannot replace member {} on node {}: {reason}",
            member::name(service, slot),
            node.description.hostname
        )),
        None => Ok(()),
    }
}

/// Rejects a replacement whose new volumes do not fit. Old data on the same node is set aside, and keeps its
/// space.
fn check_disk(state: &State, service: &Service, slot: u64, wanted: Option<&Node>) -> Result<()> {
    let own = service.member(slot).and_then(|member| state.node(&member.node_id)).map(AsRef::as_ref);
    let Some(node) = wanted.or(own.filter(|node| is_open(node))) else { return Ok(()) };
    let mut sizes = Task { slot, ..volume::first_task(state, &service.spec) }.volume_sizes();
    for (key, bytes) in &mut sizes {
        *bytes =
            node.volume_sizes.as_ref().and_then(|has| has.get(key)).map_or(*bytes, |has| *has.max(bytes));
    }
    match Disk::new(state, node).shortage(sizes.into_values().fold(0, i64::saturating_add)) {
        Some(reason) => refuse(format!(
            "cannot replace member {} on node {}: {reason}. Remove volumes there, or choose another node",
            member::name(service, slot),
            node.description.hostname
        )),
        None => Ok(()),
    }
}

/// Rejects a restore that would stop all members and then wait for a node.
fn check_nodes_available(state: &State, service: &Service) -> Result<()> {
    let is_available =
        |node: &Node| node.status.state == NodeState::Ready && node.availability() != Availability::Drain;
    match service.members.iter().find(|it| !state.node(&it.node_id).is_some_and(|node| is_available(node))) {
        Some(member) => refuse(format!(
            "cannot restore service {0}: member {1} is not on an active node. Bring its node back, or run `gantry \
             member replace {0} {1}`",
            service.spec.name,
            member::name(service, member.slot)
        )),
        None => Ok(()),
    }
}

fn start(service: &mut Service, name: &str, steps: Vec<Step>, now: Time) -> Result<()> {
    let owner = service.spec.name.clone();
    if service.spec.is_stopped() {
        return refuse(format!(
            "cannot start plan {name}: service {owner} is stopped. Start the service first"
        ));
    }
    let index = position(service, name);
    let plan = &mut service.plans[index];
    // A new run takes over the replicas that the last one holds, so that they never start on half-written
    // data.
    let takes_over = |slot: &u64| {
        steps.iter().any(|step| step.slot == *slot && matches!(step.action, Action::Stop | Action::ForceStop))
    };
    // A replacement may be redone at any time, for example because its new node has no room.
    let is_redone = name == REPLACE
        && plan.task_id.is_none()
        && plan.steps.first().map(|it| it.slot) == steps.first().map(|it| it.slot);
    let is_active = matches!(plan.state, PlanState::Running | PlanState::Paused) && !is_redone;
    if is_active || !plan.held.iter().all(takes_over) {
        return refuse(format!(
            "plan {name} of service {owner} has not finished. Wait for it, or run `gantry plan cancel {owner} {name}`"
        ));
    }
    build::start(plan, steps, now);
    Ok(())
}

fn control(service: &mut Service, name: &str, command: PlanCommand) -> Result<()> {
    let (owner, is_stateful) = (service.spec.name.clone(), service.spec.is_stateful());
    let Some(plan) = service.plans.iter_mut().find(|plan| plan.name == name) else {
        return Err(ValidationError::NotFound { kind: "plan", name: format!("{name} of service {owner}") });
    };
    let is_rollout = plan.target.is_some();
    let paused_update =
        service.update_status.as_mut().filter(|status| is_rollout && status.state.is_paused());
    if let Some(status) = paused_update.filter(|_| command == PlanCommand::Retry) {
        // Failures count against one spec version, so the update needs a new one. Updated members keep
        // running.
        service.spec_version += 1;
        status.state =
            if status.state.is_rollback() { UpdateState::RollbackStarted } else { UpdateState::Updating };
        "retried by a user".clone_into(&mut status.message);
        return Ok(());
    }
    let cannot = |reason: &str| refuse(format!("cannot {command} plan {name} of service {owner}: {reason}"));
    let Some(current) = plan.current().filter(|_| plan.is_unfinished()) else {
        return match (command, plan.state) {
            // Dismisses the alert of a failed backup.
            (PlanCommand::Cancel, PlanState::Failed) => {
                cancel(plan, "canceled by a user");
                Ok(())
            }
            _ => cannot("it has no steps left"),
        };
    };
    match (command, plan.state) {
        (PlanCommand::Pause, PlanState::Running | PlanState::Paused) => plan.state = PlanState::Paused,
        (PlanCommand::Resume, PlanState::Running | PlanState::Paused) => plan.state = PlanState::Running,
        (PlanCommand::Pause | PlanCommand::Resume | PlanCommand::Start, _) => {
            return cannot("it has failed. Use `gantry plan retry` or `gantry plan skip`");
        }
        (PlanCommand::Retry, _) => {
            end_step(plan, current, StepState::Pending);
            plan.state = PlanState::Running;
        }
        (PlanCommand::Skip, _)
            if matches!(plan.steps[current].action, Action::Add(_) | Action::Reassign(_)) =>
        {
            return cannot(
                "the following steps need the member. To add fewer members, scale the service down",
            );
        }
        // An incomplete backup must not count as a success.
        (PlanCommand::Skip, _) if name == BACKUP => {
            fail(plan, is_stateful, current, "a user skipped a step".to_owned());
            plan.state = PlanState::Running;
        }
        (PlanCommand::Skip, _) if name == CHECK || name == VERIFY => {
            return cannot("the backups would count as good");
        }
        (PlanCommand::Skip, _)
            if name == RESTORE && plan.steps[current].action != Action::Wait && !restore::is_undone(plan) =>
        {
            return cannot("the service would count as restored. Retry the step, or cancel the plan");
        }
        (PlanCommand::Cancel, _) if restore::is_undone(plan) => {
            return cannot("it is being undone. To leave a replica with the data that it has, skip the step");
        }
        (PlanCommand::Skip, _) => {
            end_step(plan, current, StepState::Skipped);
            plan.state = PlanState::Running;
        }
        (PlanCommand::Cancel, _) if is_rollout => {
            return cannot("it applies the service's spec. Roll back or scale the service, or skip the step");
        }
        (PlanCommand::Cancel, _) => {
            if !restore::undo(plan, is_stateful, StepState::Skipped) {
                cancel(plan, "canceled by a user");
            }
        }
    }
    Ok(())
}

/// Returns the changes that end all plans in a state that was restored from a backup. Their remaining steps
/// have long been run, and repeating one could set aside the current data of a member.
pub fn reset(state: &State) -> Vec<Change> {
    let operations = state.tasks().iter().filter(|task| task.operation.is_some());
    let mut changes: Vec<Change> =
        operations.map(|task| Change::delete(ObjectRef::Task(task.id.clone()))).collect();
    for stored in state.persistent_services().filter(|service| !service.plans.is_empty()) {
        let mut service = Service::clone(stored);
        for plan in &mut service.plans {
            // A backup that starts at once could save empty volumes as the latest backup.
            (plan.next_at, plan.due_since) = (None, None);
            if plan.is_unfinished() {
                cancel(plan, "the cluster state was restored");
            }
        }
        for member in &mut service.members {
            (member.start_reason, member.replaced_address) = (StartReason::Restart, None);
            member.rebinds_volumes = false;
        }
        changes.push(Change::force(Object::Service(Box::new(service))));
    }
    changes
}
