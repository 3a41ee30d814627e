//! Runs one step of a plan. A step is called in every planning pass until it is done, so each call works from
//! the stored state alone.

use super::{backup, build, job, restore};
use crate::backup::HostPaths;
use crate::draft::Draft;
use crate::eligibility::{is_lost, is_open};
use crate::index::{holds_resources, is_live, is_placed, wanted};
use crate::member;
use crate::object::ObjectRef;
use crate::orchestrator::slot::{Start, fill};
use crate::orchestrator::stateful::{recreate, slot as tasks_in};
use crate::orchestrator::update::{config_of, is_as_wanted};
use crate::plan_spec::{BACKUP, DEFAULT_TIMEOUT, RESTORE};
use crate::status::answers;
use gantry_model::duration;
use gantry_model::id::NodeId;
use gantry_model::member::{Member, Reservation, StartReason};
use gantry_model::node::NodeRole;
use gantry_model::plan::{
    Action, JobStep, MemberHook, Operation, OperationKind, OperationOutput, Plan, Step,
};
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, Task, TaskState, TaskStatus};
use std::sync::Arc;
use std::time::Duration;

/// How often a failed hook is repeated. Databases reject membership changes for a moment after the last one.
const HOOK_RETRIES: u32 = 4;
/// The delay before a failed step is repeated. It doubles with each of the first [`HOOK_RETRIES`] failures.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How long a replica must be ready on restored data.
const STABLE_PERIOD: Duration = Duration::from_secs(3);
/// After this many exits of a replica on restored data, the restore has failed.
const MAX_EXITS: usize = 3;
/// How long to wait for a node to delete a download. It also does that when it restarts.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum length of a node's error message in a plan, in characters.
const MAX_ERROR_LEN: usize = 800;
const NO_COPY_WARNING: &str = "no copy of the previous data was kept. A copy needs local volumes, and room \
                               for twice their size and the dump";

/// The result of one call to a step.
pub enum Progress {
    Done,
    Waiting(String),
    Failed(String),
    /// A dump has failed to load, and the restore with this ID has a copy of the previous data.
    LoadFailed {
        reason: String,
        restore: String,
    },
}

/// Runs the steps of `service.plans[index]`. The caller stores `service` afterward.
pub struct Runner<'r, 'p> {
    pub draft: &'r mut Draft<'p>,
    pub service: &'r mut Service,
    pub index: usize,
}

/// Which replica's container an operation uses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Host {
    Own,
    Peer,
}

impl Runner<'_, '_> {
    fn plan(&mut self) -> &mut Plan {
        &mut self.service.plans[self.index]
    }

    fn member(&mut self, slot: u64) -> Option<&mut Member> {
        self.service.members.iter_mut().find(|member| member.slot == slot)
    }

