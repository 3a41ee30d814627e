//! Services: the user's specification of what to run in the cluster, and its updates.

mod container;
mod handover;
mod host;
mod lifecycle;
mod mode;
mod port;
mod resources;
mod update;

pub use crate::generic_resource::{DiscreteResource, GenericResource, NamedResource};
pub use container::{
    AppArmor, ConfigReference, ContainerSpec, CredentialSpec, DnsConfig, FileTarget, Privileges,
    SeccompFilter, SecretReference, SelinuxContext,
};
pub use handover::{Handover, HandoverTrigger, InvalidTrigger, Transfer};
pub use host::{Hook, Hooks, HostOptions, PullPolicy};
pub use lifecycle::{LIFECYCLE_LABEL, Lifecycle};
pub use mode::ServiceMode;
pub use port::{EndpointMode, EndpointSpec, PortConfig, PublishMode};
pub use resources::{ResourceRequirements, TaskResources};
pub use update::{FailureAction, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus};

use crate::duration::nanos;
use crate::id::{NetworkId, ReportedContainerId, ServiceId};
use crate::string_enum::string_enum;
use crate::time::Time;
use crate::{empty_as_none, is_zero, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The label with the name of the application. Docker's `stack` commands look for it.
pub const LABEL_STACK: &str = "com.docker.stack.namespace";

/// The version of an object in the store. A write names the version that the client read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Version {
    /// Raft index of the last change.
    pub index: u64,
}

/// A service (Docker API: `Service`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Service {
    /// Id.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Version.
    pub version: Version,
    /// When it was created in the store.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// When it last changed in the store.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Its specification.
    pub spec: ServiceSpec,
    /// The specification before the last update. It is large, and most jobs have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// Ports and virtual IPs.
    #[serde(deserialize_with = "nullable")]
    pub endpoint: Endpoint,
    /// Progress of the last update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_status: Option<UpdateStatus>,
    /// Counts of tasks. They are included only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_status: Option<ServiceStatus>,
    /// For jobs: the present iteration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_status: Option<JobStatus>,
    /// Counts the changes of the task template. Tasks with an older template are replaced.
    #[serde(rename = "GantrySpecVersion")]
    pub spec_version: u64,
    /// The `spec_version` at which it was last started after a stop, if it has Compose's lifecycle.
    #[serde(rename = "GantryStartVersion", skip_serializing_if = "is_zero")]
    pub start_version: u64,
    /// The version in which the specification last changed. The store sets this. The managers also change a
    /// service (its addresses, the progress of an update) between a client's read and its write, and that
    /// must not be a conflict.
    #[serde(rename = "GantrySpecSince")]
    pub spec_since: Version,
    /// The span of the request that asked for the present specification, as in the header `traceparent`. Empty if nobody
    /// collects traces.
    #[serde(rename = "GantryTrace", skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// What the scaler wants, beside the number in the specification, which is the user's.
    #[serde(rename = "GantryScale", skip_serializing_if = "Option::is_none")]
    pub scale: Option<Scale>,
    /// The mount points at which its tasks have had anonymous volumes. Paths stay, because a rollback may need them.
    #[serde(rename = "GantryAnonymousVolumes", skip_serializing_if = "Vec::is_empty")]
    pub anonymous_volumes: Vec<String>,
}

/// The number of tasks that the scaler wants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Scale {
    /// Number of tasks.
    pub replicas: u64,
    /// Why.
    pub reason: String,
    /// Whether the number stays as it is because the custom metric could not be fetched.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_metric_unknown: bool,
    /// Since when.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

impl Service {
    /// Whether an update or a rollback is in progress.
    pub fn is_updating(&self) -> bool {
        self.update_status.as_ref().is_some_and(|status| status.state.is_going_on())
    }

    /// Whether the specification has not changed since a client read this version.
    pub fn was_read_at(&self, read: Version) -> bool {
        (self.spec_since.index..=self.version.index).contains(&read.index)
    }
}

/// The present iteration of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobStatus {
    /// Increases with every update of the service.
    pub job_iteration: Version,
    /// When the iteration started.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub last_execution: Option<Time>,
}

