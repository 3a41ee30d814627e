//! Tasks: one attempt to run one container of a service on one node.
//!
//! A task's observed state only moves forward. A task is never reused: a restart is a new task in the same
//! slot.
//!
//! ```text
//! new → pending → assigned → accepted → preparing → ready → starting → running → complete
//!                                                                        │         shutdown, failed, rejected, orphaned, remove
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
    /// The progress of a task, in SwarmKit's order. The same values are used for its desired state.
    #[derive(Default)]
    TaskState, "task state":
    /// Created, but without addresses.
    #[default]
    New = "new",
    /// Waits for a node.
    Pending = "pending",
    /// Assigned to a node.
    Assigned = "assigned",
    /// The node knows about it.
    Accepted = "accepted",
    /// The node pulls the image and creates the container.
    Preparing = "preparing",
    /// Prepared, and could start.
    Ready = "ready",
    /// Is being started.
    Starting = "starting",
    /// Runs (and is healthy).
    Running = "running",
    /// Ended by itself with success.
    Complete = "complete",
    /// Stopped as wanted.
    Shutdown = "shutdown",
    /// Ended with an error.
    Failed = "failed",
    /// The node could not prepare it.
    Rejected = "rejected",
    /// Only as a desired state: to be removed with its history.
    Remove = "remove",
    /// Its node has been gone for a long time.
    Orphaned = "orphaned",
}

impl TaskState {
    /// Whether the container has ended, or will never run.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

/// What a node has to do with a task. A later goal replaces an earlier one, but never the other way round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// Prepare it, but do not start it.
    Prepare,
    /// Run it.
    Run,
    /// Stop it, but keep the container for its logs.
    Stop,
    /// Stop it, and remove the container.
    Remove,
    /// Remove it without a report, because the cluster has forgotten the task.
    Gone,
}

impl Goal {
    /// The node's goal for a desired state. (The desired state of a job's task is `complete`, which means to
    /// run it to its end.)
    pub fn from_desired_state(desired: TaskState) -> Self {
        match desired {
            state if state <= TaskState::Ready => Self::Prepare,
            TaskState::Starting | TaskState::Running | TaskState::Complete => Self::Run,
            TaskState::Remove => Self::Remove,
            _ => Self::Stop,
        }
    }
}

/// A task (Docker API: `Task`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Task {
    /// Id.
    #[serde(rename = "ID")]
    pub id: TaskId,
    /// Version.
    pub version: Version,
    /// When it was created in the store.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// When it last changed in the store.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Name, for attachments.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Its specification. It is a copy, so that changes of the service do not affect it.
    pub spec: Shared<TaskSpec>,
    /// Version of the service's template from which it was made.
    #[serde(rename = "GantrySpecVersion")]
    pub spec_version: u64,
    /// Id of the service; empty for attachments.
    #[serde(rename = "ServiceID", skip_serializing_if = "ServiceId::is_empty")]
    pub service_id: ServiceId,
    /// Name of the service, for container names and DNS.
    #[serde(rename = "GantryServiceName", skip_serializing_if = "String::is_empty")]
    pub service_name: String,
    /// Labels of the service at the time of the task's creation, for templates.
    #[serde(
        rename = "GantryServiceLabels",
        deserialize_with = "nullable",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub service_labels: BTreeMap<String, String>,
    /// Slot number: from 1 for replicated services, and 0 for global ones.
    #[serde(skip_serializing_if = "is_zero")]
    pub slot: u64,
    /// Id of the node; empty while it waits for one.
    #[serde(rename = "NodeID", skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
    /// The observed state. The node's agent writes it; before the task has a node, the managers do.
    pub status: TaskStatus,
    /// The desired state. Only the managers write it.
    pub desired_state: TaskState,
    /// Its addresses in each network.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub networks_attachments: Vec<NetworkAttachment>,
    /// Ports that are published on the node itself, with their numbers.
    #[serde(
        rename = "GantryHostPorts",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub host_ports: Vec<PortConfig>,
    /// The berth of its predecessor, if it shares that one's addresses, ports and sockets.
    #[serde(rename = "GantryInheritedBerth", skip_serializing_if = "Option::is_none")]
    pub inherited_sandbox: Option<TaskId>,
    /// The task on another node whose memory and addresses it gets.
    #[serde(rename = "GantryMovedFrom", skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<Box<MigrationOrigin>>,
    /// The generic resources of its node that it has until it ends.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub assigned_generic_resources: Vec<GenericResource>,
    /// The volumes that its node must have. The scheduler sets them together with the node.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<TaskVolume>,
    /// Earliest start of a replacement; `None` means at once.
    #[serde(rename = "GantryStartAfter", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub start_after: Option<Time>,
    /// How often the restart policy has replaced the task of its slot since the service last changed.
    #[serde(rename = "GantryRestartCount", skip_serializing_if = "is_zero")]
    pub restart_count: u32,
    /// Iteration of the job that it belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<Version>,
    /// When it was first seen running, by the managers' clock. The store sets this.
    #[serde(rename = "GantryRunningAt", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub running_at: Option<Time>,
    /// When its end was seen, by the managers' clock. The store sets this.
    #[serde(rename = "GantryEndedAt", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// The span of the request that caused it, as in [`crate::service::Service::trace`]. Empty if it replaces a task that has
    /// failed or had to leave its node.
    #[serde(rename = "GantryTrace", skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// What it does for a run of its job.
    #[serde(rename = "GantryWork", skip_serializing_if = "Option::is_none")]
    pub work: Option<Box<WorkItem>>,
}