    pub fn run(&mut self, step: usize) -> Progress {
        let Step { mut slot, action, .. } = self.plan().steps[step].clone();
        if matches!(&action, Action::Execute(kind) if is_dump(kind)) && self.plan().task_id.is_none() {
            // The primary may have changed since the plan began.
            slot = build::any(&self.draft.state, self.service).unwrap_or(slot);
            self.plan().steps[step].slot = slot;
        }
        if slot == 0 {
            return Progress::Failed("no replica matches".to_owned());
        }
        let is_new = matches!(action, Action::Add(_));
        if !is_new
            && self.plan().task_id.is_none()
            && !member::slots(&self.draft.state, self.service).contains(&slot)
        {
            // The replica was scaled down after the plan began.
            if matches!(action, Action::Execute(OperationKind::Revert(_))) {
                return Progress::Failed("the replica was scaled down, and has the restored data".to_owned());
            }
            self.plan().held.remove(&slot);
            return Progress::Done;
        }
        match action {
            Action::Add(reason) => self.add(slot, reason),
            Action::Remove => {
                self.service.members.retain(|member| member.slot != slot);
                self.plan().held.remove(&slot);
                Progress::Done
            }
            Action::Update => self.update(slot),
            Action::Stop => match member::budget_obstacle(&self.draft.state, self.service, slot) {
                Some(reason) => Progress::Waiting(reason),
                None => self.stop(slot),
            },
            Action::ForceStop => self.stop(slot),
            Action::Start(reason) => self.start(slot, reason),
            Action::Wait if self.service.plans[self.index].name == RESTORE => self.await_restored(slot),
            Action::Wait if member::ready(&self.draft.state, self.service).contains_key(&slot) => {
                Progress::Done
            }
            Action::Wait => self.not_ready(slot),
            Action::Reassign(node) => self.reassign(slot, node),
            Action::Hook(hook) => self.hook(slot, hook),
            Action::Execute(OperationKind::Job(job)) => self.job(slot, job),
            // The step is safe to repeat, and the replicas stay stopped until it succeeds.
            Action::Execute(kind @ OperationKind::Revert(_)) => {
                self.execute_with_retries(slot, kind, Host::Own, HOOK_RETRIES)
            }
            Action::Execute(kind @ OperationKind::Discard(_)) => {
                let began = self.plan().step_started_at;
                match self.execute(slot, kind, Host::Own) {
                    waiting @ Progress::Waiting(_) if !self.draft.passed(began, DISCARD_TIMEOUT) => waiting,
                    _ => Progress::Done,
                }
            }
            Action::Execute(ref kind @ OperationKind::Load { ref restore, .. }) => {
                let task = self.plan().task_id.clone().and_then(|id| self.draft.state.task(&id));
                let has_copy = task.and_then(|task| task.status.container_status.as_ref()?.output)
                    == Some(OperationOutput::CopiedAside);
                // Other replicas may have received a part of the dump.
                let is_alone = member::slots(&self.draft.state, self.service).len() == 1;
                match self.execute(slot, kind.clone(), Host::Own) {
                    Progress::Failed(reason) if has_copy && is_alone => {
                        Progress::LoadFailed { reason, restore: restore.clone() }
                    }
                    waiting @ Progress::Waiting(_) => waiting,
                    ended => {
                        self.plan().warning = if has_copy { "" } else { NO_COPY_WARNING }.to_owned();
                        ended
                    }
                }
            }
            Action::Execute(kind) => self.execute(slot, kind, Host::Own),
            Action::RunOnPeer(command) => self.execute(slot, OperationKind::Run(command), Host::Peer),
        }
    }

    fn not_ready(&self, slot: u64) -> Progress {
        Progress::Waiting(member::why_not_ready(&self.draft.state, self.service, slot))
    }

    /// Waits until a replica has been ready for a moment. An unhealthy one may be replaying its log.
    fn await_restored(&mut self, slot: u64) -> Progress {
        let (began, timeout) = (self.plan().step_started_at, self.timeout());
        let since = member::ready(&self.draft.state, self.service).get(&slot).map(|task| task.running_at);
        if let Some(since) = since {
            let is_stable = self.draft.passed(since, STABLE_PERIOD);
            return if is_stable { Progress::Done } else { Progress::Waiting("monitoring".to_owned()) };
        }
        let tasks = tasks_in(self.draft, self.service, slot);
        let has_exited = |task: &&Arc<Task>| {
            matches!(task.status.state, TaskState::Failed | TaskState::Complete) && task.ended_at >= began
        };
        let exits = Vec::from_iter(tasks.tasks().iter().filter(has_exited));
        let is_final = exits.len() >= MAX_EXITS || !tasks.tasks().iter().any(|task| is_live(task));
        match exits.last().filter(|_| is_final).map(|task| task.status.err.as_str()) {
            Some("") => Progress::Failed("the replica exits on the restored data".to_owned()),
            Some(error) => Progress::Failed(format!("the replica fails on the restored data: {error}")),
            None if self.draft.passed(began, timeout) => {
                Progress::Failed(format!("the replica is not ready after {}", duration::format(timeout)))
            }
            None => self.not_ready(slot),
        }
    }

    fn add(&mut self, slot: u64, start_reason: StartReason) -> Progress {
        let joins = start_reason == StartReason::Join;
        if let Err(index) = self.service.members.binary_search_by_key(&slot, |member| member.slot) {
            self.service.members.insert(index, Member { slot, start_reason, ..Member::default() });
            self.plan().held.extend(joins.then_some(slot));
            recreate(self.draft, self.service, slot);
        }
        // The other members must not be told about a member that has nowhere to run.
        let is_prepared = |task: &Arc<Task>| is_live(task) && task.status.state >= TaskState::Ready;
        match joins && !tasks_in(self.draft, self.service, slot).tasks().iter().any(is_prepared) {
            true => self.not_ready(slot),
            false => Progress::Done,
        }
    }