/// Counts of a service's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceStatus {
    /// Number of running tasks.
    pub running_tasks: u64,
    /// Number of wanted tasks.
    pub desired_tasks: u64,
    /// Number of completed tasks (for jobs).
    pub completed_tasks: u64,
    /// How many of the wanted tasks have succeeded and will not run again, such as a database migration.
    #[serde(rename = "GantryFinishedTasks", skip_serializing_if = "is_zero")]
    pub finished_tasks: u64,
}

/// The specification of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    /// Unique name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The template for its tasks.
    pub task_template: TaskSpec,
    /// How many tasks it has, and of which kind.
    #[serde(deserialize_with = "nullable")]
    pub mode: ServiceMode,
    /// The settings for updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_config: Option<UpdateConfig>,
    /// The settings for roll-backs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_config: Option<UpdateConfig>,
    /// Networks from old clients. Newer ones put them into the template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Vec<NetworkAttachmentConfig>>,
    /// Published ports, and what its name resolves to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_spec: Option<EndpointSpec>,
}

impl ServiceSpec {
    /// The requested ports.
    pub fn ports(&self) -> &[PortConfig] {
        self.endpoint_spec.as_ref().map(|spec| spec.ports.as_slice()).unwrap_or_default()
    }

    /// The networks that the tasks join: those of the task template, or else those in the deprecated top-level field.
    pub fn effective_networks(&self) -> &[NetworkAttachmentConfig] {
        let template = &self.task_template.networks;
        if template.is_empty() { self.networks.as_deref().unwrap_or_default() } else { template }
    }
}

/// A constraint that no node meets. It stops a global or autoscaled service, which 0 replicas cannot do.
pub const STOPPED_CONSTRAINT: &str = "node.id==(stopped)";

/// The specification of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskSpec {
    /// The container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_spec: Option<ContainerSpec>,
    /// For tasks that stand for a container outside services on a cluster network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_attachment_spec: Option<NetworkAttachmentSpec>,
    /// Limits and reservations.
    #[serde(deserialize_with = "nullable")]
    pub resources: ResourceRequirements,
    /// When to replace an ended task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_policy: Option<TaskRestartPolicy>,
    /// Where it may run.
    #[serde(deserialize_with = "nullable")]
    pub placement: Placement,
    /// Networks.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Log driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<LogDriver>,
    /// The quality class. The managers set this from the label `gantry.class`.
    #[serde(rename = "GantryClass", skip_serializing_if = "Option::is_none")]
    pub class: Option<Box<crate::qos_class::QosClass>>,
    /// To whom its tasks belong; empty if to nobody. The managers set this from the label `gantry.owner`.
    #[serde(rename = "GantryOwner", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// The most containers that a task of an owner's function has at a time; 0 for other tasks. The managers set this.
    #[serde(rename = "GantryCalls", skip_serializing_if = "is_zero")]
    pub calls: u16,
    /// A counter. Changing it replaces all tasks.
    #[serde(deserialize_with = "nullable")]
    pub force_update: u64,
    /// The kind of task; `None` means a container.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<TaskRuntime>")]
    pub runtime: Option<TaskRuntime>,
    /// Whether the task runs only while its node has a lease. The managers set this from the label `gantry.singleton`.
    #[serde(rename = "GantrySingleton", skip_serializing_if = "is_zero")]
    pub singleton: bool,
    /// What the next task of a slot gets from the one before. The managers set this from the labels `gantry.sockets` and
    /// `gantry.handover`.
    #[serde(rename = "GantryHandover", deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub handover: Handover,
    /// What happens to unhealthy and stopped containers. The managers set this from the label `gantry.lifecycle`.
    #[serde(rename = "GantryLifecycle", deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub lifecycle: Lifecycle,
}

impl TaskSpec {
    /// Copies the fields that the managers derive from labels. What a client sends in them has no effect.
    pub fn copy_derived_fields(&mut self, stored: &Self) {
        self.class.clone_from(&stored.class);
        self.owner.clone_from(&stored.owner);
        self.handover.clone_from(&stored.handover);
        (self.calls, self.singleton, self.lifecycle) = (stored.calls, stored.singleton, stored.lifecycle);
    }