impl Task {
    /// Whether a user has stopped or removed its container, which then is not replaced.
    pub fn is_stopped_by_user(&self) -> bool {
        self.status.condition == Some(TaskCondition::Stopped)
    }

    /// Whether its container keeps running although its health check fails.
    pub fn is_unhealthy(&self) -> bool {
        self.status.condition == Some(TaskCondition::Unhealthy) && !self.status.state.is_terminal()
    }

    /// Whether a user has paused its container.
    pub fn is_paused(&self) -> bool {
        self.status.condition == Some(TaskCondition::Paused) && !self.status.state.is_terminal()
    }

    /// Whether its program has run, or may start at any moment.
    pub fn may_have_run(&self) -> bool {
        match self.status.state {
            TaskState::New | TaskState::Pending | TaskState::Rejected => false,
            TaskState::Starting | TaskState::Running => true,
            state if state.is_terminal() => self.status.condition != Some(TaskCondition::StartFailed),
            _ => self.desired_state > TaskState::Ready,
        }
    }

    /// The run for which it works.
    pub fn run_id(&self) -> Option<RunId> {
        self.work.as_ref().map(|work| RunId::new(&self.service_id, work.run))
    }

    /// Its berth, if it has listening sockets. A berth has the id of its first task.
    pub fn shared_sandbox(&self) -> Option<&TaskId> {
        let has_sockets = !self.spec.handover.sockets.is_empty();
        has_sockets.then(|| self.inherited_sandbox.as_ref().unwrap_or(&self.id))
    }

    /// The container that does its work, if it has none of its own.
    pub fn call(&self) -> Option<&ResidentCall> {
        self.work.as_ref()?.call.as_ref()
    }

    /// The name that its service asks for, with the number of its slot.
    pub fn asked_name(&self) -> Option<String> {
        let asked = &self.spec.container_spec.as_ref()?.container_name;
        (!asked.is_empty()).then(|| asked.replace("{{.Task.Slot}}", &self.slot.to_string()))
    }

    /// The name of its container: `web.2.ID`, or `web.NODE.ID` for a task of a global service. An attachment
    /// has its own name.
    pub fn container_name(&self) -> String {
        let Self { service_name, id, .. } = self;
        match self.slot {
            _ if self.service_id.is_empty() => self.name.clone(),
            0 => format!("{service_name}.{}.{id}", self.node_id),
            slot => format!("{service_name}.{slot}.{id}"),
        }
    }
}

