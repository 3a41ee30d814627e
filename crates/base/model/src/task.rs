//! Tasks: one attempt to run one container of a service on one node.
//!
//! A task's observed state only moves forward. A task is never reused: a restart is a new task in the same
//! slot.
//!
//! ```text
//! new → pending → assigned → accepted → preparing → ready → starting → running → complete
//!                                                                        └───────→ shutdown, failed,
//!                                                                                  rejected, orphaned,
//!                                                                                  remove
//! ```

use crate::id::{NetworkId, NodeId, ReportedContainerId, ServiceId, TaskId};
use crate::job::{ResidentCall, RunId, WorkItem};
use crate::list::Keyed;
use crate::service::{GenericResource, PortConfig, TaskSpec, Version};
use crate::shared::Shared;
use crate::string_enum::string_enum;
use crate::time::Time;
use crate::{empty_as_none, is_zero, nullable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

string_enum! {
    /// The observed or desired state of a task, ordered as in SwarmKit.
    #[derive(Default)]
    TaskState, "task state":
    /// Created, but addresses are not yet allocated.
    #[default]
    New = "new",
    /// Waiting to be scheduled.
    Pending = "pending",
    /// Assigned to a node.
    Assigned = "assigned",
    /// Accepted by the node.
    Accepted = "accepted",
    /// The node is pulling the image and creating the container.
    Preparing = "preparing",
    /// Prepared and ready to start.
    Ready = "ready",
    /// The container is starting.
    Starting = "starting",
    /// The container is running and has passed any health check.
    Running = "running",
    /// Exited successfully.
    Complete = "complete",
    /// Stopped on request.
    Shutdown = "shutdown",
    /// Exited with an error.
    Failed = "failed",
    /// The node failed to prepare the task.
    Rejected = "rejected",
    /// The task and its history should be removed. This value is used only as a desired state, never as an
    /// observed state.
    Remove = "remove",
    /// The task's node has been down for too long.
    Orphaned = "orphaned",
}

impl TaskState {
    /// Returns whether the container has exited or will never run.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

/// The action that a node must take for a task. The variants are declared in order. A task's goal can change
/// to a later variant but never to an earlier variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// Prepare the task without starting it.
    Prepare,
    /// Run the task.
    Run,
    /// Stop the task, but keep its container for the logs.
    Stop,
    /// Stop the task and remove its container.
    Remove,
    /// The task no longer exists in the cluster state. The node removes the task and does not report its
    /// status.
    Gone,
}

impl Goal {
    /// Returns the goal for a desired state. Job tasks have the desired state `complete`, which means run to
    /// completion.
    pub fn from_desired_state(desired: TaskState) -> Self {
        match desired {
            state if state <= TaskState::Ready => Self::Prepare,
            TaskState::Starting | TaskState::Running | TaskState::Complete => Self::Run,
            TaskState::Remove => Self::Remove,
            _ => Self::Stop,
        }
    }
}

string_enum! {
    /// Why a task may have to initialize or migrate data before it becomes healthy.
    FirstStart, "first start":
    /// No earlier task of the slot has been healthy with these mounts.
    NewData = "new-data",
    /// The last task of the slot that was healthy had another image.
    NewImage = "new-image",
}

/// A container that outlives its task, with its files and its log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InheritedContainer {
    /// The ID of the container.
    #[serde(rename = "ContainerID")]
    pub container_id: ReportedContainerId,
    /// The task that used the container last.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// The node that has the container.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
}

