//! Alerts, resource usage over time, and network connections.

pub use gantry_model::history::Severity;

use crate::content::Json;
use gantry_model::history::Event;
use gantry_model::id::ContainerId;
use gantry_model::time::Time;
use gantry_resources::channel::Delivery;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

endpoints! {
    // Without `system`, the handlers answer only for the workloads that the client may read.
    /// Lists this node's alerts. If this node is a manager, the list also includes cluster-wide alerts. If
    /// the daemon has not evaluated its alert rules yet, responds with 503.
    ListAlerts: GET "/gantry/alerts" {} -> 200 Json<Vec<Alert>>, requires Nothing;

    /// Returns the overall health and active alerts. On a manager, the result covers the cluster and all
    /// nodes.
    GetStatus: GET "/gantry/status" {} -> 200 Json<StatusReport>, requires Nothing;

    /// Lists the alerts, deployments, restarts, node losses and backups of the last 30 days that the client
    /// may see.
    GetTimeline: GET "/gantry/timeline" {
        /// Selects the events of one application.
        application: Option<String>,
        /// Selects the events that had not ended before this time: Unix seconds, RFC 3339 or a duration.
        since: Option<String>,
        /// Selects the events that had begun by this time.
        until: Option<String>,
        /// Selects by type: `alert`, `backup`, `deployment`, `node` or `restart`.
        types as "type": Vec<String>,
        /// The number of events to return, which are the newest ones. The default is 1,000.
        limit: Option<usize>,
    } -> 200 Json<Timeline>, requires Nothing;

    /// Sends a test message to a channel, and records the result in its status. Responds with 200 even if
    /// the delivery has failed.
    TestChannel: POST "/gantry/channels/{name}/test" {
        /// The name of the channel.
        name: String,
    } -> 200 Json<Delivery>, requires Handler;

    /// Returns resource usage over time for a container, service or volume. If the request selects none of
    /// these, returns the usage of the whole node.
    GetUsageHistory: GET "/gantry/history" {
        /// The time range: `hour` (the default), `day`, or `now` for the latest sample.
        span: Option<String>,
        /// The name or ID of a container.
        container: Option<String>,
        /// The ID of a service. Usage is summed over its containers on this node.
        service: Option<String>,
        /// The name of a volume.
        volume: Option<String>,
    } -> 200 Json<Charts>, requires Nothing;

    /// Returns the requests over time of each route of this node's reverse proxy.
    ListRouteHistory: GET "/gantry/history/routes" {
        /// The time range: `hour` (the default), `day`, or `now` for the latest sample.
        span: Option<String>,
        /// The names of the services whose routes to return. By default, all routes are returned.
        service: Vec<String>,
    } -> 200 Json<Vec<RouteHistory>>, requires Nothing;

    /// Tests this node's networking with real traffic from temporary network namespaces, and reports the
    /// ports that the host's firewall blocks. Takes up to a few seconds.
    DiagnoseNetwork: POST "/gantry/diagnostics/network" {} -> 200 Json<Vec<NetworkCheck>>, requires Everything;

    /// Lists container TCP connections on this node, including connections closed within the last minute.
    ListConnections: GET "/gantry/connections" {} -> 200 Json<Vec<ContainerConnections>>, requires All(Read, System);
}

/// A part of the history.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Timeline {
    /// The events, in the order in which they began.
    pub events: Vec<Event>,
    /// The number of earlier events that the limit has left out.
    pub omitted: usize,
}

/// The result of one network test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkCheck {
    /// What was tested, such as `container to container`.
    pub name: String,
    /// What was observed.
    pub detail: String,
    /// How serious the problem is. Unset if the test passed.
    pub severity: Option<Severity>,
    /// How to fix the problem. Empty if the test passed or `Detail` says how.
    pub remedy: String,
}

/// The health of a node or a cluster.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StatusReport {
    /// Overall health, derived from the `Alerts` and `Unknown` fields.
    pub status: OverallStatus,
    /// The active alerts, ordered by severity. Alerts of equal severity are ordered from oldest to newest.
    /// Silenced alerts come last.
    pub alerts: Vec<Alert>,
    /// Reasons the alert list may be incomplete, such as an unresponsive node.
    pub unknown: Vec<String>,
    /// Cluster summary. Reported only by a manager, and only while the cluster has a leader.
    pub cluster: Option<ClusterSummary>,
    /// Whether this node is a worker, and so reports only its own alerts.
    pub is_worker: bool,
    /// Whether the report covers only the services and containers that the client may read.
    #[serde(default)]
    pub is_filtered: bool,
}

