//! The steps of a restore, and those that undo it.

use super::build::{Steps, any};
use crate::backup::{edit, has_archive, has_replica_parts, host_paths, volumes};
use crate::draft::Draft;
use crate::index::is_live;
use crate::member;
use crate::plan_spec::{BackupSpec, RESTORE};
use crate::state::State;
use gantry_model::backup::BackupRef;
use gantry_model::member::StartReason;
use gantry_model::plan::{Action, OperationKind, Plan, PlanState, Step, StepState};
use gantry_model::service::Service;
use gantry_model::task::TaskState;
use gantry_model::time::Time;
use gantry_resources::backup_config;
use gantry_resources::backup_history::OriginState;

/// The phase that returns a service to its previous data.
const UNDO: &str = "undo";

/// The first phase of a restore that gives a service its data on a new node. There is no previous data to
/// return to, and the service ends up stopped.
const RECOVER: &str = "recover";

fn new_id(now: Time) -> String {
    now.timestamp().strftime("%Y%m%dT%H%M%SZ-%3f").to_string()
}

/// Returns the steps that restore the volumes and host paths of the replicas in `slots` on new nodes. There
/// are none if the backup has only a dump.
pub fn recovery_steps(
    state: &State,
    service: &Service,
    slots: &[u64],
    backup: &BackupRef,
    now: Time,
) -> Vec<Step> {
    let (mut steps, id) = (Steps::new(service), new_id(now));
    let mut add = |phase, action| steps.for_each(phase, slots.iter().copied(), &action);
    let (has_files, has_parts) = (
        !host_paths(state, service).files.is_empty(),
        has_replica_parts(state, service) || has_archive(state, service),
    );
    if has_files || has_parts {
        add(RECOVER, Action::ForceStop);
    }
    if has_files {
        add("restore files", Action::Execute(OperationKind::RestoreFiles(backup.clone())));
    }
    if has_parts {
        add("download", Action::Execute(OperationKind::Download(backup.clone(), id.clone())));
        add("swap", Action::Execute(OperationKind::Swap(id.clone())));
        add("clean up", Action::Execute(OperationKind::Discard(id)));
    }
    steps.all
}

/// Returns whether a plan has the steps of [`recovery_steps`].
pub fn is_recovery(plan: &Plan) -> bool {
    plan.name == RESTORE && plan.steps.first().is_some_and(|step| step.phase == RECOVER)
}

/// Returns the steps that restore a backup. No running replica stops until all parts have been verified.
pub fn steps(state: &State, service: &Service, spec: &BackupSpec, backup: BackupRef, now: Time) -> Vec<Step> {
    let (mut steps, id) = (Steps::new(service), new_id(now));
    if let Some(command) = spec.restore_command.clone().filter(|_| !spec.has_archive) {
        let load = Action::Execute(OperationKind::Load { backup, command, restore: id });
        steps.for_replica("restore", any(state, service).unwrap_or_default(), [load, Action::Wait]);
        return steps.all;
    }
    if !has_replica_parts(state, service) && !spec.has_archive {
        let restore = Action::Execute(OperationKind::RestoreFiles(backup));
        steps.for_each("restore", any(state, service), &restore);
        return steps.all;
    }
    let slots = member::slots(state, service);
    // A download needs a container that identifies the volumes, and holding a replica creates one.
    let is_down = |slot: &u64| {
        let mut tasks =
            state.tasks_of_service(&service.id).filter(|task| task.slot == *slot && is_live(task));
        !tasks.any(|task| task.status.state >= TaskState::Starting && !task.is_stopped_by_user())
    };
    steps.for_each("prepare", slots.iter().copied().filter(is_down), &Action::ForceStop);
    let mut add = |phase, action| steps.for_each(phase, slots.iter().copied(), &action);
    add("download", Action::Execute(OperationKind::Download(backup, id.clone())));
    add("stop", Action::ForceStop);
    add("swap", Action::Execute(OperationKind::Swap(id)));
    add("start", Action::Start(service.spec.is_stateful().then_some(StartReason::Restore)));
    add("wait", Action::Wait);
    steps.all
}

/// Returns whether a plan is a restore that is being undone, or has been.
pub fn is_undone(plan: &Plan) -> bool {
    plan.name == RESTORE && plan.steps.last().is_some_and(|step| step.phase == UNDO)
}