/// A task (Docker API: `Task`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Task {
    /// Task ID.
    #[serde(rename = "ID")]
    pub id: TaskId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Task name. Set only for tasks that attach a standalone container to a cluster network.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Snapshot of the service's task template, unaffected by later service updates.
    pub spec: Shared<TaskSpec>,
    /// Revision of the template from which the task was created.
    #[serde(rename = "GantrySpecVersion")]
    pub spec_version: u64,
    /// Service ID; empty for network attachments.
    #[serde(rename = "ServiceID", skip_serializing_if = "ServiceId::is_empty")]
    pub service_id: ServiceId,
    /// Name of the service, for container names and DNS.
    #[serde(rename = "GantryServiceName", skip_serializing_if = "String::is_empty")]
    pub service_name: String,
    /// Service labels at the time the task was created, for template expansion.
    #[serde(
        rename = "GantryServiceLabels",
        deserialize_with = "nullable",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub service_labels: BTreeMap<String, String>,
    /// Slot number: 1-based for replicated services, and 0 for global services.
    #[serde(skip_serializing_if = "is_zero")]
    pub slot: u64,
    /// Node ID; empty until the task is scheduled.
    #[serde(rename = "NodeID", skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
    /// The task's observed status. Managers write the status until the task is assigned to a node. After
    /// that, the node's agent writes the status.
    pub status: TaskStatus,
    /// The desired state. Only the managers write it.
    pub desired_state: TaskState,
    /// The task's addresses on each network.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub networks_attachments: Vec<NetworkAttachment>,
    /// Ports published directly on the task's node.
    #[serde(
        rename = "GantryHostPorts",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub host_ports: Vec<PortConfig>,
    /// If this task takes over the network sandbox of the task it replaces, the ID of that sandbox. A sandbox
    /// has the ID of the task that originally created it. The sandbox keeps its addresses, ports and
    /// listening sockets.
    #[serde(rename = "GantryInheritedSandbox", skip_serializing_if = "Option::is_none")]
    pub inherited_sandbox: Option<TaskId>,
    /// The container of an earlier task in the slot, which this task takes over if it runs on the same node.
    #[serde(rename = "GantryInheritedContainer", skip_serializing_if = "Option::is_none")]
    pub inherited_container: Option<Box<InheritedContainer>>,
    /// If a live migration created this task, identifies the original task. This task takes over the original
    /// task's memory and addresses.
    #[serde(rename = "GantryMovedFrom", skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<Box<MigrationOrigin>>,
    /// Generic resources that the task holds on its node until it exits.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub assigned_generic_resources: Vec<GenericResource>,
    /// Volumes that must exist on the node. Set by the scheduler when it assigns the task.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<TaskVolume>,
    /// The volume for each cluster mount, in order. Set by the scheduler when it assigns the task.
    #[serde(rename = "GantryClusterVolumes", skip_serializing_if = "Vec::is_empty")]
    pub cluster_volumes: Vec<crate::cluster_volume::VolumeClaim>,
    /// Earliest start time of a replacement task; `None` means immediately.
    #[serde(rename = "GantryStartAfter", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub start_after: Option<Time>,
    /// Number of times that the restart policy has replaced a task in this slot. The count is reset when the
    /// service changes.
    #[serde(rename = "GantryRestartCount", skip_serializing_if = "is_zero")]
    pub restart_count: u32,
    /// Whether this is the first task of its `spec_version` in a slot that has run another.
    #[serde(rename = "GantryIsUpdate", skip_serializing_if = "is_zero")]
    pub is_update: bool,
    /// Whether another task has already run the init containers that run once per service. Set by the
    /// scheduler.
    #[serde(rename = "GantryServiceInitialized", skip_serializing_if = "is_zero")]
    pub service_initialized: bool,
    /// If set, a failing health check does not stop the task before it has been healthy once. For `new-data`,
    /// this applies only if its container has data. Unset under the Compose lifecycle, which never stops it.
    #[serde(rename = "GantryFirstStart", skip_serializing_if = "Option::is_none")]
    pub first_start: Option<FirstStart>,
    /// Job iteration to which the task belongs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<Version>,
    /// Time at which the task was first observed running, by the managers' clock. Set by the store.
    #[serde(rename = "GantryRunningAt", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub running_at: Option<Time>,
    /// Time at which the task was observed to have finished, by the managers' clock. Set by the store.
    #[serde(rename = "GantryEndedAt", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Trace context of the request that led to this task's creation. See [`crate::service::Service::trace`].
    /// If the task replaces a failed or evicted task, the context is empty.
    #[serde(rename = "GantryTrace", skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// The part of a job run that this task executes. Unset if the task does not belong to a job run.
    #[serde(rename = "GantryWork", skip_serializing_if = "Option::is_none")]
    pub work: Option<Box<WorkItem>>,
    /// If the task belongs to a stateful service, what it is told about the members. Set by the scheduler.
    #[serde(rename = "GantryMember", skip_serializing_if = "Option::is_none")]
    pub member: Option<Box<crate::member::MemberInfo>>,
    /// The step of a plan that this task runs.
    #[serde(rename = "GantryOperation", skip_serializing_if = "Option::is_none")]
    pub operation: Option<Box<crate::plan::Operation>>,
}

impl Task {
    /// Returns whether the task may run only while its node holds a lease, because another task must be able
    /// to take its place safely: it is a singleton, or has exclusive access to a cluster volume.
    pub fn needs_lease(&self) -> bool {
        self.spec.singleton || self.cluster_volumes.iter().any(|claim| claim.is_exclusive)
    }