/// The overall health status. Silenced alerts are ignored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OverallStatus {
    /// There are no alerts.
    Ok,
    /// There are only warnings.
    Warning,
    /// There is a critical alert.
    Critical,
    /// No critical alert is known, but the list of alerts may be incomplete.
    #[default]
    Unknown,
}

impl OverallStatus {
    /// Derives the overall status from the active alerts. `unknown` lists the reasons why some alerts may be
    /// missing. If `unknown` is not empty and no alert is critical, the status is `Unknown`.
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
    /// The number of ready nodes.
    pub ready_nodes: usize,
    /// The number of services, excluding stopped services and transient jobs.
    pub services: usize,
    /// The number of services whose tasks are all running or finished.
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
    /// Severity level.
    pub severity: Severity,
    /// The affected node, service or container.
    pub about: String,
    /// For an alert about a service or container, the labels that name its team and application. Others are
    /// shown only to those who may read `system`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<std::collections::BTreeMap<String, String>>,
    /// Description of the problem and its cause.
    pub summary: String,
    /// Suggested remedy, with commands in backticks.
    pub advice: String,
    /// Time at which the problem began.
    #[schemars(with = "Time")]
    pub since: Timestamp,
    /// Whether the alert is cluster-wide, so that every manager reports it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_cluster: bool,
    /// The name of the node that raised the alert. Only responses from `/gantry/status` set this field. The
    /// field is empty for a cluster-wide alert.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The names of the silences that mute the alert.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silenced_by: Vec<String>,
}

impl Alert {
    /// Returns whether any silence mutes the alert.
    pub fn is_silenced(&self) -> bool {
        !self.silenced_by.is_empty()
    }
}

/// Time series, each with one value per element of `Times`.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Charts {
    /// Sample times, in seconds since the Unix epoch.
    pub times: Vec<u32>,
    /// CPU usage in percent of one CPU.
    #[serde(rename = "CPU")]
    pub cpu: Vec<f32>,
    /// Memory in bytes.
    pub memory: Vec<f32>,
    /// Network bytes received per second.
    pub received: Vec<f32>,
    /// Network bytes sent per second.
    pub sent: Vec<f32>,
    /// Disk bytes read per second.
    pub read: Vec<f32>,
    /// Disk bytes written per second.
    pub written: Vec<f32>,
    /// The number of processes.
    pub processes: Vec<f32>,
    /// The size of a volume in bytes. Volumes have only this series.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub size: Vec<f32>,
}

/// The requests that one route has forwarded to one service. Each series has one value per element of
/// `Times`, and can be summed over nodes.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RouteHistory {
    /// The name of the service.
    pub service: String,
    /// The rule, as written in the service's labels.
    pub route: String,
    /// Sample times, in seconds since the Unix epoch.
    pub times: Vec<u32>,
    /// Requests per second.
    pub requests: Vec<f32>,
    /// Responses with a 4xx status per second.
    pub client_errors: Vec<f32>,
    /// Responses with a 5xx status per second.
    pub server_errors: Vec<f32>,
    /// A histogram of the time until the response headers, from the fastest bucket to the slowest.
    pub latency: Vec<LatencyBucket>,
}

/// The requests that took longer than those of the previous bucket, and no longer than `UpTo`.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LatencyBucket {
    /// The upper bound in seconds. The last bucket has none.
    pub up_to: Option<f32>,
    /// Requests per second.
    pub requests: Vec<f32>,
}

/// The connections of one container.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerConnections {
    /// The ID of the container.
    #[serde(rename = "ContainerID")]
    pub container_id: ContainerId,
    /// The name of the container.
    pub name: String,
    /// The ID of the container's service, if any.
    #[serde(rename = "ServiceID", skip_serializing_if = "Option::is_none")]
    pub service_id: Option<String>,
    /// The container's incoming and outgoing connections.
    #[serde(flatten)]
    pub connections: Connections,
}

/// TCP connections, grouped into inbound and outbound. After a connection is closed, only the peer that
/// closed the connection first still reports it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Connections {
    /// Outgoing connections, by remote address and remote port.
    pub calls: Vec<ConnectionCount>,
    /// Incoming connections, by remote address and local port.
    pub called_by: Vec<ConnectionCount>,
}

/// The connection count for one address and port.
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