/// A local volume of a task. Managers send it with the task, and nodes report it with the task's container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskVolume {
    /// Its name on the node.
    pub name: String,
    /// The random id that the node stores beside the data. Managers send an empty one until they know it.
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The mount point, if a node reports an anonymous volume. Managers cannot see an image's `VOLUME`s.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub anonymous_path: String,
}

/// The task from which another one has moved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MigrationOrigin {
    /// Its id.
    #[serde(rename = "TaskID")]
    pub task: TaskId,
    /// The host name of its container, which the program still knows.
    pub hostname: String,
}

/// The observed status of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskStatus {
    /// When it last changed.
    #[serde(with = "empty_as_none")]
    pub timestamp: Option<Time>,
    /// State.
    pub state: TaskState,
    /// A description of the present step.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The complete error message, if something went wrong.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub err: String,
    /// What a pending task waits for, if the planner acts on that.
    #[serde(rename = "GantryPendingCause", skip_serializing_if = "Option::is_none")]
    pub pending_cause: Option<PendingCause>,
    /// What the state does not say about a container with Compose's lifecycle. `err` describes it.
    #[serde(rename = "GantryCondition", skip_serializing_if = "Option::is_none")]
    pub condition: Option<TaskCondition>,
    /// The container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_status: Option<TaskContainerStatus>,
    /// Ports that the node itself publishes.
    #[serde(deserialize_with = "nullable")]
    pub port_status: PortStatus,
}

string_enum! {
    /// Why a container does not serve. Unlike a task's state, this can change back until the task ends.
    TaskCondition, "task condition":
    /// It runs, and its health check fails.
    Unhealthy = "unhealthy",
    /// A user has paused it.
    Paused = "paused",
    /// A user has stopped or removed it.
    Stopped = "stopped",
    /// Its program could not be started, and so has written nothing.
    StartFailed = "start-failed",
}

/// Why a task is pending. A quota comes with its limit at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingCause {
    /// No node passes the scheduler's filters.
    NoNode,
    /// Its data is out of reach. Stopping other tasks would not help.
    Volume,
    /// Its owner's CPU quota is used up. In billionths of a CPU.
    CpuQuota(i64),
    /// Its owner's memory quota is used up. In bytes.
    MemoryQuota(i64),
    /// Its owner's storage quota is used up. In bytes.
    StorageQuota(i64),
}

impl PendingCause {
    /// Whether a quota is used up.
    pub fn is_quota(self) -> bool {
        matches!(self, Self::CpuQuota(_) | Self::MemoryQuota(_) | Self::StorageQuota(_))
    }
}

/// The container of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskContainerStatus {
    /// Id.
    #[serde(rename = "ContainerID")]
    pub container_id: ReportedContainerId,
    /// Process id on the node.
    #[serde(rename = "PID")]
    pub pid: i64,
    /// Exit code, after it has ended.
    #[serde(rename = "ExitCode")]
    pub exit_code: i64,
    /// Its host name, with templates filled in; empty means the first twelve digits of its id.
    #[serde(rename = "GantryHostname", skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Its volumes whose data exists only on this node.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<TaskVolume>,
}

impl TaskContainerStatus {
    /// The DNS names of the container besides the task's name: its host name, and its short id, which is also
    /// the default host name.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        [self.hostname.as_str(), self.container_id.short()].into_iter().filter(|name| !name.is_empty())
    }
}

/// Ports that a task publishes on its own node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortStatus {
    /// Ports.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
}

/// A task's addresses in a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachment {
    /// Id of the network.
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

    /// A node's report must not come back to it as a change.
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
            // These are there from the beginning, and stay.
            assigned_generic_resources: _,
            volumes: _,
            restart_count: _,
            inherited_sandbox: _,
            moved_from: _,
            trace: _,
            work: _,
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