fn download_id(plan: &Plan) -> Option<&String> {
    plan.steps.iter().find_map(|step| match &step.action {
        Action::Execute(OperationKind::Download(_, id)) => Some(id),
        _ => None,
    })
}

/// Ends the current step of a restore of volumes with `state`, and replaces the rest with steps that return
/// to the previous data. Returns `false` for any other plan, and for one that is being undone.
pub fn undo(plan: &mut Plan, is_stateful: bool, state: StepState) -> bool {
    let id = download_id(plan).filter(|_| !is_undone(plan) && !is_recovery(plan)).cloned();
    let Some((id, current)) = id.zip(plan.current()) else { return false };
    let slots = |steps: &[Step], is_wanted: fn(&OperationKind) -> bool| {
        let found =
            steps.iter().filter(|step| matches!(&step.action, Action::Execute(kind) if is_wanted(kind)));
        Vec::from_iter(found.map(|step| step.slot))
    };
    let is_download = |kind: &OperationKind| matches!(kind, OperationKind::Download(..));
    // A step that has failed or was canceled may still have had its effect.
    let (all, begun) = (slots(&plan.steps, is_download), &plan.steps[..=current]);
    let swapped = slots(begun, |kind| matches!(kind, OperationKind::Swap(_)));
    let downloaded = slots(begun, is_download);
    replace_rest(
        plan,
        current,
        state,
        [
            (&swapped, Action::ForceStop),
            (&swapped, Action::Execute(OperationKind::Revert(id.clone()))),
            (&all, Action::Start((is_stateful && !swapped.is_empty()).then_some(StartReason::Restart))),
            (&downloaded, Action::Execute(OperationKind::Discard(id))),
        ],
    );
    true
}

/// Fails the step that loads a dump, and returns its replica to the copy that the step has made.
pub fn undo_load(plan: &mut Plan, current: usize, restore: String) {
    let slot = &vec![plan.steps[current].slot];
    let actions = [Action::ForceStop, Action::Execute(OperationKind::Revert(restore)), Action::Start(None)];
    replace_rest(plan, current, StepState::Failed, actions.map(|action| (slot, action)));
}

fn replace_rest<'s>(
    plan: &mut Plan,
    current: usize,
    state: StepState,
    rest: impl IntoIterator<Item = (&'s Vec<u64>, Action)>,
) {
    plan.steps[current..].iter_mut().for_each(|step| step.state = StepState::Skipped);
    plan.steps[current].state = state;
    for (slots, action) in rest {
        let step = |slot: &u64| Step {
            phase: UNDO.into(),
            slot: *slot,
            action: action.clone(),
            state: StepState::Pending,
        };
        plan.steps.extend(slots.iter().map(step));
    }
    (plan.state, plan.failures, plan.step_started_at, plan.task_id) = (PlanState::Running, 0, None, None);
}

/// Ends a restore that has been undone.
pub fn finish_undo(plan: &mut Plan) {
    if plan.has_failed_step() {
        plan.state = PlanState::Failed;
    } else {
        (plan.state, plan.message) = (PlanState::Canceled, "canceled by a user".to_owned());
    }
    let mut reverts =
        plan.steps.iter().filter(|it| matches!(it.action, Action::Execute(OperationKind::Revert(_))));
    if reverts.all(|step| step.state == StepState::Complete) {
        plan.message = format!("{}. The service has its previous data", plan.message.trim_end_matches('.'));
    }
}

/// Returns the backup that a plan restores, if it is in the cluster's own destination.
pub fn source(plan: &Plan) -> Option<&BackupRef> {
    plan.steps.iter().find_map(|step| match &step.action {
        Action::Execute(kind) => kind.restored().filter(|it| it.destination == backup_config::NAME),
        _ => None,
    })
}

/// Records that a service has the data of the backup `parent`, so that its backups continue.
pub fn record(draft: &mut Draft<'_>, service: &Service, parent: Option<BackupRef>) {
    let volumes = volumes(&draft.state, service);
    edit(draft, service, |history| {
        (history.volumes, history.parent) = (volumes, parent);
        if history.state != OriginState::Recovered {
            history.state = OriginState::Active;
        }
    });
}