    fn stop(&mut self, slot: u64) -> Progress {
        if self.plan().held.insert(slot) {
            recreate(self.draft, self.service, slot);
        }
        let tasks = tasks_in(self.draft, self.service, slot);
        let mut stopping = tasks.tasks().iter().filter(|task| !wanted(task) && holds_resources(task));
        match stopping.any(|task| !is_lost(self.draft, &task.node_id)) {
            true => Progress::Waiting("stopping".to_owned()),
            false => Progress::Done,
        }
    }

    fn start(&mut self, slot: u64, reason: Option<StartReason>) -> Progress {
        self.plan().held.remove(&slot);
        if let Some((member, reason)) = self.member(slot).zip(reason) {
            member.start_reason = reason;
            recreate(self.draft, self.service, slot);
        }
        Progress::Done
    }

    fn reassign(&mut self, slot: u64, wanted: Option<NodeId>) -> Progress {
        let own = self.service.member(slot).and_then(|member| self.draft.state.node(&member.node_id));
        let node =
            wanted.or(own.filter(|node| is_open(node)).map(|node| node.id.clone())).unwrap_or_default();
        let Some(member) = self.member(slot) else { return Progress::Done };
        if member.node_id != node {
            (member.node_id, member.reservation) = (node, Reservation::default());
        }
        // If the member is replaced twice, the others still know it by its first address.
        member.replaced_address = member.replaced_address.or(member.address());
        member.addresses.clear();
        (member.start_reason, member.rebinds_volumes) = (StartReason::Replace, true);
        self.plan().held.insert(slot);
        recreate(self.draft, self.service, slot);
        Progress::Done
    }

    /// Replaces a member's task. A ready member keeps running until the new container has been created.
    fn update(&mut self, slot: u64) -> Progress {
        let (draft, service) = (&mut *self.draft, &*self.service);
        let tasks = tasks_in(draft, service, slot);
        let live = tasks.tasks().iter().filter(|task| is_live(task));
        let (new, old): (Vec<_>, Vec<_>) = live.partition(|task| is_as_wanted(draft, service, task));
        if old.is_empty() && tasks.current().is_none_or(|task| is_as_wanted(draft, service, task)) {
            return Progress::Done;
        }
        if let Some(status) = service.update_status.as_ref().filter(|status| status.state.is_paused()) {
            return Progress::Waiting(status.message.clone());
        }
        // A member on an unreachable node is probably still serving, and would restart when the node returns.
        if old.iter().any(|task| is_placed(task) && !answers(&draft.state, &task.node_id)) {
            return self.not_ready(slot);
        }
        if !member::ready(&draft.state, service).contains_key(&slot) {
            recreate(draft, service, slot);
            return Progress::Done;
        }
        let Some(next) = new.first() else {
            if draft.prefetch.holds(&draft.state, service) {
                return Progress::Waiting("pulling the new image on the members' nodes".to_owned());
            }
            let began = service.plans[self.index].step_started_at;
            let has_failed =
                |task: &&Arc<Task>| task.status.state == TaskState::Rejected && task.created_at >= began;
            if let Some(failed) = tasks.tasks().iter().find(has_failed) {
                return Progress::Failed(failed.status.err.clone());
            }
            fill(draft, service, &SlotKey::Replica(slot), Some(&tasks), Start::AfterOthers);
            return Progress::Waiting("preparing the new task".to_owned());
        };
        if next.status.state != TaskState::Ready {
            let reason = Some(&next.status.err).filter(|error| !error.is_empty()).cloned();
            return Progress::Waiting(reason.unwrap_or_else(|| "preparing the new task".to_owned()));
        }
        if let Some(reason) = member::budget_obstacle(&draft.state, service, slot) {
            return Progress::Waiting(reason);
        }
        let config = config_of(service);
        let updated = member::ready(&draft.state, service).into_values();
        let updated = updated.filter(|task| task.spec_version == service.spec_version);
        let latest = updated.filter_map(|task| task.running_at).max();
        if !draft.passed(latest, config.monitor().max(config.delay())) {
            return Progress::Waiting("monitoring the updated members".to_owned());
        }
        old.into_iter().for_each(|task| draft.desire(task, TaskState::Shutdown));
        Progress::Done
    }

