//! Plans: ordered operations on the replicas of a service (docs/guides/plans.md).
//!
//! A plan is a list of steps that the leader runs one at a time. It is stored in its service, so the next
//! leader continues it.
//!
//! ```text
//!             start            last step
//!   idle ───────────▶ running ───────────▶ complete
//!                      ▲ │ │ └─ cancel ──▶ canceled
//!        resume, retry │ │ └─── error ───▶ failed
//!              or skip │ └───── pause ───▶ paused
//! ```

use crate::backup::{BackupRef, Repository};
use crate::id::{NodeId, ServiceId, TaskId};
use crate::is_zero;
use crate::member::StartReason;
use crate::string_enum::string_enum;
use crate::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Prefix of the labels that define plans.
pub const LABEL_PREFIX: &str = "gantry.plan.";

/// The latest run of one of a service's plans.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plan {
    /// The plan's name, which is unique within its service.
    pub name: String,
    /// The plan's state.
    pub state: PlanState,
    /// What the current step is waiting for, or why the plan failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// What a user should know about the latest run, even if it has succeeded.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warning: String,
    /// The steps, in order. Consecutive steps with the same `Phase` form a phase.
    pub steps: Vec<Step>,
    /// The slots of the replicas that must not start.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<u64>,
    /// The task that runs the current step on a node.
    #[serde(rename = "TaskID", skip_serializing_if = "Option::is_none")]
    pub task_id: Option<TaskId>,
    /// The number of failed attempts of the current step.
    #[serde(skip_serializing_if = "is_zero")]
    pub failures: u32,
    /// When the current attempt of the current step began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_started_at: Option<Time>,
    /// When the latest run began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When a run last completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub succeeded_at: Option<Time>,
    /// For a plan that Gantry starts when the service changes, the spec that the plan rolls out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Target>,
    /// When the schedule starts the next run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_at: Option<Time>,
    /// The earliest scheduled time since which no run has completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_since: Option<Time>,
}

impl Plan {
    /// Returns the ID of the backup that the plan takes, if it takes one.
    pub fn backup_id(&self) -> Option<&String> {
        self.steps.iter().find_map(|step| match &step.action {
            Action::Execute(
                OperationKind::Backup(BackupSource { id, .. })
                | OperationKind::BackupSnapshot(id)
                | OperationKind::BackupFiles(id),
            ) => Some(id),
            _ => None,
        })
    }

    /// Returns the index of the first step that is not done.
    pub fn current(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.state == StepState::Pending)
    }

    /// Returns whether the plan has steps left and has not been canceled.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.state, PlanState::Running | PlanState::Paused | PlanState::Failed)
            && self.current().is_some()
    }

    /// Returns whether the plan has continued after a failure.
    pub fn has_failed_step(&self) -> bool {
        self.steps.iter().any(|step| step.state == StepState::Failed)
    }

    /// Returns whether the service's other plans must wait for this one.
    pub fn is_busy(&self) -> bool {
        self.task_id.is_some() || !self.held.is_empty()
    }
}

/// The version of a service that a plan rolls out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Target {
    /// The revision of the task template.
    pub spec_version: u64,
    /// The number of replicas.
    pub replicas: u64,
}

string_enum! {
    /// The state of a plan.
    #[derive(Default)]
    PlanState, "plan state":
    /// The plan has never run.
    #[default]
    Idle = "idle",
    /// A step is running or waiting.
    Running = "running",
    /// No further step starts until the plan is resumed.
    Paused = "paused",
    /// A step has failed.
    Failed = "failed",
    /// All steps are done.
    Complete = "complete",
    /// A user has ended the plan.
    Canceled = "canceled",
}

string_enum! {
    /// The state of a step.
    #[derive(Default)]
    StepState, "step state":
    /// The step is in progress or has not begun.
    #[default]
    Pending = "pending",
    /// The step has succeeded.
    Complete = "complete",
    /// The step was skipped.
    Skipped = "skipped",
    /// The step has failed, and the plan has continued with the next phase.
    Failed = "failed",
}

/// One step of a plan. A step may run more than once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "PlanStep")]
pub struct Step {
    /// The name of the step's phase.
    pub phase: String,
    /// The slot of the replica that the step applies to.
    pub slot: u64,
    /// What the step does.
    pub action: Action,
    /// The step's state.
    pub state: StepState,
}

