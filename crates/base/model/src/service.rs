//! Cluster services: specs, task templates and update state.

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
pub use host::{Hook, Hooks, HostOptions, InitContainer, PullPolicy};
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

/// Label that holds the application (stack) name. Docker's `stack` commands filter on it.
pub const LABEL_STACK: &str = "com.docker.stack.namespace";
/// Label that holds the project name on containers and volumes. `docker compose` filters by it.
pub const LABEL_PROJECT: &str = "com.docker.compose.project";

/// An object version for optimistic concurrency control. Updates must include the version that the client
/// last read.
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
    /// Service ID.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Current spec.
    pub spec: ServiceSpec,
    /// The spec before the last update. Boxed to save memory, because a spec is large and most jobs have no
    /// previous spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// Ports and virtual IPs.
    #[serde(deserialize_with = "nullable")]
    pub endpoint: Endpoint,
    /// Progress of the last update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_status: Option<UpdateStatus>,
    /// The blue-green or canary update that has been neither promoted nor aborted, if any.
    #[serde(rename = "GantryStagedUpdate", skip_serializing_if = "Option::is_none")]
    pub staged_update: Option<Box<StagedUpdate>>,
    /// Task counts, included only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_status: Option<ServiceStatus>,
    /// Current iteration, if the service is a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_status: Option<JobStatus>,
    /// Revision of the task template. Tasks created from an older revision are replaced.
    #[serde(rename = "GantrySpecVersion")]
    pub spec_version: u64,
    /// The value that `spec_version` had when the service was last started after being stopped. Only services
    /// with the Compose lifecycle use this field.
    #[serde(rename = "GantryStartVersion", skip_serializing_if = "is_zero")]
    pub start_version: u64,
    /// How many of the latest increments of `ForceUpdate` were restarts. These keep the containers of a
    /// service with the Compose lifecycle.
    #[serde(rename = "GantryRestarts", skip_serializing_if = "is_zero")]
    pub restarts: u64,
    /// The object version at which the spec last changed. The store sets this field.
    ///
    /// A client's update includes the version that the client last read. The update conflicts only if the
    /// spec has changed since that version. Changes outside the spec, such as allocated addresses or update
    /// progress, therefore cause no conflicts.
    #[serde(rename = "GantrySpecSince")]
    pub spec_since: Version,
    /// The `traceparent` of the request that set the current spec. Empty if tracing is disabled.
    #[serde(rename = "GantryTrace", skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// The replica count chosen by the autoscaler. It is stored separately, so the user's replica count in
    /// the spec stays unchanged.
    #[serde(rename = "GantryScale", skip_serializing_if = "Option::is_none")]
    pub scale: Option<Scale>,
    /// The container paths of the service's anonymous volumes. The list includes paths that only earlier
    /// tasks used, because a rollback may need those paths again.
    #[serde(rename = "GantryAnonymousVolumes", skip_serializing_if = "Vec::is_empty")]
    pub anonymous_volumes: Vec<String>,
    /// The members of a stateful service, sorted by slot.
    #[serde(rename = "GantryMembers", skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<crate::member::Member>,
    /// The latest run of each plan.
    #[serde(rename = "GantryPlans", skip_serializing_if = "Vec::is_empty")]
    pub plans: Vec<crate::plan::Plan>,
}

/// A blue-green or canary update before its promotion. The service's own spec describes the new version.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StagedUpdate {
    /// The spec of the version that keeps serving.
    pub stable_spec: ServiceSpec,
    /// The highest spec version that a task of the stable version can have.
    pub stable_version: u64,
    /// Whether the new tasks have passed their monitor period.
    pub awaits_promotion: bool,
}

/// An autoscaler decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Scale {
    /// Desired number of tasks.
    pub replicas: u64,
    /// Human-readable reason for the decision.
    pub reason: String,
    /// Whether scaling is suspended because the custom metric could not be fetched.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_metric_unknown: bool,
    /// Time of the decision.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

