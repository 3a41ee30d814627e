//! Alerts, resource usage over time, and network connections.

use crate::content::Json;
use gantry_model::id::ContainerId;
use gantry_model::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

endpoints! {
    /// Lists the alerts of this node and, on a manager, those of the cluster. Responds with 503 until the daemon has
    /// evaluated its alert rules.
    ListAlerts: GET "/gantry/alerts" {} -> 200 Json<Vec<Alert>>;

    /// Returns the alerts of this node and, on a manager, those of the cluster and of all other nodes.
    GetStatus: GET "/gantry/status" {} -> 200 Json<StatusReport>;

    /// Returns the resource usage over time. Without a container, a service or a volume, it is that of the node.
    GetUsageHistory: GET "/gantry/history" {
        /// The time range: `hour` (the default), `day`, or `now` for the latest sample.
        span: Option<String>,
        /// The name or id of a container.
        container: Option<String>,
        /// The id of a service. Its containers on this node are added up.
        service: Option<String>,
        /// The name of a volume.
        volume: Option<String>,
    } -> 200 Json<Charts>;

    /// Lists the TCP connections of the containers on this node, including those that ended within the last minute.
    ListConnections: GET "/gantry/connections" {} -> 200 Json<Vec<ContainerConnections>>;
}

/// The health of a node or a cluster.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StatusReport {
    /// The conclusion from `Alerts` and `Unknown`.
    pub status: OverallStatus,
    /// The active alerts: critical ones first, and then the oldest. Silenced ones come last.
    pub alerts: Vec<Alert>,
    /// The reasons why alerts may be missing, such as a node that does not respond.
    pub unknown: Vec<String>,
    /// The state of the cluster. Only a manager with a leader reports it.
    pub cluster: Option<ClusterSummary>,
    /// Whether this node is a worker, and so reports only its own alerts.
    pub is_worker: bool,
}

/// Whether anything needs attention. Silenced alerts do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OverallStatus {
    /// There are no alerts.
    Ok,
    /// There are only warnings.
    Warning,
    /// There is a critical alert.
    Critical,
    /// Alerts may be missing, and no critical one is known.
    #[default]
    Unknown,
}

impl OverallStatus {
    /// Draws the conclusion from the alerts, and from the reasons why some may be missing.
    pub fn new(alerts: &[Alert], unknown: &[String]) -> Self {
        match alerts.iter().filter(|alert| !alert.is_silenced()).map(|alert| alert.severity).min() {
            Some(Severity::Critical) => Self::Critical,
            // A missing alert may be critical.
            _ if !unknown.is_empty() => Self::Unknown,
            Some(Severity::Warning) => Self::Warning,
            None => Self::Ok,
        }
    }
}

/// Counts of nodes and services.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterSummary {
    /// The number of nodes.
    pub nodes: usize,
    /// How many of them are ready.
    pub ready_nodes: usize,
    /// The number of services, without stopped ones, and without jobs that have containers only during a run.
    pub services: usize,
    /// How many of them have all their tasks running or finished.
    pub complete_services: usize,
    /// The number of services that were stopped or scaled to zero by a user.
    #[serde(default)]
    pub stopped_services: usize,
}

/// A problem that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Alert {
    /// The name of the rule, such as `DiskFull`.
    pub rule: String,
    /// How serious it is.
    pub severity: Severity,
    /// The node, service or container.
    pub about: String,
    /// What is wrong, and why.
    pub summary: String,
    /// What to do. Commands are in backticks.
    pub advice: String,
    /// When it began.
    #[schemars(with = "Time")]
    pub since: Timestamp,
    /// Whether every manager reports it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_cluster: bool,
    /// The name of the node that raised it. Only `/gantry/status` sets it, and only if the alert is not of the cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The names of the silences that mute it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silenced_by: Vec<String>,
}

impl Alert {
    /// Whether a silence mutes it.
    pub fn is_silenced(&self) -> bool {
        !self.silenced_by.is_empty()
    }
}

/// How serious an alert is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Critical,
    /// Something is degraded, or will fail soon.
    Warning,
}

impl Severity {
    /// Returns its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// Time series. Each has one value for each element of `Times`.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Charts {
    /// Seconds since the Unix epoch.
    pub times: Vec<u32>,
    /// CPU usage in percent of one CPU.
    #[serde(rename = "CPU")]
    pub cpu: Vec<f32>,
    /// Memory in bytes.
    pub memory: Vec<f32>,
    /// Bytes per second that were received from the network.
    pub received: Vec<f32>,
    /// Bytes per second that were sent.
    pub sent: Vec<f32>,
    /// Bytes per second that were read from disks.
    pub read: Vec<f32>,
    /// Bytes per second that were written.
    pub written: Vec<f32>,
    /// The number of processes.
    pub processes: Vec<f32>,
    /// The size of a volume in bytes. Volumes have only this series.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub size: Vec<f32>,
}

/// The connections of one container.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerConnections {
    /// The id of the container.
    #[serde(rename = "ContainerID")]
    pub container_id: ContainerId,
    /// Its name.
    pub name: String,
    /// The id of its service, if it has one.
    #[serde(rename = "ServiceID", skip_serializing_if = "Option::is_none")]
    pub service_id: Option<String>,
    /// Its connections.
    #[serde(flatten)]
    pub connections: Connections,
}

/// Connections by direction. One that has ended is known only to the side that closed it first.
#[derive(Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Connections {
    /// Outgoing connections, by remote address and remote port.
    pub calls: Vec<ConnectionCount>,
    /// Incoming connections, by remote address and local port.
    pub called_by: Vec<ConnectionCount>,
}

/// The connections with one address and port.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ConnectionCount {
    /// The remote address.
    pub address: IpAddr,
    /// The port of the listening side.
    pub port: u16,
    /// The number of connections.
    pub count: usize,
}
