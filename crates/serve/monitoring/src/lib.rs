//! Metrics, usage history and alerts for a node and its cluster.
//!
//! [`Monitor`] holds the monitored components and the collected results. Every node reports on itself.
//! Managers also report on the cluster, using their local copy of its state.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`metrics`] | The Prometheus `/metrics` endpoint |
//! | [`history`] | The last day's resource usage, for the dashboard's charts |
//! | [`alerts`] | Alert rules and their evaluation |
//! | [`notifications`] | The controller that records the timeline and sends messages to the channels |
//! | [`status`] | The alerts of all nodes, for `gantry status` |
//! | [`log_search`] | Search in the logs of services, on a node and across nodes |
//! | [`job_trace`] | Export of job events to a file or PostgreSQL |
//! | [`container_logs`] | Export of container output to OpenTelemetry |
//!
//! # Examples
//!
//! ```
//! use gantry_monitoring::alerts::rules::Rules;
//!
//! let json = r#"{"off": ["ClockSkew"], "limits": {"DiskFull": 20}}"#;
//! let rules: Rules = serde_json::from_str(json).unwrap();
//! assert!(!rules.has("ClockSkew"));
//! assert_eq!(rules.limits.disk_full, 20);
//! ```

pub mod alerts;
pub mod container_logs;
pub mod history;
pub mod job_trace;
pub mod log_search;
pub mod metrics;
pub mod notifications;
pub mod status;

use futures_util::{StreamExt, stream};
use gantry_cluster::Cluster;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::stats::Stats;
use gantry_engine::{ContainerView, Engine};
use gantry_model::container::ContainerStatus;
use std::path::PathBuf;
use std::sync::Arc;

/// The number of containers whose statistics are read concurrently.
const READ_CONCURRENCY: usize = 8;

/// The container labels to export. Each entry lists the container label, the cAdvisor label name used in
/// metrics, and the OpenTelemetry attribute name used in logs.
const EXPORTED_LABELS: [(&str, &str, &str); 3] = [
    (
        LABEL_PROJECT,
        "container_label_com_docker_compose_project",
        "container.label.com.docker.compose.project",
    ),
    (
        LABEL_SERVICE,
        "container_label_com_docker_compose_service",
        "container.label.com.docker.compose.service",
    ),
    (
        "com.docker.swarm.service.name",
        "container_label_com_docker_swarm_service_name",
        "container.label.com.docker.swarm.service.name",
    ),
];

/// The daemon's monitoring configuration.
#[derive(Debug)]
pub struct MonitorSettings {
    /// The daemon's data directory, whose filesystem usage is monitored.
    pub data_root: PathBuf,
    /// The path of the custom alert rules file, if any.
    pub alert_rules: Option<PathBuf>,
    /// The URL under which other machines reach this node's dashboard, if they can.
    pub dashboard_url: Option<String>,
    /// The HTTP client settings for notifications.
    pub http: Arc<gantry_http_client::Config>,
    /// Certificate files to monitor for expiry, each paired with its server's name.
    pub certificates: Vec<(&'static str, PathBuf)>,
    /// Whether this node can answer DNS-01 challenges.
    pub has_dns_provider: bool,
    /// Whether the HTTPS listener of the reverse proxy is enabled.
    pub serves_https: bool,
}

/// The monitored components of a node, and the collected history and alerts.
pub struct Monitor {
    /// The monitoring configuration.
    pub settings: MonitorSettings,
    /// The node's name.
    pub name: String,
    /// Information about the host machine.
    pub host: gantry_linux::host::Host,
    /// The engine, which provides container and volume statistics.
    pub engine: Engine,
    /// The image store.
    pub images: Arc<gantry_images::Store>,
    /// The manager of node-local networks.
    pub networks: Arc<gantry_network::Networks>,
    /// The reverse proxy.
    pub http_ingress: Arc<gantry_router::HttpIngress>,
    /// The handle for reading the cluster state and querying other nodes.
    pub cluster: Cluster,
    /// If this node runs an image registry that stores its content on the local disk, that registry.
    pub registry: Option<Arc<gantry_registry::Registry>>,
    /// The garbage collector.
    pub collector: Arc<gantry_gc::Collector>,
    /// The fault injection agent.
    pub faults: Arc<gantry_executor::faults::FaultAgent>,
    /// The error from the last job trace write, if it failed.
    pub job_trace: job_trace::LastError,
    /// The usage history.
    pub history: history::History,
    /// The active alerts.
    pub alerts: alerts::Alerts,
    /// The alerts of the other nodes.
    pub remote_alerts: status::RemoteAlerts,
}

impl Monitor {
    /// Reads the statistics of all running containers. Each result is paired with the value that `keep`
    /// returns for that container.
    async fn running<T>(&self, keep: fn(ContainerView) -> T) -> Vec<(T, Stats)> {
        let read = stream::iter(self.engine.containers.each()).map(|view| async move {
            if view.state.status != ContainerStatus::Running {
                return None;
            }
            // The container may have exited since it was listed.
            let stats = self.engine.containers.stats(view.id.as_str()).await.ok()?;
            Some((keep(view), stats))
        });
        read.buffered(READ_CONCURRENCY).filter_map(std::future::ready).collect().await
    }
}
