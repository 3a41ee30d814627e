//! Resource offers, reservations and task status updates for external schedulers.

use crate::id::NodeId;
use crate::member::Reservation;
use crate::node::Maintenance;
use crate::overlay::Transport;
use crate::team::SCHEDULER_LABEL;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Label that names the reservation on which a scheduler's task runs.
pub const RESERVATION_LABEL: &str = "gantry.reservation";
/// The host ports that are offered. The routing mesh and the kernel choose ports only above this range.
pub const PORTS: RangeInclusive<u16> = 20000..=29999;

/// Returns the reservation that a service's labels name. The label counts only together with
/// [`SCHEDULER_LABEL`], which only administrators may set.
pub fn reservation_of(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(RESERVATION_LABEL).filter(|_| labels.contains_key(SCHEDULER_LABEL)).map(String::as_str)
}

/// An event sent to a subscribed scheduler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "Type", rename_all = "lowercase", rename_all_fields = "PascalCase")]
#[schemars(rename = "SchedulerEvent")]
pub enum Event {
    /// The subscription was established. This is always the first event.
    Subscribed {
        /// Status reports for all tasks that the scheduler has not yet acknowledged.
        tasks: Vec<Report>,
    },
    /// Resources are available on a node.
    Offer(Offer),
    /// An offer was withdrawn.
    Rescind {
        /// Offer ID.
        #[serde(rename = "ID")]
        id: String,
        /// Reason the offer was withdrawn.
        reason: &'static str,
    },
    /// A task changed state.
    Update(Report),
    /// A keepalive, which confirms that the manager can still reach a leader.
    Heartbeat,
    /// The subscription was terminated. This is always the last event.
    Error {
        /// Reason for the termination.
        reason: String,
    },
}

/// An offer of free capacity on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Offer {
    /// Offer ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node ID.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Node hostname.
    pub hostname: String,
    /// Node labels.
    pub labels: BTreeMap<String, String>,
    /// Offered CPU capacity in billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Offered memory in bytes.
    pub memory_bytes: i64,
    /// Offered disk space for volumes, in bytes.
    pub disk_bytes: i64,
    /// Free host ports, as inclusive ranges.
    pub ports: Vec<[u16; 2]>,
    /// The unused part of each of the subscriber's reservations on the node, by name. It is offered in
    /// addition to the resources above.
    pub reservations: BTreeMap<String, ReservedResources>,
    /// Whether the node is reserved for the subscriber's owner. The subscriber is a scheduler that acts on
    /// behalf of one owner (team).
    pub reserved: bool,
    /// The node's next maintenance window.
    pub maintenance: Option<Maintenance>,
    /// Expiration time. The offer may be rescinded earlier.
    #[schemars(with = "crate::time::Time")]
    pub expires: Timestamp,
}

/// The resources of a scheduler's reservation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReservedResources {
    /// CPU in billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Disk space in bytes. In an offer, the part that no volume has.
    pub disk_bytes: i64,
    /// Host ports, for all protocols.
    pub ports: BTreeSet<u16>,
    /// Persistent volumes, by name.
    pub volumes: BTreeMap<String, PersistentVolume>,
}

impl ReservedResources {
    /// Returns the CPU, memory and ports in the form in which a node's load counts them.
    pub fn held(&self) -> Reservation {
        let protocols = |port: &u16| [Transport::Tcp, Transport::Udp, Transport::Sctp].map(|it| (it, *port));
        let ports = self.ports.iter().flat_map(protocols).collect();
        Reservation { nano_cpus: self.nano_cpus, memory_bytes: self.memory_bytes, ports }
    }

    /// Returns the disk space that no volume has.
    pub fn spare_disk_bytes(&self) -> i64 {
        self.volumes.values().fold(self.disk_bytes, |left, volume| left.saturating_sub(volume.size_bytes))
    }
}

/// A local volume that belongs to a reservation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PersistentVolume {
    /// The volume's share of the reservation's disk space, in bytes.
    pub size_bytes: i64,
    /// `btrfs` for a volume with its own file system. Empty for a directory, whose size is not enforced.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filesystem: String,
}

/// A change to a scheduler's reservations on the node of an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Type", rename_all = "lowercase", rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum OfferOperation {
    /// Creates a reservation, or sets the resources of an existing one.
    Reserve {
        /// The name of the reservation, which is unique in the cluster.
        name: String,
        /// CPU in billionths of a CPU.
        #[serde(default, rename = "NanoCPUs")]
        nano_cpus: i64,
        /// Memory in bytes.
        #[serde(default)]
        memory_bytes: i64,
        /// Disk space in bytes.
        #[serde(default)]
        disk_bytes: i64,
        /// Host ports.
        #[serde(default)]
        ports: BTreeSet<u16>,
    },
    /// Releases a reservation that has no tasks and no volumes.
    Unreserve {
        /// The name of the reservation.
        name: String,
    },
    /// Creates a persistent volume from a reservation's disk space.
    Create {
        /// The name of the volume, which is unique in the cluster.
        name: String,
        /// The name of the reservation.
        reservation: String,
        /// The size in bytes.
        size_bytes: i64,
        /// `btrfs` for a volume with its own file system. Empty for a directory.
        #[serde(default)]
        filesystem: String,
    },
    /// Deletes a persistent volume and its data.
    Destroy {
        /// The name of the volume.
        name: String,
    },
}

/// A status update for an externally scheduled task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "SchedulerTask")]
pub struct Report {
    /// Task name assigned by the scheduler.
    pub name: String,
    /// Name of the job that runs the task and holds its logs.
    pub job: String,
    /// Current state.
    pub state: Progress,
    /// Node ID; empty until the task is assigned.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Exit code of the process.
    pub exit_code: Option<i64>,
    /// Reason the task is waiting or did not complete.
    pub reason: String,
}

/// The state of an externally scheduled task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "SchedulerTaskState")]
pub enum Progress {
    /// The task is waiting for capacity.
    Pending,
    /// The node is preparing the task.
    Starting,
    /// The process is running.
    Running,
    /// The process exited successfully.
    Finished,
    /// The process failed, timed out or could not be started.
    Failed,
    /// The task was stopped on request.
    Killed,
    /// The task could not be placed, was preempted, or lost its node. A retry may succeed.
    Lost,
}

impl Progress {
    /// Returns whether the state is terminal.
    pub fn has_ended(self) -> bool {
        self > Self::Running
    }
}