impl Service {
    /// Returns whether an update or rollback is in progress.
    pub fn is_updating(&self) -> bool {
        self.update_status.as_ref().is_some_and(|status| status.state.is_going_on())
    }

    /// Returns whether the spec is unchanged since a client read the service. `read` is the object version
    /// that the client saw.
    pub fn was_read_at(&self, read: Version) -> bool {
        (self.spec_since.index..=self.version.index).contains(&read.index)
    }
}

/// The current iteration of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobStatus {
    /// Iteration counter, which increases with every service update.
    pub job_iteration: Version,
    /// Start time of the iteration.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub last_execution: Option<Time>,
}

/// Counts of a service's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceStatus {
    /// Number of running tasks.
    pub running_tasks: u64,
    /// Desired number of tasks.
    pub desired_tasks: u64,
    /// Number of completed tasks (for jobs).
    pub completed_tasks: u64,
    /// Number of tasks that exited successfully and will not be restarted. An example is a task that runs a
    /// database migration. These tasks still count toward the desired number of tasks.
    #[serde(rename = "GantryFinishedTasks", skip_serializing_if = "is_zero")]
    pub finished_tasks: u64,
}

/// The spec of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    /// Unique name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Template from which tasks are created.
    pub task_template: TaskSpec,
    /// Scheduling mode and replica count.
    #[serde(deserialize_with = "nullable")]
    pub mode: ServiceMode,
    /// Rolling update settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_config: Option<UpdateConfig>,
    /// Rollback settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_config: Option<UpdateConfig>,
    /// Deprecated network list sent by older clients. Newer clients set networks in the task template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Vec<NetworkAttachmentConfig>>,
    /// Published ports and endpoint mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_spec: Option<EndpointSpec>,
}

impl ServiceSpec {
    /// Returns the requested ports.
    pub fn ports(&self) -> &[PortConfig] {
        self.endpoint_spec.as_ref().map(|spec| spec.ports.as_slice()).unwrap_or_default()
    }

    /// Returns the task template's networks, falling back to the deprecated top-level field.
    pub fn effective_networks(&self) -> &[NetworkAttachmentConfig] {
        let template = &self.task_template.networks;
        if template.is_empty() { self.networks.as_deref().unwrap_or_default() } else { template }
    }
}

/// A placement constraint that no node satisfies. It represents [`Placement::is_stopped`] in JSON, because
/// Docker clients drop unknown fields when they update a service.
pub const STOPPED_CONSTRAINT: &str = "node.id==(stopped)";

/// The spec of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskSpec {
    /// Container to run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_spec: Option<ContainerSpec>,
    /// If the task is a placeholder for a standalone container on a cluster network, identifies that
    /// container's attachment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_attachment_spec: Option<NetworkAttachmentSpec>,
    /// Limits and reservations.
    #[serde(deserialize_with = "nullable")]
    pub resources: ResourceRequirements,
    /// Policy for replacing tasks that exit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_policy: Option<TaskRestartPolicy>,
    /// Placement constraints and preferences.
    #[serde(deserialize_with = "nullable")]
    pub placement: Placement,
    /// Networks to attach to.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Log driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<LogDriver>,
    /// QoS class. Set by managers from the `gantry.class` label.
    #[serde(rename = "GantryClass", skip_serializing_if = "Option::is_none")]
    pub class: Option<Box<crate::qos_class::QosClass>>,
    /// QoS classes of volumes, by mount point. Set by managers from the `gantry.class` labels of the mounts.
    #[serde(
        rename = "GantryVolumeClasses",
        deserialize_with = "nullable",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub volume_classes: BTreeMap<String, crate::qos_class::QosClass>,
    /// Owner of the tasks; empty if they have none. Set by managers from the `gantry.team` label.
    #[serde(rename = "GantryOwner", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// Maximum number of function calls that each task may run at the same time. Each call runs in its own
    /// container. Managers set this field only if the service is a function and has an owner. For all other
    /// services, the value is 0.
    #[serde(rename = "GantryCalls", skip_serializing_if = "is_zero")]
    pub calls: u16,
    /// Counter that forces all tasks to be replaced when it changes.
    #[serde(deserialize_with = "nullable")]
    pub force_update: u64,
    /// Task type. Defaults to `container`.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<TaskRuntime>")]
    pub runtime: Option<TaskRuntime>,
    /// Whether the task runs only while its node holds a lease. Set by managers from the `gantry.singleton`
    /// label.
    #[serde(rename = "GantrySingleton", skip_serializing_if = "is_zero")]
    pub singleton: bool,
    /// Sockets and state that a task hands over to its successor. Set by managers from the `gantry.sockets`
    /// and `gantry.handover` labels.
    #[serde(rename = "GantryHandover", deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub handover: Handover,
    /// Whether unhealthy and stopped containers are handled as in Swarm or as in Compose. Set by managers
    /// from the `gantry.lifecycle` label.
    #[serde(rename = "GantryLifecycle", deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub lifecycle: Lifecycle,
}