    fn hook(&mut self, slot: u64, hook: MemberHook) -> Progress {
        let spec = self.draft.state.settings(&self.service.id).valid_stateful();
        let command = spec.and_then(|spec| spec.hooks.get(&hook)).cloned();
        let host = if matches!(hook, MemberHook::BeforeJoin | MemberHook::AfterLeave) {
            Host::Peer
        } else {
            Host::Own
        };
        let Some(command) = command.filter(|_| host == Host::Own || self.service.members.len() > 1) else {
            return Progress::Done;
        };
        self.execute_with_retries(slot, OperationKind::Run(command), host, HOOK_RETRIES)
    }

    fn job(&mut self, slot: u64, job: JobStep) -> Progress {
        let (state, id) = (&self.draft.state, &self.service.id);
        if self.service.plans[self.index].task_id.is_none() {
            // Admission control has checked only the images of the current spec against its template.
            let mut images = state.settings(id).valid_plans().into_iter().flat_map(|plans| plans.images());
            if !job.image.is_empty() && !images.any(|image| *image == job.image) {
                return Progress::Failed(format!("the service's plans no longer use image {}", job.image));
            }
            let is_stopping = |task: &Arc<Task>| {
                task.plan_job().is_some() && holds_resources(task) && answers(state, &task.node_id)
            };
            if state.tasks_and_calls(id).any(is_stopping) {
                return Progress::Waiting("stopping the previous job".to_owned());
            }
        }
        let retries = job.retries;
        self.execute_with_retries(slot, OperationKind::Job(job), Host::Own, retries)
    }

    fn execute_with_retries(&mut self, slot: u64, kind: OperationKind, host: Host, retries: u32) -> Progress {
        let Plan { failures, step_started_at, .. } = *self.plan();
        let backoff = |failures: u32| RETRY_BACKOFF * (1 << failures.min(HOOK_RETRIES));
        if failures > 0
            && self.plan().task_id.is_none()
            && !self.draft.passed(step_started_at, backoff(failures))
        {
            return Progress::Waiting(self.plan().message.clone());
        }
        match self.execute(slot, kind, host) {
            Progress::Failed(reason) if failures < retries => {
                let now = self.draft.now;
                (self.plan().failures, self.plan().step_started_at) = (failures + 1, Some(now));
                self.draft.wake(now.after(backoff(failures + 1)));
                Progress::Waiting(format!("retrying after: {reason}"))
            }
            other => other,
        }
    }