    /// What must be free on its node: its own reservations, and what its class promises.
    pub fn reserved(&self) -> Option<TaskResources> {
        let own = self.resources.reservations.clone();
        let Some(class) = &self.class else { return own };
        let mut all = own.unwrap_or_default();
        all.memory_bytes = all.memory_bytes.max(class.memory_protection.cast_signed());
        all.generic_resources.extend(class.reservations());
        Some(all)
    }
}

string_enum! {
    /// The kind of a task.
    TaskRuntime, "runtime":
    /// A container of a service.
    Container = "container",
    /// Nothing is started. The task stands for a container outside services on a cluster network.
    Attachment = "attachment",
}

/// A container outside services on a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachmentSpec {
    /// Id of the container.
    #[serde(rename = "ContainerID")]
    pub container_id: ReportedContainerId,
    /// Its DNS names (only in Gantry).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

string_enum! {
    /// After which ends a task is replaced.
    #[derive(Default)]
    RestartCondition, "restart condition":
    /// After no end.
    Never = "none",
    /// Only after an error.
    OnFailure = "on-failure",
    /// After every end.
    #[default]
    Any = "any",
}

/// When to replace an ended task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskRestartPolicy {
    /// After which ends to replace it; `None` means any.
    #[serde(with = "empty_as_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<RestartCondition>")]
    pub condition: Option<RestartCondition>,
    /// Delay in nanoseconds; `None` means 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<i64>,
    /// Highest number of attempts; 0 or `None` means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u64>,
    /// After this time in nanoseconds, a restart counts as successful; 0 or `None` means never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<i64>,
}

impl TaskRestartPolicy {
    /// Default delay before a restart.
    const DEFAULT_DELAY: Duration = Duration::from_secs(5);

    /// The explicit form of the defaults, for a service without a policy.
    pub fn standard() -> Self {
        Self {
            condition: Some(RestartCondition::default()),
            delay: i64::try_from(Self::DEFAULT_DELAY.as_nanos()).ok(),
            max_attempts: Some(0),
            window: None,
        }
    }

    /// Delay before a restart.
    pub fn delay(&self) -> Duration {
        self.delay.map_or(Self::DEFAULT_DELAY, nanos)
    }

    /// How long a task must run until its restart counts as successful; zero means that none ever does.
    pub fn window(&self) -> Duration {
        self.window.map_or(Duration::ZERO, nanos)
    }
}

/// Where tasks may run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Placement {
    /// Constraints, such as `node.labels.zone==a`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<String>,
    /// Labels over whose values the tasks are spread.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub preferences: Vec<PlacementPreference>,
    /// Most tasks on one node; 0 means no limit.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub max_replicas: u64,
    /// The platforms of the image.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<crate::platform::NodePlatform>,
}

/// One placement preference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlacementPreference {
    /// The label to spread over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<SpreadOver>,
}

/// Names the label over whose values tasks are spread.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SpreadOver {
    /// `node.labels.zone` or `engine.labels.…`.
    pub spread_descriptor: String,
}

/// A network that tasks join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachmentConfig {
    /// Network id or name.
    pub target: String,
    /// Additional DNS names in the network.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Options of the driver.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub driver_opts: BTreeMap<String, String>,
    /// Requested addresses without prefix lengths; empty means any.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

impl NetworkAttachmentConfig {
    /// Before the name of a network that only the node knows.
    pub const NODE_LOCAL_PREFIX: &'static str = "node/";

    /// The target as the id in a task's attachment. Managers have replaced the name of a cluster network with
    /// its id. For a network that each node has by itself (`host`, `node/NAME`), the target serves as the id.
    pub fn network_id(&self) -> NetworkId {
        NetworkId::unchecked(&self.target)
    }
}

/// Log driver of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogDriver {
    /// Name.
    pub name: String,
    /// Options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

/// The actual endpoint of a service: ports and virtual IPs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Endpoint {
    /// The request.
    #[serde(deserialize_with = "nullable")]
    pub spec: EndpointSpec,
    /// Ports, with the chosen numbers.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
    /// Virtual IPs, one for each network.
    #[serde(rename = "VirtualIPs", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub virtual_ips: Vec<VirtualIp>,
}

/// The address of a service in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VirtualIp {
    /// Id of the network.
    #[serde(rename = "NetworkID")]
    pub network_id: NetworkId,
    /// The address with its prefix length: `10.0.1.2/24`.
    pub addr: String,
}
