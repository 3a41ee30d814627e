//! Observes one node and its cluster.
//!
//! | module | what it provides |
//! |---|---|
//! | [`metrics`] | `/metrics` for Prometheus |
//! | [`history`] | the resource usage of the last day, for the dashboard's charts |
//! | [`alerts`] | rules, the active alerts, and their webhooks |
//! | [`status`] | the alerts of all nodes, for `gantry status` |
//! | [`job_trace`] | the events of jobs, in a file or in PostgreSQL |
//! | [`container_logs`] | the output of containers, for OpenTelemetry |

pub mod alerts;
pub mod container_logs;
pub mod history;
pub mod job_trace;
pub mod metrics;
pub mod status;

use futures_util::{StreamExt, stream};
use gantry_cluster::Cluster;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::stats::Stats;
use gantry_engine::{ContainerView, Engine};
use gantry_model::container::ContainerStatus;
use std::path::PathBuf;
use std::sync::Arc;

/// So many containers are read at the same time.
const READ_CONCURRENCY: usize = 8;

/// Labels that tell to what a container belongs, with their names in figures (cAdvisor's) and in logs (OpenTelemetry's).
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

/// The settings of monitoring.
#[derive(Debug)]
pub struct MonitorSettings {
    /// The directory whose file system is watched.
    pub data_root: PathBuf,
    /// The file that changes the alert rules.
    pub alert_rules: Option<PathBuf>,
    /// The URLs that are notified of alerts.
    pub alert_webhooks: Vec<String>,
    /// How webhooks are reached.
    pub http: Arc<gantry_http_client::Config>,
    /// Certificate files whose expiry raises an alert, each with the name of the server that uses it.
    pub certificates: Vec<(&'static str, PathBuf)>,
}

/// What is observed, and the results.
pub struct Monitor {
    /// The settings.
    pub settings: MonitorSettings,
    /// The node's name.
    pub name: String,
    /// The machine.
    pub host: gantry_linux::host::Host,
    /// Containers and volumes.
    pub engine: Engine,
    /// Images.
    pub images: Arc<gantry_images::Store>,
    /// Local networks.
    pub networks: Arc<gantry_network::Networks>,
    /// The reverse proxy.
    pub http_ingress: Arc<gantry_router::HttpIngress>,
    /// The cluster.
    pub cluster: Cluster,
    /// The node's registry, if it stores its content on this disk.
    pub registry: Option<Arc<gantry_registry::Registry>>,
    /// The garbage collector.
    pub collector: Arc<gantry_gc::Collector>,
    /// The injected faults.
    pub faults: Arc<gantry_executor::faults::FaultAgent>,
    /// Why the job trace cannot be written.
    pub job_trace: job_trace::LastError,
    /// The usage history.
    pub history: history::History,
    /// The active alerts.
    pub alerts: alerts::Alerts,
    /// The alerts of the other nodes.
    pub remote_alerts: status::RemoteAlerts,
}

impl Monitor {
    /// What `keep` takes of each running container, with what that uses now. A few are read at the same time.
    async fn running<T>(&self, keep: fn(ContainerView) -> T) -> Vec<(T, Stats)> {
        let read = stream::iter(self.engine.containers.each()).map(|view| async move {
            if view.state.status != ContainerStatus::Running {
                return None;
            }
            // It may have ended meanwhile.
            let stats = self.engine.containers.stats(view.id.as_str()).await.ok()?;
            Some((keep(view), stats))
        });
        read.buffered(READ_CONCURRENCY).filter_map(std::future::ready).collect().await
    }
}