    /// Runs an operation on a node, through a task that is not a replica.
    fn execute(&mut self, slot: u64, mut kind: OperationKind, host: Host) -> Progress {
        if let Some(id) = self.plan().task_id.clone() {
            let task = self.draft.state.task(&id).cloned();
            let progress =
                task.map_or(Progress::Failed("its task was removed".to_owned()), |it| self.watch(&it));
            if !matches!(progress, Progress::Waiting(_)) {
                self.plan().task_id = None;
            }
            return progress;
        }
        let Some(host) = self.host(slot, &kind, host) else {
            return match host {
                Host::Own => self.not_ready(slot),
                Host::Peer => Progress::Waiting("no other replica is ready".to_owned()),
            };
        };
        let Some(node_id) = self.node_for(&kind, &host) else {
            return Progress::Waiting("no manager is available".to_owned());
        };
        backup::begin(self.draft, self.service, &self.service.plans[self.index], &mut kind);
        let HostPaths { data, files } = crate::backup::host_paths(&self.draft.state, self.service);
        let host_paths = match kind {
            OperationKind::BackupFiles(_) | OperationKind::RestoreFiles(_) => files,
            OperationKind::Run(_) | OperationKind::Job(_) | OperationKind::ClearVolumes => Vec::new(),
            _ => data,
        };
        if matches!(kind, OperationKind::Prune(_))
            && crate::backup::has_shrunk(&self.draft.state, self.service)
        {
            self.plan().warning =
                "the backup is much smaller than earlier ones. See `gantry alert ls`".to_owned();
        }
        let archive = crate::backup::settings(&self.draft.state, self.service).filter(|it| it.has_archive);
        let archive_restore_command = archive.and_then(|it| it.restore_command.clone());
        let (mut env, is_recovery) = (self.environment(slot), restore::is_recovery(self.plan()));
        if let Some(backup) = kind.restored().filter(|_| archive_restore_command.is_some()) {
            let own = crate::backup::latest(&self.draft.state, self.service).filter(|_| !is_recovery);
            let is_own = own.is_some_and(|own| own.origin == backup.origin);
            env.push(format!("GANTRY_RESTORE_TARGET={}", backup.target));
            env.push(format!("GANTRY_RESTORE_SAME_ORIGIN={is_own}"));
        }
        let spec = match kind {
            OperationKind::Verify(_) => job::files_of(&host),
            OperationKind::Download(..) if archive_restore_command.is_some() => job::files_of(&host),
            OperationKind::Run(_) => job::generated_secrets_of(&self.draft.state, &host),
            _ => Default::default(),
        };
        let operation = Operation {
            host: host.id.clone(),
            volumes: Vec::new(),
            kind,
            host_paths,
            is_recovery,
            archive_restore_command,
            env,
            repository: None,
        };
        let now = Some(self.draft.now);
        let mut task = Task {
            id: self.draft.ids.task(),
            created_at: now,
            updated_at: now,
            service_id: self.service.id.clone(),
            service_name: self.service.spec.name.clone(),
            slot,
            node_id,
            status: TaskStatus { timestamp: now, state: TaskState::Assigned, ..TaskStatus::default() },
            desired_state: TaskState::Complete,
            operation: Some(Box::new(operation)),
            spec: spec.into(),
            ..Task::default()
        };
        if let Some(step) = task.plan_job().cloned()
            && let Err(reason) = job::complete(&self.draft.state, self.service, &host, &step, &mut task)
        {
            return Progress::Failed(reason.to_string());
        }
        self.plan().task_id = Some(task.id.clone());
        let progress = self.watch(&task);
        self.draft.put_task(task);
        progress
    }

