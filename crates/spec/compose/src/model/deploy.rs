//! The `deploy` section of a service: replicas, placement, updates and resources.

use crate::error::Fault;
use crate::model::field::{Field, record, wrong};
use crate::model::text::{Size, string_enum};
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;
use std::time::Duration;

string_enum! {
    /// Replication mode of a service.
    DeployMode {
        /// A fixed number of replicas.
        Replicated = "replicated",
        /// One task per node.
        Global = "global",
        /// A fixed number of tasks that run to completion.
        ReplicatedJob = "replicated-job",
        /// One task on each node. Each task runs to completion.
        GlobalJob = "global-job",
    }
}

string_enum! {
    /// Service discovery mode.
    EndpointMode {
        /// The service name resolves to a load-balanced virtual IP.
        Vip = "vip",
        /// The service name resolves to the task addresses (DNS round robin).
        Dnsrr = "dnsrr",
    }
}

string_enum! {
    /// Action to take when an update fails.
    FailureAction {
        /// Pause the update.
        Pause = "pause",
        /// Continue with the remaining tasks.
        Continue = "continue",
        /// Roll back to the previous spec.
        Rollback = "rollback",
    }
}

string_enum! {
    /// Order of operations when replacing a task.
    Order {
        /// Stop the old task before starting the new one.
        StopFirst = "stop-first",
        /// Start the new task before stopping the old one.
        StartFirst = "start-first",
    }
}

string_enum! {
    /// Condition under which a task is restarted.
    RestartCondition {
        /// Restart regardless of the exit status.
        Any = "any",
        /// Restart only after a failure.
        OnFailure = "on-failure",
        /// Never restart.
        None = "none",
        /// Same as `any`. The keyword belongs to the service-level `restart` key, but Docker also accepts it
        /// here.
        Always = "always",
        /// Restart unless stopped by a user.
        UnlessStopped = "unless-stopped",
    }
}

record! {
    /// Deployment settings of a service.
    Deploy {
        /// Replication mode.
        mode: Option<DeployMode> = "mode",
        /// The number of tasks.
        replicas: Option<i64> = "replicas",
        /// Labels of the service, not of its containers.
        labels: BTreeMap<String, String> = "labels",
        /// Rolling update settings.
        update_config: Option<Update> = "update_config",
        /// Rollback settings.
        rollback_config: Option<Update> = "rollback_config",
        /// Limits and reservations.
        resources: Resources = "resources",
        /// Task restart policy.
        restart_policy: Option<RestartPolicy> = "restart_policy",
        /// Placement constraints and preferences.
        placement: Placement = "placement",
        /// Service discovery mode.
        endpoint_mode: Option<EndpointMode> = "endpoint_mode",
    }
}

record! {
    /// Settings for a rolling update or rollback.
    Update {
        /// Number of tasks to update at once, or 0 for all.
        parallelism: Option<u64> = "parallelism",
        /// Delay between batches.
        delay: Duration = "delay",
        /// Action to take if the update fails.
        failure_action: Option<FailureAction> = "failure_action",
        /// Time to monitor each new task for failure.
        monitor: Duration = "monitor",
        /// Tolerated fraction of failed tasks.
        max_failure_ratio: f32 = "max_failure_ratio",
        /// Whether the old task stops before or after the new one starts.
        order: Option<Order> = "order",
    }
}

record! {
    /// Per-task resource requirements.
    Resources {
        /// Maximum resources that a task may use.
        limits: Option<Resource> = "limits",
        /// Resources that must be available on a node to schedule the task.
        reservations: Option<Resource> = "reservations",
    }
}

record! {
    /// Resource quantities of a limit or reservation.
    Resource {
        /// Number of CPUs, which can be fractional.
        cpus: f32 = "cpus",
        /// Memory in bytes.
        memory: Size = "memory",
        /// Maximum number of processes.
        pids: i64 = "pids",
        /// Devices requested by capability.
        devices: Vec<DeviceRequest> = "devices",
        /// User-defined resources that nodes advertise.
        generic_resources: Vec<GenericResource> = "generic_resources",
    }
}

record! {
    /// Request for a user-defined node resource.
    GenericResource {
        /// Kind and quantity of the resource.
        discrete_resource_spec: Option<Discrete> = "discrete_resource_spec",
    }
}

record! {
    /// A quantity of a countable resource.
    Discrete {
        /// The kind, such as `SSD`.
        kind: String = "kind",
        /// Number of units.
        value: i64 = "value",
    }
}

record! {
    /// Request for devices, such as GPUs, by capability.
    DeviceRequest {
        /// Required capabilities, such as `gpu`, `tpu` or `compute`.
        capabilities: Vec<String> = "capabilities",
        /// The driver, such as `nvidia`.
        driver: String = "driver",
        /// Number of devices. Mutually exclusive with `device_ids`.
        count: DeviceCount = "count",
        /// IDs of specific devices.
        device_ids: Vec<String> = "device_ids",
        /// The driver's options.
        options: BTreeMap<String, String> = "options",
    }
}

/// Number of devices to request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceCount {
    /// All available devices.
    All,
    /// A specific number of devices.
    Some(i64),
}

impl Default for DeviceCount {
    fn default() -> DeviceCount {
        DeviceCount::Some(0)
    }
}

impl Field for DeviceCount {
    fn read(node: &Node) -> Result<Self, Fault> {
        if node.text().is_some_and(|text| text.eq_ignore_ascii_case("all")) {
            return Ok(DeviceCount::All);
        }
        match i64::read(node).map_err(|_| wrong(node, "a number or \"all\""))? {
            -1 => Ok(DeviceCount::All),
            number => Ok(DeviceCount::Some(number)),
        }
    }

    fn show(&self, _: Format) -> Output {
        Output::Int(match self {
            DeviceCount::All => -1,
            DeviceCount::Some(number) => *number,
        })
    }

    fn omits(&self, _: Format) -> bool {
        *self == DeviceCount::default()
    }
}

record! {
    /// Task restart policy.
    RestartPolicy {
        /// Condition that triggers a restart.
        condition: Option<RestartCondition> = "condition",
        /// Delay between restart attempts.
        delay: Option<Duration> = "delay",
        /// Maximum number of restart attempts, or 0 for unlimited.
        max_attempts: Option<u64> = "max_attempts",
        /// Time that a task must run for a restart to count as successful.
        window: Option<Duration> = "window",
    }
}

record! {
    /// Rules for scheduling tasks onto nodes.
    Placement {
        /// Constraint expressions, such as `node.role == manager`.
        constraints: Vec<String> = "constraints",
        /// Preferences for spreading tasks across nodes.
        preferences: Vec<Preference> = "preferences",
        /// Maximum number of tasks per node, or 0 for unlimited.
        max_replicas_per_node: u64 = "max_replicas_per_node",
    }
}

record! {
    /// A best-effort placement preference.
    Preference {
        /// The node label across whose values tasks are spread evenly.
        spread: String = "spread",
    }
}
