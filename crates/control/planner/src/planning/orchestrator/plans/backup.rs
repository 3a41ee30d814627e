//! The steps of backups, checks and verifications, and what they record in the service's history.

use super::build::{Steps, any, in_order};
use crate::backup::{edit, has_replica_parts, history, host_paths, settings, siblings, volumes};
use crate::draft::Draft;
use crate::member;
use crate::plan_spec::{BACKUP, BackupSpec, CHECK, CHECK_PARTS};
use crate::state::State;
use gantry_model::backup::{BackupRef, DUMP, FILES, replica_source};
use gantry_model::plan::{
    Action, BackupSource, Expired, OperationKind, OperationOutput, Plan, PlanState, Step, StepState,
    Verification,
};
use gantry_model::service::Service;
use gantry_model::time::Time;
use gantry_resources::backup_history::{BackupRecord, OriginState};
use std::time::Duration;

/// How many expired backups a history lists while they cannot be deleted.
const MAX_EXPIRED: usize = 500;
/// How long after a backup a member's request for one is taken to be a new request.
const REQUEST_DELAY: Duration = Duration::from_secs(15);
/// How long after a backup that has not succeeded a member's request starts the next.
const REQUEST_RETRY_DELAY: Duration = Duration::from_mins(5);

/// Returns whether the health check of a ready member asks for a backup, and the plan at `index` may take
/// one.
pub fn is_requested(draft: &mut Draft<'_>, service: &mut Service, index: usize) -> bool {
    let ready = member::ready(&draft.state, service);
    let is_due = ready.values().any(|task| task.report().is_some_and(|report| report.is_backup_due));
    let plan = &mut service.plans[index];
    is_due
        && match plan.state {
            PlanState::Idle => true,
            PlanState::Running | PlanState::Paused => false,
            PlanState::Complete => draft.passed(plan.succeeded_at, REQUEST_DELAY),
            // Waiting is the current step of such a plan.
            PlanState::Canceled | PlanState::Failed => {
                draft.passed(Some(*plan.step_started_at.get_or_insert(draft.now)), REQUEST_RETRY_DELAY)
            }
        }
}

/// Returns whether one snapshot covers all of a replica's data. Snapshots of several volumes would be taken
/// at different times, so a database and its log would not match.
fn can_snapshot(service: &Service) -> bool {
    let mounts = service.spec.task_template.mounts().iter();
    let volumes: Vec<_> = mounts.filter(|mount| mount.is_node_bound() && !mount.read_only).collect();
    matches!(volumes[..], [one] if one.supports_snapshots()) && service.anonymous_volumes.is_empty()
}

/// Returns the steps of a backup.
pub fn steps(state: &State, service: &Service, spec: &BackupSpec, now: Time) -> Vec<Step> {
    let id = now.timestamp().strftime("%Y%m%dT%H%M%SZ").to_string();
    let backup = Action::Execute(OperationKind::Backup(BackupSource {
        id: id.clone(),
        command: spec.command.clone(),
    }));
    let (one, mut steps) = (any(state, service).unwrap_or_default(), Steps::new(service));
    if history(state, service).is_none_or(|history| history.state == OriginState::New) {
        steps.for_each("prepare", [one], &Action::Execute(OperationKind::FindBackups));
    }
    let paths = host_paths(state, service);
    if !paths.files.is_empty() {
        steps.for_each("back up files", [one], &Action::Execute(OperationKind::BackupFiles(id.clone())));
    }
    if spec.command.is_some() || one == 0 {
        steps.for_replica("back up", one, [Action::Wait, backup]);
    } else if !has_replica_parts(state, service) {
        // The service has only files.
    } else if can_snapshot(service) && paths.data.is_empty() {
        for slot in in_order(state, service) {
            let backup = Action::Execute(OperationKind::BackupSnapshot(id.clone()));
            steps.for_replica("back up", slot, [Action::Wait, backup]);
        }
    } else {
        for slot in in_order(state, service) {
            // The preload also shows that the repository works before the replica is stopped.
            let preload = Action::Execute(OperationKind::Preload);
            let actions =
                [Action::Wait, preload, Action::Stop, backup.clone(), Action::Start(None), Action::Wait];
            steps.for_replica("back up", slot, actions);
        }
    }
    steps.for_each("prune", [one], &Action::Execute(OperationKind::Prune(Expired::default())));
    steps.all
}

/// Returns another service whose backup must end before this one begins. Each would pause the containers that
/// the other one stops.
pub fn predecessor<'s>(state: &'s State, service: &'s Service) -> Option<&'s Service> {
    let place = |it: &'s Service| {
        let plan = it.plan(BACKUP).filter(|plan| plan.state == PlanState::Running)?;
        let has_begun = plan.task_id.is_some() || plan.current() != Some(0);
        Some((!has_begun, &it.spec.name))
    };
    let own = place(service).filter(|(is_new, _)| *is_new)?;
    siblings(state, service)
        .find(|other| place(other).is_some_and(|it| it < own) && other.spec.shares_data_with(&service.spec))
}

/// Returns the step of a check. One that a user has asked for reads all data.
pub fn check_steps(state: &State, service: &Service, is_scheduled: bool) -> Vec<Step> {
    let part = history(state, service).map_or(0, |history| history.checks) % CHECK_PARTS + 1;
    let failed = service.plan(CHECK).filter(|plan| plan.state == PlanState::Failed);
    let action = match failed.and_then(|plan| plan.steps.first()) {
        _ if !is_scheduled => Action::Execute(OperationKind::Check(1, 1)),
        // Reading another part would resolve the alert while the damage remains.
        Some(step) => step.action.clone(),
        None => Action::Execute(OperationKind::Check(part, CHECK_PARTS)),
    };
    let mut steps = Steps::new(service);
    steps.for_each("check", [any(state, service).unwrap_or_default()], &action);
    steps.all
}

