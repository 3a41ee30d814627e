//! The daemon components that are available to handlers.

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
    /// The `/info` fields that come straight from the configuration. The handler fills in the rest.
    pub info: InfoResponse,
    /// Returns the current warnings about the settings, for `/info`.
    pub warnings: Box<dyn Fn() -> Vec<(WarningKind, String)> + Send + Sync>,
    /// Whether the daemon runs without root.
    pub is_rootless: bool,
    /// Whether containers get cgroups.
    pub has_cgroups: bool,
    /// Whether clients are advised to build with BuildKit.
    pub buildkit: bool,
    /// The advertise address to use if a request does not specify one.
    pub default_addr: Option<IpAddr>,
    /// Default driver options for new networks, keyed by driver name.
    pub network_options: BTreeMap<String, BTreeMap<String, String>>,
    /// The configured generic resources.
    pub generic_resources: Vec<GenericResource>,
    /// Listen address of the node's built-in image registry, if configured.
    pub registry_address: Option<SocketAddr>,
    /// Data directory of the node's built-in image registry.
    pub registry_dir: PathBuf,
}

/// The components of a running daemon. Only handlers have access to all of them.
pub struct Daemon {
    /// The daemon settings that handlers need.
    pub settings: ApiSettings,
    /// Information about the host machine.
    pub host: Host,
    /// The node's name.
    pub name: String,
    /// The image store.
    pub images: Arc<Store>,
    /// Pulls images with this node's settings.
    pub puller: Arc<Puller>,
    /// The manager of node-local networks.
    pub networks: Arc<Networks>,
    /// The engine, which manages containers, volumes and events.
    pub engine: Engine,
    /// The handle to this node's cluster membership and the cluster API.
    pub cluster: Cluster,
    /// Migrations from Docker.
    pub migrations: gantry_migration::Migrations,
    /// The image build service.
    pub builds: Arc<BuildService>,
    /// The node's registry, if it has one.
    pub registry: Option<Arc<Registry>>,
    /// Metrics, history and alerts.
    pub monitor: Arc<Monitor>,
    /// The fault injection agent.
    pub faults: Arc<FaultAgent>,
    /// Upgrades and reboots this node for a node rollout.
    pub host_actions: gantry_executor::host_actions::HostActions,
    /// The garbage collector.
    pub collector: Arc<Collector>,
    /// Authentication and RBAC.
    pub authorizer: Arc<Authorizer>,
    /// The web dashboard.
    pub dashboard: Arc<Dashboard>,
    /// Handler state that outlives a request.
    pub state: HandlerState,
}

/// Handler state that outlives a request.
#[derive(Default)]
pub struct HandlerState {
    pub(crate) relays: Relays,
    pub(crate) schedulers: Subscriptions,
    /// The number of clients subscribed to the event stream.
    pub(crate) listeners: Arc<AtomicI64>,
}

/// The extractor through which handlers get the daemon.
pub type Shared = axum::extract::State<Arc<Daemon>>;