impl TaskSpec {
    /// Returns the container's image, or an empty string if the task has no container.
    pub fn image(&self) -> &str {
        self.container_spec.as_ref().map_or("", |container| &container.image)
    }

    /// Overwrites this template's derived fields with the values in `stored`. Derived fields, such as `class`
    /// and `owner`, are computed by managers from labels. Any values that a client sent for these fields are
    /// discarded.
    pub fn copy_derived_fields(&mut self, stored: &Self) {
        self.class.clone_from(&stored.class);
        self.volume_classes.clone_from(&stored.volume_classes);
        self.owner.clone_from(&stored.owner);
        self.handover.clone_from(&stored.handover);
        (self.calls, self.singleton, self.lifecycle) = (stored.calls, stored.singleton, stored.lifecycle);
    }

    /// Returns the resources to reserve on the node: explicit reservations combined with QoS class
    /// guarantees.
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
    /// A placeholder for a standalone container on a cluster network. The task starts nothing.
    Attachment = "attachment",
}

/// A standalone container's attachment to a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachmentSpec {
    /// Container ID.
    #[serde(rename = "ContainerID")]
    pub container_id: ReportedContainerId,
    /// DNS names of the container (Gantry extension).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

string_enum! {
    /// The condition under which an exited task is replaced.
    #[derive(Default)]
    RestartCondition, "restart condition":
    /// Never replace the task.
    Never = "none",
    /// Replace the task only if it failed.
    OnFailure = "on-failure",
    /// Always replace the task.
    #[default]
    Any = "any",
}

/// The policy for replacing tasks that exit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskRestartPolicy {
    /// Restart condition. Defaults to `any`.
    #[serde(with = "empty_as_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<RestartCondition>")]
    pub condition: Option<RestartCondition>,
    /// Delay before a restart, in nanoseconds. Defaults to 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<i64>,
    /// Maximum number of restart attempts; 0 or unset means unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u64>,
    /// How long a restarted task must run for the restart to count as successful, in nanoseconds. If 0 or
    /// unset, every restart counts toward the maximum number of attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<i64>,
}

impl TaskRestartPolicy {
    /// Default delay before a restart.
    const DEFAULT_DELAY: Duration = Duration::from_secs(5);

    /// Returns the default restart policy, with every field set explicitly.
    pub fn standard() -> Self {
        Self {
            condition: Some(RestartCondition::default()),
            delay: i64::try_from(Self::DEFAULT_DELAY.as_nanos()).ok(),
            max_attempts: Some(0),
            window: None,
        }
    }

    /// Returns the delay before a restart.
    pub fn delay(&self) -> Duration {
        self.delay.map_or(Self::DEFAULT_DELAY, nanos)
    }

