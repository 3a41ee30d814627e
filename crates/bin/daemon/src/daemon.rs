//! The parts of the daemon, as every handler sees them.

use crate::alerts::Alerts;
use crate::auth::Authorizer;
use crate::builds;
use crate::dashboard::Access;
use crate::faults::Injections;
use crate::gc::{self, Collector};
use crate::history::History;
use crate::host::Host;
use crate::http_ingress::acme::Failures;
use crate::job_trace;
use crate::pull::Puller;
use crate::routes::{Locks, Relays, Subscriptions};
use crate::settings::Settings;
use futures_util::{StreamExt, stream};
use gantry_cluster::{Cluster, LocalNodeState};
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::stats::Stats;
use gantry_engine::{ContainerView, Engine};
use gantry_images::Store;
use gantry_model::container::ContainerStatus;
use gantry_model::node::Node;
use gantry_network::Networks;
use gantry_registry::Registry;
use gantry_router::HttpIngress;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// So many containers are read at the same time.
const READ_CONCURRENCY: usize = 8;

/// Labels that tell to what a container belongs, with their names in figures (cAdvisor's) and in logs (OpenTelemetry's).
pub const EXPORTED_LABELS: [(&str, &str, &str); 3] = [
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

/// The parts of a running daemon. All handlers share them.
pub struct Daemon {
    /// The daemon's settings.
    pub settings: Settings,
    /// Facts about the machine.
    pub host: Host,
    /// Id of this daemon, from its data folder.
    pub id: String,
    /// Host name in the API and in the cluster.
    pub name: String,
    /// Images.
    pub images: Arc<Store>,
    /// Pulls with this node's settings.
    pub puller: Arc<Puller>,
    /// Networks of this node.
    pub networks: Arc<Networks>,
    /// The router of this node.
    pub http_ingress: Arc<HttpIngress>,
    /// Hosts for which no certificate could be got.
    pub certificates: Failures,
    /// Containers, volumes, events.
    pub engine: Engine,
    /// This node's part in a cluster.
    pub cluster: Cluster,
    /// Takes over from Docker.
    pub migrations: gantry_migration::Migrations,
    /// The parts that builds need.
    pub node: builds::BuildEnv,
    /// The server for BuildKit's clients.
    pub builds: builds::Tenants,
    /// The node's own registry, if it has one.
    pub registry: Option<Arc<Registry>>,
    /// Takes connections to the own API that come from within.
    pub clients: mpsc::Sender<UnixStream>,
    /// What this node and its containers have used.
    pub history: History,
    /// What needs attention.
    pub alerts: Alerts,
    /// The faults on purpose that this node has.
    pub injections: Injections,
    /// What removes things that nothing uses.
    pub collector: Collector,
    /// Why the trace of jobs can't be written.
    pub job_trace: job_trace::LastError,
    /// Who may do what.
    pub authorizer: Authorizer,
    /// Who may see the panel.
    pub dashboard: Access,
    /// Who changes which application.
    pub applications: Locks,
    /// The output that is on its way to attached clients.
    pub relays: Relays,
    /// The outside schedulers that have subscribed here.
    pub schedulers: Subscriptions,
    /// Number of clients that are following events.
    pub listeners: Arc<AtomicI64>,
}

/// The extractor through which handlers get the daemon.
pub type Shared = axum::extract::State<Arc<Daemon>>;

impl Daemon {
    /// The image's name in lists of containers: the name that the user gave, as long as it still refers to
    /// the same image.
    pub fn image_name(&self, container: &ContainerView) -> String {
        let named = &container.spec.image;
        match self.images.resolve(named) {
            Ok(id) if id.to_string() == container.image_id => named.clone(),
            _ => container.image_id.clone(),
        }
    }

    /// What `keep` takes of each running container, with what that uses now. A few are read at the same time.
    pub async fn running<T>(&self, keep: fn(ContainerView) -> T) -> Vec<(T, Stats)> {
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

    /// Whether this node leads the managers of its cluster.
    pub fn leads(&self) -> bool {
        let leads = |node: &Node| node.manager_status.as_ref().is_some_and(|status| status.leader);
        let nodes = self.cluster.known_nodes();
        nodes.iter().find(|node| leads(node)).is_some_and(|leader| leader.id == self.cluster.info().node_id)
    }

    /// Whether this node is in no cluster. Its first job, fault or class makes it a cluster of its own.
    pub fn is_outside_clusters(&self) -> bool {
        self.cluster.known_state().is_none()
            && self.cluster.info().local_node_state == LocalNodeState::Inactive
    }

    /// Number of images.
    pub fn image_count(&self) -> usize {
        self.images.list().len()
    }

    /// Features that do not work on this machine.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut need = |there: bool, text: &str| {
            if !there {
                warnings.push(format!("WARNING: {text}"));
            }
        };
        need(crate::host::has_controller("memory"), "No memory limit support");
        need(crate::host::has_controller("cpu"), "No cpu limit support");
        need(crate::host::has_controller("pids"), "No pids limit support");
        need(
            self.settings.has_cgroups(),
            "No cgroups are delegated to this user: no limits, pause, top or stats",
        );
        match self.settings.rootless() {
            Some(dir) => dir.network_problem().iter().for_each(|text| need(false, text)),
            None => need(crate::host::forwarding(), "IPv4 forwarding is disabled"),
        }
        need(
            self.settings.isolation.link_rate.is_none() || self.networks.reservable_rate().is_some(),
            "--network-rate has no effect: the daemon's log says why",
        );
        need(
            self.networks.guaranteed_rate() <= self.networks.reservable_rate().unwrap_or(0),
            "running tasks were promised more bandwidth than --network-rate allows now: raise it, or replace them",
        );
        crate::signatures::warning(&self.settings.registries).iter().for_each(|text| need(false, text));
        self.engine.warnings().iter().for_each(|text| need(false, text));
        gc::warning(self).iter().for_each(|text| need(false, text));
        self.settings.warnings.iter().for_each(|text| need(false, text));
        warnings
    }
}