/// What a step does to its replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Action {
    /// Creates the member. A member that joins is held, and the step waits until it has a node.
    Add(StartReason),
    /// Deletes the member. Its volumes are kept.
    Remove,
    /// Prepares a task with the current spec, and stops the old task when the disruption budget allows.
    Update,
    /// Stops and holds the replica when the disruption budget allows.
    Stop,
    /// Stops and holds the replica, regardless of the disruption budget.
    ForceStop,
    /// Releases the replica. With a reason, its task is recreated so that it is told that reason.
    Start(Option<StartReason>),
    /// Waits until the replica is ready.
    Wait,
    /// Gives the member new addresses, and a new node if one is given or its own is unavailable.
    Reassign(Option<NodeId>),
    /// Runs the command that the service's current spec has for a hook.
    Hook(MemberHook),
    /// Runs an operation on the replica's node.
    Execute(OperationKind),
    /// Runs a shell command in another replica that is ready.
    RunOnPeer(String),
}

string_enum! {
    /// A point in a member's life at which Gantry runs a command.
    MemberHook, "hook":
    /// Runs in the first member, once all members of a new service are ready.
    AfterBootstrap = "after-bootstrap",
    /// Runs in another member before a new or replaced member starts.
    BeforeJoin = "before-join",
    /// Runs in a member before it is scaled down.
    BeforeLeave = "before-leave",
    /// Runs in another member after a member has stopped to be removed or replaced.
    AfterLeave = "after-leave",
}

/// The work that a node does for a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    /// Runs a shell command in the container.
    Run(String),
    /// Runs a separate container to completion.
    Job(JobStep),
    /// Moves the data of the stopped container's volumes to new volumes.
    ClearVolumes,
    /// Uploads the volumes of the running container, so that the backup that follows has less to upload.
    Preload,
    /// Backs up the stopped container's volumes, or the output of a command.
    Backup(BackupSource),
    /// Backs up a snapshot of the running container's volume, as the backup with this ID.
    BackupSnapshot(String),
    /// Counts the backups of other origins.
    FindBackups,
    /// Backs up the host paths that the container only reads, as a part of the backup with this ID.
    BackupFiles(String),
    /// Restores those of the host paths that the container only reads that are missing or empty.
    RestoreFiles(BackupRef),
    /// Deletes backups of the current origin. The leader chooses them when the step begins.
    Prune(Expired),
    /// Checks the repository, and reads part `.0` of `.1` of its data.
    Check(u32, u32),
    /// Downloads and verifies a backup of the volumes, for the restore with this ID.
    Download(BackupRef, String),
    /// Replaces the stopped container's volumes with the download of the restore with this ID.
    Swap(String),
    /// Gives the stopped container's volumes the data that they had before the restore with this ID.
    Revert(String),
    /// Deletes the download of the restore with this ID.
    Discard(String),
    /// Downloads and verifies a dump, copies the volumes aside if there is room, and loads the dump. Counts 1
    /// once the volumes are copied.
    Load {
        /// The dump.
        backup: BackupRef,
        /// The shell command that reads it.
        command: String,
        /// The ID of the restore.
        restore: String,
    },
    /// Restores a backup into an isolated copy of the container, and removes the copy again.
    Verify(Verification),
    /// Copies an application's data on one node as it is at one moment.
    TakeSnapshot {
        /// The name of the application, whose containers may be paused.
        application: String,
        /// The ID of the snapshot.
        id: String,
        /// The IDs of the application's earlier snapshots that are deleted afterward.
        expired: Vec<String>,
    },
    /// Copies a snapshot of an application's data, for a `Swap`.
    StageSnapshot {
        /// The name of the application.
        application: String,
        /// The ID of the snapshot.
        id: String,
        /// Whether the snapshot is the data that the restore with that ID has set aside.
        is_set_aside: bool,
        /// The ID of the restore.
        restore: String,
    },
}

/// What to delete from a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "ExpiredBackups")]
pub struct Expired {
    /// The IDs of whole backups.
    pub backups: Vec<String>,
    /// The ID and the source of each part of a backup that has failed.
    pub parts: Vec<(String, String)>,
}

/// How to try a backup out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Verification {
    /// The backup.
    pub backup: BackupRef,
    /// The shell command that reads a dump. `None` means that the backup has volumes.
    pub restore_command: Option<String>,
    /// A shell command that must succeed in the copy.
    pub command: Option<String>,
}

/// A container that a step runs with the settings of its service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobStep {
    /// The program and its arguments. Empty means the image's entrypoint and command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The image. Empty means the service's image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Whether the container mounts the volumes of the stopped replica.
    #[serde(skip_serializing_if = "is_zero")]
    pub mounts_volumes: bool,
    /// How often a failed attempt is repeated.
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: u32,
    /// How long one attempt may run, in milliseconds. 0 means the plan's timeout.
    #[serde(skip_serializing_if = "is_zero")]
    pub timeout_millis: u64,
}

/// The ID and the content of a new backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupSource {
    /// The backup's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The shell command that prints a dump. `None` means the volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