    /// Returns the node that runs an operation: that of its host, unless only managers can delete backups.
    fn node_for(&self, kind: &OperationKind, host: &Task) -> Option<NodeId> {
        let state = &self.draft.state;
        let has_credentials =
            crate::backup::destination(state).is_some_and(|it| !it.prune_environment.is_empty());
        if !has_credentials || !matches!(kind, OperationKind::Prune(_)) {
            return Some(host.node_id.clone());
        }
        let mut managers = state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager);
        managers.find(|node| answers(state, &node.id)).map(|node| node.id.clone())
    }

    fn watch(&mut self, task: &Task) -> Progress {
        let node = self.draft.state.node(&task.node_id).map(|node| node.description.hostname.clone());
        let own =
            task.plan_job().map(|job| Duration::from_millis(job.timeout_millis)).filter(|it| !it.is_zero());
        let kind = task.operation.as_ref().map(|operation| &operation.kind);
        let is_stopped = matches!(kind, Some(OperationKind::Backup(source)) if source.command.is_none());
        let downtime = crate::backup::settings(&self.draft.state, self.service).filter(|_| is_stopped);
        let downtime = downtime.map(|spec| spec.max_downtime);
        let (node, timeout) =
            (node.unwrap_or_else(|| task.node_id.to_string()), own.or(downtime).unwrap_or(self.timeout()));
        if let Some(kind) = kind.filter(|_| task.status.state == TaskState::Complete) {
            let output = task.status.container_status.as_ref().and_then(|status| status.output);
            backup::end(self.draft, self.service, kind, output);
        }
        if task.status.state.is_terminal() {
            self.draft.delete(ObjectRef::Task(task.id.clone()));
            let error: String = task.status.err.chars().take(MAX_ERROR_LEN).collect();
            return match task.status.state {
                TaskState::Complete => Progress::Done,
                _ => Progress::Failed(format!("on node {node}: {error}")),
            };
        }
        if is_lost(self.draft, &task.node_id) {
            Progress::Failed(format!("node {node} is down"))
        } else if self.draft.passed(task.created_at, timeout) {
            let remedy =
                downtime.map_or("", |_| ". To keep the replica stopped longer, set backup.max-downtime");
            Progress::Failed(format!("timed out after {} on node {node}{remedy}", duration::format(timeout)))
        } else {
            Progress::Waiting(format!("running on node {node}"))
        }
    }

    fn timeout(&self) -> Duration {
        let (labels, name) =
            (self.draft.state.settings(&self.service.id), &self.service.plans[self.index].name);
        let name = if name == RESTORE { BACKUP } else { name };
        let own = labels.valid_plans().and_then(|specs| specs.0.get(name)).map(|spec| spec.timeout);
        own.or(labels.valid_stateful().map(|spec| spec.timeout)).unwrap_or(DEFAULT_TIMEOUT)
    }

    /// Returns the task whose container an operation for the replica in `slot` can use now.
    fn host(&self, slot: u64, kind: &OperationKind, host: Host) -> Option<Arc<Task>> {
        let state = &self.draft.state;
        let all = || state.tasks_of_service(&self.service.id);
        let usable = all().filter(|task| is_live(task) && is_placed(task) && answers(state, &task.node_id));
        let runs = |task: &Task| task.status.state == TaskState::Running && !task.is_stopped_by_user();
        // The held task's container exists but has never run, so it identifies the volumes.
        let is_held = |task: &Task| {
            task.status.state == TaskState::Ready
                && task.desired_state == TaskState::Ready
                // The service may have been renamed, and its predecessor may still be stopping.
                && !state.tasks_of_node(&task.node_id).any(|it| !wanted(it) && holds_resources(it) && task.waits_for(it))
                && !all().any(|it| {
                    it.slot == slot && it.id != task.id && it.node_id == task.node_id && holds_resources(it)
                })
        };
        let suits = |task: &&Arc<Task>| match (kind, host) {
            (_, Host::Peer) => task.slot != slot && runs(task) && task.status.condition.is_none(),
            (OperationKind::FindBackups | OperationKind::Prune(_) | OperationKind::Check(..), _) => true,
            _ if task.slot != slot => false,
            (OperationKind::Job(job), _) if !job.mounts_volumes => true,
            (OperationKind::Run(_) | OperationKind::Preload | OperationKind::BackupSnapshot(_), _) => {
                runs(task)
            }
            (OperationKind::Discard(_), _) => true,
            (OperationKind::TakeSnapshot { .. } | OperationKind::StageSnapshot { .. }, _) => false,
            (
                OperationKind::Download(..)
                | OperationKind::Verify(_)
                | OperationKind::BackupFiles(_)
                | OperationKind::RestoreFiles(_),
                _,
            ) => task.status.state >= TaskState::Ready,
            (OperationKind::Load { .. }, _) => runs(task),
            (OperationKind::Backup(source), _) if source.command.is_some() => runs(task),
            (
                OperationKind::Backup(_)
                | OperationKind::Swap(_)
                | OperationKind::Revert(_)
                | OperationKind::ClearVolumes
                | OperationKind::Job(_),
                _,
            ) => self.service.holder(slot).is_some() && is_held(task),
        };
        usable.filter(suits).min_by_key(|task| (task.slot != slot, task.slot, task.created_at)).cloned()
    }

    /// Returns the variables that tell a command which replica the step is about.
    fn environment(&self, slot: u64) -> Vec<String> {
        let service = &*self.service;
        let address = service.member(slot).and_then(Member::address).map(|address| address.to_string());
        let slots = member::slots(&self.draft.state, service).into_iter();
        vec![
            format!("GANTRY_PLAN={}", service.plans[self.index].name),
            format!("GANTRY_TARGET_MEMBER={}", member::name(service, slot)),
            format!("GANTRY_TARGET_ADDRESS={}", address.unwrap_or_default()),
            format!("GANTRY_MEMBERS={}", Vec::from_iter(slots.map(|it| member::name(service, it))).join(",")),
        ]
    }
}

fn is_dump(kind: &OperationKind) -> bool {
    matches!(kind, OperationKind::Load { .. })
        || matches!(kind, OperationKind::Backup(it) if it.command.is_some())
}