    /// Returns whether the task's container gets its service's archive.
    pub fn has_archive(&self) -> bool {
        let of_container = self.spec.container_spec.as_ref().map(|it| &it.labels);
        let label = |key| self.service_labels.get(key).or(of_container.and_then(|it| it.get(key)));
        label(crate::backup::ARCHIVE_LABEL).is_some_and(|it| it == "true")
            && label(crate::backup::LABEL).is_none_or(|it| it != "false")
    }

    /// Returns what the health check of a member's task has reported.
    pub fn report(&self) -> Option<&crate::member::HealthReport> {
        self.status.container_status.as_ref()?.report.as_deref()
    }

    /// Returns the ID of the container that the task's node has reported.
    pub fn container_id(&self) -> Option<&ReportedContainerId> {
        self.status.container_status.as_ref().map(|it| &it.container_id).filter(|id| !id.is_empty())
    }

    /// Returns the container that the task takes over on the node to which it is assigned.
    pub fn reused_container(&self) -> Option<&InheritedContainer> {
        self.inherited_container.as_deref().filter(|it| it.node_id == self.node_id)
    }

    /// Returns whether a user stopped or removed the container. Such a task is not replaced.
    pub fn is_stopped_by_user(&self) -> bool {
        self.status.condition == Some(TaskCondition::Stopped)
    }

    /// Returns whether the container is still running despite a failing health check.
    pub fn is_unhealthy(&self) -> bool {
        self.status.condition == Some(TaskCondition::Unhealthy) && !self.status.state.is_terminal()
    }

    /// Returns whether a user has paused the container.
    pub fn is_paused(&self) -> bool {
        self.status.condition == Some(TaskCondition::Paused) && !self.status.state.is_terminal()
    }

    /// Returns whether the task's process has run or could start at any moment.
    pub fn may_have_run(&self) -> bool {
        match self.status.state {
            TaskState::New | TaskState::Pending | TaskState::Rejected => false,
            TaskState::Starting | TaskState::Running => true,
            state if state.is_terminal() => self.status.condition != Some(TaskCondition::StartFailed),
            _ => self.desired_state > TaskState::Ready,
        }
    }

    /// Returns the ID of the job run that the task belongs to.
    pub fn run_id(&self) -> Option<RunId> {
        self.work.as_ref().map(|work| RunId::new(&self.service_id, work.run))
    }

    /// Returns the ID of the task's shared sandbox, or `None` if the task has no listening sockets to hand
    /// over. A shared sandbox has the ID of the first task that used it.
    pub fn shared_sandbox(&self) -> Option<&TaskId> {
        let has_sockets = !self.spec.handover.sockets.is_empty();
        has_sockets.then(|| self.inherited_sandbox.as_ref().unwrap_or(&self.id))
    }

    /// If this task belongs to a resident job, returns the request that starts the task's work. A resident
    /// job does its work in a container that is already running. Returns `None` for all other tasks.
    pub fn call(&self) -> Option<&ResidentCall> {
        self.work.as_ref()?.call.as_ref()
    }

    /// If the service has a custom container name, returns that name with `{{.Task.Slot}}` replaced by this
    /// task's slot number.
    pub fn asked_name(&self) -> Option<String> {
        let asked = &self.spec.container_spec.as_ref()?.container_name;
        (!asked.is_empty()).then(|| asked.replace("{{.Task.Slot}}", &self.slot.to_string()))
    }

    /// Returns what the task is for.
    pub fn kind(&self) -> TaskKind {
        match (&self.operation, &self.work) {
            (Some(_), _) if self.plan_job().is_some() => TaskKind::PlanJob,
            (Some(_), _) => TaskKind::PlanStep,
            (None, Some(work)) if work.call.is_some() => TaskKind::Call,
            (None, Some(_)) => TaskKind::Shard,
            (None, None) if self.job_iteration.is_some() => TaskKind::Completion,
            (None, None) if self.service_id.is_empty() => TaskKind::Attachment,
            (None, None) => TaskKind::Replica,
        }
    }

    /// Returns whether the task stands for a standalone container on a cluster network.
    pub fn is_attachment(&self) -> bool {
        self.kind() == TaskKind::Attachment
    }

    /// Returns whether the task is part of a job's run.
    pub fn is_in_run(&self) -> bool {
        matches!(self.kind(), TaskKind::Shard | TaskKind::Call)
    }

    /// Returns whether the task belongs to a job of either kind, Swarm's or Gantry's.
    pub fn is_job(&self) -> bool {
        matches!(self.kind(), TaskKind::Completion | TaskKind::Shard | TaskKind::Call)
    }

    /// Returns what identifies the task's slot within its service.
    pub fn slot_key(&self) -> SlotKey {
        match self.slot {
            0 => SlotKey::Node(self.node_id.clone()),
            number => SlotKey::Replica(number),
        }
    }