impl OperationKind {
    /// Returns whether the operation needs the backup repository.
    pub fn uses_repository(&self) -> bool {
        !matches!(
            self,
            Self::Run(_)
                | Self::Job(_)
                | Self::ClearVolumes
                | Self::Swap(_)
                | Self::Revert(_)
                | Self::Discard(_)
                | Self::TakeSnapshot { .. }
                | Self::StageSnapshot { .. }
        )
    }

    /// Returns the backup that the operation restores.
    pub fn restored(&self) -> Option<&BackupRef> {
        if let Self::Download(backup, _)
        | Self::RestoreFiles(backup)
        | Self::Load { backup, .. }
        | Self::Verify(Verification { backup, .. }) = self
        {
            Some(backup)
        } else {
            None
        }
    }
}

impl std::fmt::Display for Action {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Add(_) => "add",
            Self::Remove => "remove",
            Self::Update => "update",
            Self::Stop | Self::ForceStop => "stop",
            Self::Start(_) => "start",
            Self::Wait => "wait",
            Self::Reassign(_) => "reassign",
            Self::Hook(hook) => hook.as_str(),
            Self::RunOnPeer(_) => "run-on-peer",
            Self::Execute(OperationKind::Run(_)) => "run",
            Self::Execute(OperationKind::Job(_)) => "job",
            Self::Execute(OperationKind::ClearVolumes) => "clear-volumes",
            Self::Execute(OperationKind::Preload) => "preload",
            Self::Execute(OperationKind::Backup(_) | OperationKind::BackupSnapshot(_)) => "back-up",
            Self::Execute(OperationKind::BackupFiles(_)) => "back-up-files",
            Self::Execute(OperationKind::RestoreFiles(_)) => "restore-files",
            Self::Execute(OperationKind::Prune(_)) => "prune",
            Self::Execute(OperationKind::FindBackups) => "find-backups",
            Self::Execute(OperationKind::Check(..)) => "check",
            Self::Execute(OperationKind::Download(..)) => "download",
            Self::Execute(OperationKind::Swap(_)) => "swap",
            Self::Execute(OperationKind::Revert(_)) => "revert",
            Self::Execute(OperationKind::Discard(_)) => "discard",
            Self::Execute(OperationKind::Load { .. }) => "load",
            Self::Execute(OperationKind::Verify(_)) => "verify",
            Self::Execute(OperationKind::TakeSnapshot { .. }) => "take-snapshot",
            Self::Execute(OperationKind::StageSnapshot { .. }) => "stage-snapshot",
        })
    }
}

/// The work of a task that runs a step. Only a job has a container of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Operation {
    /// The task whose container the operation uses. Empty if it is a part of a deployment, and not of a plan.
    pub host: TaskId,
    /// The volumes that an operation without a host works on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// What to do.
    pub kind: OperationKind,
    /// The sources of the bind mounts that the operation works on, besides the volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_paths: Vec<String>,
    /// Whether it is a part of a recovery, which leaves the mounts that a backup lacks as they are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recovery: bool,
    /// If the service has an archive, the shell command that fills empty volumes from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_restore_command: Option<String>,
    /// Additional environment variables of a command, as `KEY=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// The service's backup repository. Set only in the node's assignment, never in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<Repository>,
}

/// What an operation reports to the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationOutput {
    /// A part of a backup has this size.
    SavedBytes(u64),
    /// The repository has backups of another origin.
    OtherOrigin,
    /// The volumes were copied aside before a dump was loaded. This is reported even if the load fails.
    CopiedAside,
}

/// A user's request to start or control a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanRequest {
    /// Applies a command to the named plan.
    Control(String, PlanCommand),
    /// Replaces the member in a slot, optionally on the named node.
    Replace(u64, Option<String>),
    /// Restores a backup.
    Restore(BackupRef),
    /// Verifies a backup.
    Verify(BackupRef),
    /// Confirms that the service's current data is to be backed up, although it is new or has shrunk.
    ConfirmBackups,
}

string_enum! {
    /// A command for a plan.
    PlanCommand, "plan command":
    /// Starts a new run.
    Start = "start",
    /// Lets the current step finish, and starts no further step.
    Pause = "pause",
    /// Continues a paused plan.
    Resume = "resume",
    /// Runs the current step again.
    Retry = "retry",
    /// Continues with the next step.
    Skip = "skip",
    /// Ends the plan, and releases the replicas that it holds. A restore of volumes is undone first.
    Cancel = "cancel",
}

/// A plan, as returned by the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PlanView {
    /// The ID of the plan's service.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// The name of the plan's service.
    pub service: String,
    /// A description of the current step, such as `db-2: wait`. Empty if the plan has ended.
    pub step: String,
    /// The plan.
    pub plan: Plan,
}
