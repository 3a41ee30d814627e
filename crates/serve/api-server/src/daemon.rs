//! The parts of the daemon, as handlers see them.

use crate::relays::Relays;
use crate::subscriptions::Subscriptions;
use gantry_api::system::{InfoResponse, WarningKind};
use gantry_auth::Authorizer;
use gantry_build_service::BuildService;
use gantry_cluster::Cluster;
use gantry_dashboard::Dashboard;
use gantry_engine::Engine;
use gantry_executor::faults::FaultAgent;
use gantry_executor::pull::Puller;
use gantry_gc::Collector;
use gantry_images::Store;
use gantry_linux::host::Host;
use gantry_model::service::GenericResource;
use gantry_monitoring::Monitor;
use gantry_network::Networks;
use gantry_registry::Registry;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

/// The daemon's settings that handlers need.
pub struct ApiSettings {
    /// The fields of `/info` that only repeat settings. The handler fills in the others.
    pub info: InfoResponse,
    /// Returns the current warnings about the settings, for `/info`.
    pub warnings: Box<dyn Fn() -> Vec<(WarningKind, String)> + Send + Sync>,
    /// Whether the daemon runs without root.
    pub is_rootless: bool,
    /// Whether containers get cgroups.
    pub has_cgroups: bool,
    /// Whether clients are advised to build with BuildKit.
    pub buildkit: bool,
    /// The advertise address, if a request names none.
    pub default_addr: Option<IpAddr>,
    /// The default options of new networks, by driver.
    pub network_options: BTreeMap<String, BTreeMap<String, String>>,
    /// The configured generic resources.
    pub generic_resources: Vec<GenericResource>,
    /// The address of the node's registry.
    pub registry_address: Option<SocketAddr>,
    /// The directory of the node's registry.
    pub registry_dir: PathBuf,
}

/// The parts of a running daemon. Only handlers see all of them.
pub struct Daemon {
    /// The settings.
    pub settings: ApiSettings,
    /// The machine.
    pub host: Host,
    /// The node's name.
    pub name: String,
    /// Images.
    pub images: Arc<Store>,
    /// Pulls images with this node's settings.
    pub puller: Arc<Puller>,
    /// Local networks.
    pub networks: Arc<Networks>,
    /// Containers, volumes and events.
    pub engine: Engine,
    /// This node's part in a cluster.
    pub cluster: Cluster,
    /// Migrations from Docker.
    pub migrations: gantry_migration::Migrations,
    /// Builds.
    pub builds: Arc<BuildService>,
    /// The node's registry, if it has one.
    pub registry: Option<Arc<Registry>>,
    /// Metrics, history and alerts.
    pub monitor: Arc<Monitor>,
    /// Fault injection.
    pub faults: Arc<FaultAgent>,
    /// Garbage collection.
    pub collector: Arc<Collector>,
    /// Authentication and RBAC.
    pub authorizer: Arc<Authorizer>,
    /// The dashboard.
    pub dashboard: Arc<Dashboard>,
    /// What handlers keep between requests.
    pub state: HandlerState,
}

/// What handlers keep between requests.
#[derive(Default)]
pub struct HandlerState {
    pub(crate) relays: Relays,
    pub(crate) schedulers: Subscriptions,
    /// The number of clients that follow events.
    pub(crate) listeners: Arc<AtomicI64>,
}

/// The extractor through which handlers get the daemon.
pub type Shared = axum::extract::State<Arc<Daemon>>;