    /// Returns the default container name: `web.2.ID`, or `web.NODE.ID` for a global service. For a network
    /// attachment task, returns the task's name.
    pub fn container_name(&self) -> String {
        let Self { service_name, id, .. } = self;
        match self.slot {
            _ if self.is_attachment() => self.name.clone(),
            0 => format!("{service_name}.{}.{id}", self.node_id),
            slot => format!("{service_name}.{slot}.{id}"),
        }
    }
}

/// What a task is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskKind {
    /// Runs a replica of a service.
    Replica,
    /// Holds the addresses of a standalone container on a cluster network.
    Attachment,
    /// Belongs to a service in the mode `replicated-job` or `global-job`.
    Completion,
    /// Runs a shard of a job's run in its own container.
    Shard,
    /// Runs a shard of a resident job's run in a replica's container.
    Call,
    /// Runs a step of a plan in a replica's container, or on its volumes.
    PlanStep,
    /// Runs a step of a plan in its own container.
    PlanJob,
}

/// Identifies a slot of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SlotKey {
    /// The n-th replica.
    Replica(u64),
    /// A global service's slot on a node.
    Node(NodeId),
}

/// A node-local volume that a task uses. This type appears in two places. In the task, managers list the
/// volumes that the task requires. In the container status, the node lists the volumes that it mounted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskVolume {
    /// Volume name on the node.
    pub name: String,
    /// Random ID that the node stores with the volume's data. Empty until a node has reported the ID to the
    /// managers.
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// If the volume is anonymous, its mount point in the container. The node reports this path, because
    /// managers cannot see an image's `VOLUME` instructions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub anonymous_path: String,
}

/// The source task of a live migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MigrationOrigin {
    /// Source task ID.
    #[serde(rename = "TaskID")]
    pub task: TaskId,
    /// Hostname of the source container, which the migrated process still uses.
    pub hostname: String,
}

/// The observed status of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskStatus {
    /// Time of the last status change.
    #[serde(with = "empty_as_none")]
    pub timestamp: Option<Time>,
    /// Observed state.
    pub state: TaskState,
    /// Description of the current step.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Full error message; empty if there is no error.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub err: String,
    /// Machine-readable reason why the task is pending. Set only for causes that the planner needs to act on.
    #[serde(rename = "GantryPendingCause", skip_serializing_if = "Option::is_none")]
    pub pending_cause: Option<PendingCause>,
    /// Reason why the container is not serving, with details in `err`. Used only with the Compose lifecycle.
    #[serde(rename = "GantryCondition", skip_serializing_if = "Option::is_none")]
    pub condition: Option<TaskCondition>,
    /// Container status, once the container exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_status: Option<TaskContainerStatus>,
    /// Ports that the node itself publishes.
    #[serde(deserialize_with = "nullable")]
    pub port_status: PortStatus,
}

string_enum! {
    /// The reason why a container is not serving. A condition can be set and cleared again until the task
    /// finishes. This differs from the task state, which never returns to an earlier value.
    TaskCondition, "task condition":
    /// The container is running but failing its health check.
    Unhealthy = "unhealthy",
    /// A user paused the container.
    Paused = "paused",
    /// A user stopped or removed the container.
    Stopped = "stopped",
    /// The process could not be started, so it has not written any data.
    StartFailed = "start-failed",
    /// The container has ended because its node rebooted. Set with every lifecycle.
    Rebooted = "rebooted",
}

/// The reason a task is pending. Each quota variant holds the limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingCause {
    /// No node passes the scheduler's filters.
    NoNode,
    /// The task's volume data is unavailable. Preempting other tasks would not help.
    Volume,
    /// The owner's CPU quota (in billionths of a CPU) is exhausted.
    CpuQuota(i64),
    /// The owner's memory quota (in bytes) is exhausted.
    MemoryQuota(i64),
    /// The owner's storage quota (in bytes) is exhausted.
    StorageQuota(i64),
}

impl PendingCause {
    /// Returns whether the cause is an exhausted quota.
    pub fn is_quota(self) -> bool {
        matches!(self, Self::CpuQuota(_) | Self::MemoryQuota(_) | Self::StorageQuota(_))
    }
}

