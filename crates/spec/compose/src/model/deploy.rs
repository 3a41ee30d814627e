//! How a service runs in a cluster, and what resources it gets.

use crate::error::Fault;
use crate::model::field::{Field, record, wrong};
use crate::model::text::{Size, string_enum};
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;
use std::time::Duration;

string_enum! {
    /// How many tasks there are.
    DeployMode {
        /// A number that users choose.
        Replicated = "replicated",
        /// One on each node.
        Global = "global",
        /// A number of tasks that run to their end.
        ReplicatedJob = "replicated-job",
        /// One task on each node that runs to its end.
        GlobalJob = "global-job",
    }
}

string_enum! {
    /// What the name of a service leads to.
    EndpointMode {
        /// An address that distributes connections.
        Vip = "vip",
        /// The addresses of its tasks.
        Dnsrr = "dnsrr",
    }
}

string_enum! {
    /// What follows a failed update.
    FailureAction {
        /// The update stops.
        Pause = "pause",
        /// It goes on.
        Continue = "continue",
        /// The former version comes back.
        Rollback = "rollback",
    }
}

string_enum! {
    /// Which task comes first in an update.
    Order {
        /// The old one stops first.
        StopFirst = "stop-first",
        /// The new one starts first.
        StartFirst = "start-first",
    }
}

string_enum! {
    /// After which end a task starts again.
    RestartCondition {
        /// After any.
        Any = "any",
        /// After a failure.
        OnFailure = "on-failure",
        /// Never.
        None = "none",
        /// After any; a word of `restart` that Docker takes here, too.
        Always = "always",
        /// After any, unless a user stopped it.
        UnlessStopped = "unless-stopped",
    }
}

record! {
    /// The deployment of a service.
    Deploy {
        /// How many tasks there are.
        mode: Option<DeployMode> = "mode",
        /// The number of tasks.
        replicas: Option<i64> = "replicas",
        /// Labels of the service, not of its containers.
        labels: BTreeMap<String, String> = "labels",
        /// How it is updated.
        update_config: Option<Update> = "update_config",
        /// How an update is taken back.
        rollback_config: Option<Update> = "rollback_config",
        /// Limits and reservations.
        resources: Resources = "resources",
        /// When tasks start again.
        restart_policy: Option<RestartPolicy> = "restart_policy",
        /// On which nodes it runs.
        placement: Placement = "placement",
        /// What its name leads to.
        endpoint_mode: Option<EndpointMode> = "endpoint_mode",
    }
}

record! {
    /// The course of an update.
    Update {
        /// So many tasks change at the same time; 0 is all.
        parallelism: Option<u64> = "parallelism",
        /// The time between two groups.
        delay: Duration = "delay",
        /// What follows a failure.
        failure_action: Option<FailureAction> = "failure_action",
        /// The time in which a new task can fail.
        monitor: Duration = "monitor",
        /// The part of failed tasks that is no failure yet.
        max_failure_ratio: f32 = "max_failure_ratio",
        /// Which task comes first.
        order: Option<Order> = "order",
    }
}

record! {
    /// Resources of each task.
    Resources {
        /// The most that it may use.
        limits: Option<Resource> = "limits",
        /// What a node must have for it.
        reservations: Option<Resource> = "reservations",
    }
}

record! {
    /// An amount of resources.
    Resource {
        /// Processors; 0.5 is half of one.
        cpus: f32 = "cpus",
        /// Memory.
        memory: Size = "memory",
        /// Processes.
        pids: i64 = "pids",
        /// Devices by what they can do.
        devices: Vec<DeviceRequest> = "devices",
        /// Resources that nodes announce.
        generic_resources: Vec<GenericResource> = "generic_resources",
    }
}

record! {
    /// A resource that nodes announce.
    GenericResource {
        /// Its kind and number.
        discrete_resource_spec: Option<Discrete> = "discrete_resource_spec",
    }
}

record! {
    /// A number of resources of one kind.
    Discrete {
        /// The kind, such as `SSD`.
        kind: String = "kind",
        /// The number.
        value: i64 = "value",
    }
}

record! {
    /// Devices by what they can do, such as graphics processors.
    DeviceRequest {
        /// What they can do: `gpu`, `tpu`, `compute`.
        capabilities: Vec<String> = "capabilities",
        /// The driver, such as `nvidia`.
        driver: String = "driver",
        /// How many.
        count: DeviceCount = "count",
        /// Which ones.
        device_ids: Vec<String> = "device_ids",
        /// The driver's options.
        options: BTreeMap<String, String> = "options",
    }
}

/// How many devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceCount {
    /// All that there are.
    All,
    /// So many.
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
    /// When tasks start again.
    RestartPolicy {
        /// After which end.
        condition: Option<RestartCondition> = "condition",
        /// The time before a new start.
        delay: Option<Duration> = "delay",
        /// So many starts; 0 has no limit.
        max_attempts: Option<u64> = "max_attempts",
        /// A task that runs for so long has started well.
        window: Option<Duration> = "window",
    }
}

record! {
    /// On which nodes a service runs.
    Placement {
        /// Conditions such as `node.role == manager`.
        constraints: Vec<String> = "constraints",
        /// How tasks are distributed.
        preferences: Vec<Preference> = "preferences",
        /// The most tasks on one node; 0 has no limit.
        max_replicas_per_node: u64 = "max_replicas_per_node",
    }
}

record! {
    /// A wish for the distribution of tasks.
    Preference {
        /// The label over whose values tasks are spread.
        spread: String = "spread",
    }
}