    /// Returns how long a restarted task must run for the restart to count as successful. Zero means that
    /// every restart counts toward `max_attempts`.
    pub fn window(&self) -> Duration {
        self.window.map_or(Duration::ZERO, nanos)
    }
}

/// Task placement constraints and preferences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", remote = "Self")]
#[schemars(!remote)]
pub struct Placement {
    /// Whether the tasks may run nowhere. Global and autoscaled services are stopped this way, because a
    /// replica count of 0 does not stop them.
    #[serde(skip)]
    pub is_stopped: bool,
    /// Constraints, such as `node.labels.zone==a`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<String>,
    /// Preferences for spreading tasks across label values.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub preferences: Vec<PlacementPreference>,
    /// Maximum number of tasks per node; 0 means unlimited.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub max_replicas: u64,
    /// Platforms that the image supports.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<crate::platform::NodePlatform>,
}

impl Placement {
    /// Returns the constraints that a node must meet. If the service is stopped, no node meets them.
    pub fn effective_constraints(&self) -> impl Iterator<Item = &str> {
        self.constraints.iter().map(String::as_str).chain(self.is_stopped.then_some(STOPPED_CONSTRAINT))
    }
}

impl Serialize for Placement {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !self.is_stopped {
            return Self::serialize(self, serializer);
        }
        let constraints = self.effective_constraints().map(str::to_owned).collect();
        Self::serialize(&Self { constraints, ..self.clone() }, serializer)
    }
}

impl<'de> Deserialize<'de> for Placement {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut placement = Self::deserialize(deserializer)?;
        placement.is_stopped =
            placement.constraints.extract_if(.., |it| it == STOPPED_CONSTRAINT).count() > 0;
        Ok(placement)
    }
}

/// One placement preference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlacementPreference {
    /// The node label across whose values tasks are spread evenly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<SpreadOver>,
}

/// A preference for spreading tasks evenly across the values of a label.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SpreadOver {
    /// Label descriptor, such as `node.labels.zone` or `engine.labels.…`.
    pub spread_descriptor: String,
}

/// A network that tasks join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachmentConfig {
    /// Network ID or name.
    pub target: String,
    /// Additional DNS names in the network.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub driver_opts: BTreeMap<String, String>,
    /// Requested IP addresses, without prefix lengths. If empty, addresses are assigned automatically.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

impl NetworkAttachmentConfig {
    /// Prefix that marks a target as a node-local network.
    pub const NODE_LOCAL_PREFIX: &'static str = "node/";
    /// Driver option that sets the container's MAC address. Docker's network drivers use the same key.
    pub const OPTION_MAC: &'static str = "com.docker.network.endpoint.macaddress";
    /// Driver option with a comma-separated list of link-local addresses.
    pub const OPTION_LINK_LOCAL: &'static str = "gantry.endpoint.link-local";

    /// Returns whether the attachment requests an IP, MAC or link-local address.
    pub fn has_static_address(&self) -> bool {
        !self.addresses.is_empty()
            || [Self::OPTION_MAC, Self::OPTION_LINK_LOCAL]
                .iter()
                .any(|key| self.driver_opts.contains_key(*key))
    }

    /// Returns the attachment's target as a network ID.
    ///
    /// For a cluster network, a manager has already replaced the name in the target with the network's ID.
    /// For a node-local network (`host` or `node/NAME`), the name is used as the ID.
    pub fn network_id(&self) -> NetworkId {
        NetworkId::unchecked(&self.target)
    }
}

/// The log driver for a service's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogDriver {
    /// Driver name.
    pub name: String,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

/// The ports and virtual IPs allocated to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Endpoint {
    /// Requested endpoint settings.
    #[serde(deserialize_with = "nullable")]
    pub spec: EndpointSpec,
    /// Published ports, including automatically assigned port numbers.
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
    /// Network ID.
    #[serde(rename = "NetworkID")]
    pub network_id: NetworkId,
    /// The address with its prefix length: `10.0.1.2/24`.
    pub addr: String,
}