/// The status of a task's container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskContainerStatus {
    /// Container ID.
    #[serde(rename = "ContainerID")]
    pub container_id: ReportedContainerId,
    /// Process ID on the node.
    #[serde(rename = "PID")]
    pub pid: i64,
    /// Exit code, once the container has exited.
    #[serde(rename = "ExitCode")]
    pub exit_code: i64,
    /// Hostname after template expansion; empty means the first 12 digits of the container ID.
    #[serde(rename = "GantryHostname", skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Mounted volumes whose data exists only on this node.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<TaskVolume>,
    /// The sources of writable bind mounts that are directories on a local disk of this node.
    #[serde(rename = "GantryLocalPaths", skip_serializing_if = "Vec::is_empty")]
    pub local_paths: Vec<String>,
    /// The role that a member's health check reports, such as `primary`.
    #[serde(rename = "GantryRole", skip_serializing_if = "String::is_empty")]
    pub role: String,
    /// What else a member's latest health check has reported.
    #[serde(rename = "GantryReport", skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<crate::member::HealthReport>>,
    /// Set while the container does not accept connections on a port that its service's routes name.
    #[serde(rename = "GantryClosedPorts", skip_serializing_if = "Option::is_none")]
    pub closed_ports: Option<Box<ClosedPorts>>,
    /// What a step of a plan has reported.
    #[serde(rename = "GantryOutput", skip_serializing_if = "Option::is_none")]
    pub output: Option<crate::plan::OperationOutput>,
}

/// The ports on which the reverse proxy cannot connect to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClosedPorts {
    /// The container ports.
    pub ports: Vec<u16>,
    /// The first TCP addresses on which the container does listen.
    pub listeners: Vec<std::net::SocketAddr>,
}

impl ClosedPorts {
    /// Returns whether the container listens on `port`, but only on addresses that the proxy cannot reach.
    pub fn has_wrong_address(&self, port: u16) -> bool {
        self.ports.contains(&port) && self.listeners.iter().any(|it| it.port() == port)
    }

    /// Says where the container does listen instead of on `port`, and what to change.
    pub fn explain(&self, port: u16) -> String {
        let addresses = Vec::from_iter(self.listeners.iter().map(ToString::to_string)).join(", ");
        match self.has_wrong_address(port) {
            true => format!("it listens on {addresses}. Make it listen on 0.0.0.0:{port}"),
            false if self.listeners.is_empty() => "it listens on no TCP port".to_owned(),
            false => format!("it listens on {addresses}. Set the port of the route to the right one"),
        }
    }
}

impl TaskContainerStatus {
    /// Returns the container's hostname and short ID, which serve as DNS names in addition to the task name.
    /// The short ID is also the default hostname.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        [self.hostname.as_str(), self.container_id.short()].into_iter().filter(|name| !name.is_empty())
    }
}

/// Ports that a task publishes on its own node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortStatus {
    /// Published host ports.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
}

/// A task's addresses in a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachment {
    /// Network ID.
    #[serde(rename = "GantryNetworkID")]
    pub network_id: NetworkId,
    /// Addresses with their prefix length: `10.0.1.7/24`.
    #[serde(deserialize_with = "nullable")]
    pub addresses: Vec<String>,
    /// Additional DNS names of the task in the network.
    #[serde(rename = "GantryAliases", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

impl Keyed for Task {
    type Key = TaskId;

    fn key(&self) -> TaskId {
        self.id.clone()
    }

    /// Compares two tasks, ignoring their status fields. The status comes from the node's own reports, so a
    /// status change does not need to be sent back to the node.
    fn is_as(&self, other: &Self) -> bool {
        let Self {
            id,
            version: _,
            created_at,
            updated_at: _,
            name,
            labels,
            spec,
            spec_version,
            service_id,
            service_name,
            service_labels,
            slot,
            node_id,
            status: _,
            desired_state,
            networks_attachments,
            host_ports,
            start_after,
            job_iteration,
            running_at: _,
            ended_at: _,
            // These fields never change after the node first receives the task.
            assigned_generic_resources: _,
            volumes: _,
            cluster_volumes: _,
            restart_count: _,
            is_update: _,
            service_initialized: _,
            first_start: _,
            inherited_sandbox: _,
            inherited_container: _,
            moved_from: _,
            trace: _,
            work: _,
            member: _,
            operation: _,
        } = self;
        (id, created_at, name, spec_version, slot, desired_state, start_after, job_iteration)
            == (
                &other.id,
                &other.created_at,
                &other.name,
                &other.spec_version,
                &other.slot,
                &other.desired_state,
                &other.start_after,
                &other.job_iteration,
            )
            && (labels, service_id, service_name, service_labels, node_id)
                == (
                    &other.labels,
                    &other.service_id,
                    &other.service_name,
                    &other.service_labels,
                    &other.node_id,
                )
            && (networks_attachments, host_ports) == (&other.networks_attachments, &other.host_ports)
            && spec == &other.spec
    }
}