/// Returns the steps that verify each part of a backup.
pub fn verify_steps(state: &State, service: &Service, backup: BackupRef) -> Vec<Step> {
    let spec = settings(state, service).cloned().unwrap_or_default();
    let one = any(state, service).unwrap_or_default();
    let slots = if spec.command.is_some() || one == 0 { [one].into() } else { member::slots(state, service) };
    let verification =
        Verification { backup, restore_command: spec.restore_command, command: spec.verify_command };
    let mut steps = Steps::new(service);
    steps.for_each("verify", slots, &Action::Execute(OperationKind::Verify(verification)));
    steps.all
}

/// Returns the ID of the backup that an operation saves a part of, and the source of that part.
fn saved(kind: &OperationKind, slot: u64) -> Option<(&String, String)> {
    match kind {
        OperationKind::Backup(BackupSource { id, command: Some(_) }) => Some((id, DUMP.to_owned())),
        OperationKind::Backup(BackupSource { id, .. }) | OperationKind::BackupSnapshot(id) => {
            Some((id, replica_source(slot)))
        }
        OperationKind::BackupFiles(id) => Some((id, FILES.to_owned())),
        _ => None,
    }
}

/// Records that an operation of `plan` begins, and fills in what it needs from the history.
pub fn begin(draft: &mut Draft<'_>, service: &Service, plan: &Plan, kind: &mut OperationKind) {
    let Some(spec) = settings(&draft.state, service).cloned() else { return };
    if let Some((id, _)) = saved(kind, 0) {
        let (time, is_dump) = (plan.started_at.unwrap_or(draft.now), spec.command.is_some());
        let record =
            BackupRecord { id: id.clone(), time, is_dump, bytes: 0, is_complete: false, shrunk_from: None };
        return edit(draft, service, |history| {
            let expired = history.expired(&spec.retention);
            history.backups.retain(|it| expired.len() < MAX_EXPIRED || it.id != expired[0]);
            if history.backups.last().is_none_or(|last| last.id != record.id) {
                history.backups.push(record);
            }
        });
    }
    match kind {
        // Even a preload needs an origin.
        OperationKind::FindBackups | OperationKind::Preload => edit(draft, service, |_| ()),
        OperationKind::Prune(expired) => *expired = conclude(draft, service, plan, &spec),
        _ => {}
    }
}

/// Records the result of the backup that `plan` has taken. Returns what to delete.
fn conclude(draft: &mut Draft<'_>, service: &Service, plan: &Plan, spec: &BackupSpec) -> Expired {
    let parts = Vec::from_iter(plan.steps.iter().filter_map(|step| match &step.action {
        Action::Execute(kind) => Some((step, saved(kind, step.slot)?)),
        _ => None,
    }));
    // restic saves a snapshot even if it could not read every file, and the node may not be able to delete
    // it.
    let failed = parts.iter().filter(|(step, _)| step.state != StepState::Complete);
    let failed = Vec::from_iter(failed.map(|(_, (id, source))| ((*id).clone(), source.clone())));
    let id = parts.first().filter(|_| failed.is_empty()).map(|(_, (id, _))| *id);
    let mut expired = Expired { backups: Vec::new(), parts: failed };
    let volumes = volumes(&draft.state, service);
    edit(draft, service, |history| {
        if let Some((new, earlier)) = history.backups.split_last_mut().filter(|(new, _)| Some(&new.id) == id)
        {
            let is_normal = |it: &&BackupRecord| it.is_complete && it.shrunk_from.is_none();
            let normal = earlier.iter().rfind(is_normal).filter(|it| it.is_dump == new.is_dump);
            let least = |bytes: u64| u128::from(bytes) * u128::from(100 - spec.max_shrink) / 100;
            new.shrunk_from = normal.map(|it| it.bytes).filter(|bytes| u128::from(new.bytes) < least(*bytes));
            (new.is_complete, history.volumes, history.parent) = (true, volumes, None);
        }
        expired.backups = history.expired(&spec.retention);
    });
    expired
}

/// Records that an operation has succeeded, and what it has reported.
pub fn end(draft: &mut Draft<'_>, service: &Service, kind: &OperationKind, output: Option<OperationOutput>) {
    let has_data = has_replica_parts(&draft.state, service)
        || settings(&draft.state, service).is_some_and(|spec| spec.command.is_some());
    match (kind, saved(kind, 0)) {
        // Their size would hide that the data has shrunk.
        (OperationKind::BackupFiles(_), _) if has_data => {}
        (_, Some((id, _))) => edit(draft, service, |history| {
            let record = history.backups.iter_mut().find(|backup| backup.id == *id);
            if let (Some(backup), Some(OperationOutput::SavedBytes(bytes))) = (record, output) {
                backup.bytes = backup.bytes.max(bytes);
            }
        }),
        (OperationKind::FindBackups, _) => edit(draft, service, |history| {
            let has_others = output == Some(OperationOutput::OtherOrigin);
            history.state = if has_others { OriginState::Replaced } else { OriginState::Active };
        }),
        (OperationKind::Prune(expired), _) => {
            edit(draft, service, |history| history.backups.retain(|it| !expired.backups.contains(&it.id)));
        }
        (OperationKind::Check(..), _) => {
            edit(draft, service, |history| history.checks = history.checks.wrapping_add(1));
        }
        // The volumes keep their IDs, and no other member has the data.
        (OperationKind::ClearVolumes, _)
            if service.members.len() == 1 && history(&draft.state, service).is_some() =>
        {
            edit(draft, service, |history| {
                if history.state == OriginState::Active && !history.backups.is_empty() {
                    history.state = OriginState::Replaced;
                }
            });
        }
        _ => {}
    }
}
