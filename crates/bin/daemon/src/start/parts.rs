//! Opens the daemon's subsystems and wires them together.

use super::{StartError, addresses, api, blocking, configs, file, replace};
use crate::settings::Settings;
use gantry_api_server::Daemon;
use gantry_auth::{AuthNode, Authorizer};
use gantry_build_service::{BuildEnv, BuildService, Tenants};
use gantry_builder::{Builder, BuilderConfig};
use gantry_cluster::{Cluster, ClusterConfig};
use gantry_dashboard::{Access, Dashboard};
use gantry_engine::{Engine, EngineConfig};
use gantry_executor::attachments::ClusterNetworks;
use gantry_executor::faults::FaultAgent;
use gantry_executor::faults::injections::Injections;
use gantry_executor::host_actions::HostCommands;
use gantry_executor::pull::Puller;
use gantry_executor::{Description, NodeExecutor, RunLogs};
use gantry_gc::{Collector, GcNode};
use gantry_images::Store;
use gantry_linux::host::Host;
use gantry_monitoring::history::History;
use gantry_monitoring::{Monitor, MonitorSettings};
use gantry_network::{NetworkConfig, Networks};
use gantry_plugin::Plugins;
use gantry_registry::Registry;
use gantry_router::HttpIngress;
use std::path::Path;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// The builder's directory under the data root, accessible only to the daemon's user.
const BUILDS_DIR: &str = "builds";

/// The core subsystems that run containers. All other subsystems depend on them.
struct Node<'s> {
    settings: &'s Settings,
    id: String,
    name: String,
    host: Host,
    images: Arc<Store>,
    networks: Arc<Networks>,
    engine: Engine,
    puller: Arc<Puller>,
    http_ingress: Arc<HttpIngress>,
    /// Channel for API connections from other nodes and from internal subsystems.
    clients: mpsc::Sender<UnixStream>,
}

/// Opens all subsystems in dependency order.
pub(super) async fn open(
    settings: &Settings,
    registry: Option<Arc<Registry>>,
    clients: mpsc::Sender<UnixStream>,
) -> Result<Arc<Daemon>, StartError> {
    let node = Node::open(settings, clients).await?;
    let cluster = node.open_cluster().await?;
    let authorizer = node.authorizer(&cluster);
    let builds = node.open_builds(&authorizer).await?;
    let collector = node.collector(&cluster, &builds);
    let faults = node.fault_agent(&cluster);
    let monitor = node.monitor(&collector, &faults, registry.clone());
    let dashboard = node.open_dashboard(&authorizer, &cluster)?;
    let migrations = node.migrations(&cluster);
    migrations.resume();
    let Node { id, name, host, images, networks, engine, puller, .. } = node;
    Ok(Arc::new(Daemon {
        settings: api::settings(settings, &id, &networks),
        host,
        name,
        images,
        puller,
        networks,
        engine,
        cluster,
        migrations,
        builds,
        registry,
        monitor,
        faults,
        host_actions: gantry_executor::host_actions::HostActions::new(
            &settings.data_root,
            &settings.run_root,
            HostCommands {
                upgrade: settings.fleet.upgrade_command.clone(),
                reboot: settings.fleet.reboot_command.clone(),
            },
            settings.delegated_cgroup.is_some(),
        ),
        collector,
        authorizer,
        dashboard,
        state: Default::default(),
    }))
}

impl<'s> Node<'s> {
    async fn open(settings: &'s Settings, clients: mpsc::Sender<UnixStream>) -> Result<Self, StartError> {
        let host = Host::observe();
        let name = settings.node_name.clone().unwrap_or_else(|| host.hostname.clone());
        let engine_config = configs::engine_config(settings, &name)?;
        let network_config = configs::network_config(settings)?;
        let mut registries = settings.registries.registries()?;
        if let Err(error) =
            gantry_migration::link_socket(&settings.data_root, engine_config.api_socket.as_deref())
        {
            tracing::warn!(
                error = gantry_model::error::chain(&error),
                "failed to create the symlink from Docker's socket path to Gantry's socket"
            );
        }
        let (images, networks, engine) = open_engine(settings, engine_config, network_config).await?;
        networks.on_repair(engine.repair_listener(name.clone()));
        registries.refusals = Some(crate::signatures::report_refusals(engine.clone()));
        let puller = Arc::new(Puller::new(Arc::clone(&images), registries));
        let id = identity(&settings.data_root)?;
        let http_ingress = configs::open_http_ingress(settings)
            .map_err(|source| StartError::System { operation: "prepare the HTTP ingress", source })?;
        Ok(Self { settings, id, name, host, images, networks, engine, puller, http_ingress, clients })
    }

    /// Restores this node's cluster membership, if any, and connects the engine to the cluster's networks.
    async fn open_cluster(&self) -> Result<Cluster, StartError> {
        let settings = self.settings;
        let link = self.networks.reservable_rate().into_iter().flat_map(gantry_model::qos_class::offers);
        let description = Description {
            hostname: self.name.clone(),
            host: self.host.clone(),
            labels: settings.labels.clone(),
            resources: settings.node_generic_resources.iter().cloned().chain(link).collect(),
            addresses: addresses::addresses(settings, &self.name),
            listeners: addresses::listeners(settings),
        };
        let executor = NodeExecutor::new(
            self.engine.clone(),
            Arc::clone(&self.networks),
            Arc::clone(&self.http_ingress),
            Arc::clone(&self.puller),
            description,
            RunLogs::new(&settings.data_root),
            self.clients.clone(),
        );
        let config = ClusterConfig {
            state_dir: settings.data_root.join("cluster"),
            executor: Arc::new(executor),
            timing: configs::timing(settings.cluster_heartbeat_ms),
            controllers: Default::default(),
        };
        let cluster = Cluster::open(config).await.map_err(StartError::Cluster)?;
        self.engine.set_team_policy(Box::new(gantry_auth::ClusterTeams(cluster.clone())));
        self.engine.sandboxes.set_source(Arc::new(ClusterNetworks::new(cluster.clone())));
        Ok(cluster)
    }

    fn authorizer(&self, cluster: &Cluster) -> Arc<Authorizer> {
        let node = AuthNode {
            name: self.name.clone(),
            cluster: cluster.clone(),
            engine: self.engine.clone(),
            images: Arc::clone(&self.images),
            networks: Arc::clone(&self.networks),
            registries: Arc::clone(self.puller.registries()),
            cgroup_version: self.host.cgroup_version,
            serves_cri: self.settings.cri.cri_socket.is_some(),
            plugins: self.settings.authorization_plugins.clone(),
        };
        Arc::new(Authorizer::open(node, &self.settings.data_root, &self.settings.run_root))
    }

    async fn open_builds(&self, authorizer: &Arc<Authorizer>) -> Result<Arc<BuildService>, StartError> {
        let dir = self.settings.data_root.join(BUILDS_DIR);
        let history = dir.join("history");
        let config = BuilderConfig { dir: dir.clone(), registries: Arc::clone(self.puller.registries()) };
        let (engine, images) = (self.engine.clone(), Arc::clone(&self.images));
        let builder = blocking("opening the builder", move || Builder::open(config, engine, images)).await?;
        let node = BuildEnv {
            id: self.id.clone(),
            builder: builder.map_err(|source| StartError::Builder { path: dir, source })?,
            engine: self.engine.clone(),
            images: Arc::clone(&self.images),
            puller: Arc::clone(&self.puller),
            run_root: self.settings.run_root.clone(),
            // Build containers always have IPv4.
            host_gateway: self.settings.host_gateway_ips.iter().find(|ip| ip.is_ipv4()).copied(),
            networks: Arc::clone(&self.networks),
        };
        let tenants = blocking("reading the build history", move || Tenants::open(history)).await?;
        Ok(Arc::new(BuildService { node, authorizer: Arc::clone(authorizer), tenants }))
    }

    fn collector(&self, cluster: &Cluster, builds: &BuildService) -> Arc<Collector> {
        let node = GcNode {
            id: self.id.clone(),
            name: self.name.clone(),
            data_root: self.settings.data_root.clone(),
            engine: self.engine.clone(),
            images: Arc::clone(&self.images),
            builder: builds.node.builder.clone(),
            cluster: cluster.clone(),
        };
        Arc::new(Collector::new(node, self.settings.gc_policy.clone()))
    }

    fn fault_agent(&self, cluster: &Cluster) -> Arc<FaultAgent> {
        Arc::new(FaultAgent {
            name: self.name.clone(),
            engine: self.engine.clone(),
            cluster: cluster.clone(),
            http_ingress: Arc::clone(&self.http_ingress),
            injections: Injections::new(&self.settings.data_root, &self.settings.run_root),
        })
    }

    fn monitor(
        &self,
        collector: &Arc<Collector>,
        faults: &Arc<FaultAgent>,
        registry: Option<Arc<Registry>>,
    ) -> Arc<Monitor> {
        let settings = self.settings;
        let api_cert = settings.tls_files().map(|files| files.cert);
        let certificates = [
            ("the API", api_cert.as_ref()),
            ("the registry", settings.own_registry.tls_cert.as_ref()),
            ("the dashboard", settings.dashboard_tls_cert.as_ref()),
        ];
        Arc::new(Monitor {
            settings: MonitorSettings {
                data_root: settings.data_root.clone(),
                alert_rules: settings.alert_rules.clone(),
                dashboard_url: addresses::dashboard(settings, &self.name),
                http: Arc::new(self.puller.registries().http.clone()),
                certificates: certificates
                    .into_iter()
                    .filter_map(|(of, path)| Some((of, path?.clone())))
                    .collect(),
                has_dns_provider: settings.acme_dns.solver().is_some(),
                serves_https: settings.http_ingress_tls_listen.is_some(),
            },
            name: self.name.clone(),
            host: self.host.clone(),
            engine: self.engine.clone(),
            images: Arc::clone(&self.images),
            networks: Arc::clone(&self.networks),
            http_ingress: Arc::clone(&self.http_ingress),
            cluster: faults.cluster.clone(),
            // Skip S3-backed registries: measuring their size would list every object.
            registry: registry.filter(|_| settings.own_registry.storage.is_none()),
            collector: Arc::clone(collector),
            faults: Arc::clone(faults),
            job_trace: Default::default(),
            history: History::open(&settings.data_root),
            alerts: Default::default(),
            remote_alerts: Default::default(),
        })
    }

    fn open_dashboard(
        &self,
        authorizer: &Arc<Authorizer>,
        cluster: &Cluster,
    ) -> Result<Arc<Dashboard>, StartError> {
        let settings = self.settings;
        Ok(Arc::new(Dashboard {
            settings: settings.dashboard(),
            name: self.name.clone(),
            run_root: settings.run_root.clone(),
            api: gantry_worker::LocalApi {
                clients: self.clients.clone(),
                authorizer: Arc::clone(authorizer),
            },
            cluster: cluster.clone(),
            authorizer: Arc::clone(authorizer),
            access: Access::open(&settings.data_root, &settings.dashboard())?,
            setup: Default::default(),
        }))
    }

    fn migrations(&self, cluster: &Cluster) -> gantry_migration::Migrations {
        gantry_migration::Migrations::new(gantry_migration::Node {
            id: self.id.clone(),
            dir: self.settings.data_root.clone(),
            engine: self.engine.clone(),
            images: Arc::clone(&self.images),
            networks: Arc::clone(&self.networks),
            cluster: cluster.clone(),
            has_authorization: !self.settings.authorization_plugins.is_empty(),
        })
    }
}

/// Opens the engine and its dependencies: plugins, the image store and networks.
pub(super) async fn open_engine(
    settings: &Settings,
    mut config: EngineConfig,
    mut network_config: NetworkConfig,
) -> Result<(Arc<Store>, Arc<Networks>, Engine), StartError> {
    let root = config.data_dir.clone();
    let plugins =
        gantry_plugin::PluginsConfig { dirs: settings.plugin_dirs.clone(), timeout: settings.plugin_timeout };
    config.plugins = Plugins::open(plugins, root.join("plugin-cleanups"))?;
    network_config.plugins = config.plugins.clone();
    let dir = root.join("images");
    let images = blocking("opening the image store", move || Store::open(dir)).await?;
    let images = images.map_err(|source| StartError::Images { path: root.clone(), source })?;
    let networks = blocking("opening the networks", move || Networks::open(network_config)).await?;
    let networks = networks.map_err(StartError::Networks)?;
    let engine = Engine::open(config, Arc::clone(&images), Arc::clone(&networks)).await;
    let engine = engine.map_err(|source| StartError::Engine { path: root, source })?;
    Ok((images, networks, engine))
}

/// Returns the daemon ID stored in the data directory. If no ID is stored yet, generates and saves a new ID.
fn identity(data_root: &Path) -> Result<String, StartError> {
    let path = data_root.join("daemon-id");
    match std::fs::read_to_string(&path) {
        Ok(text) if !text.trim().is_empty() => return Ok(text.trim().to_owned()),
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(file("read", &path)(error)),
    }
    let id =
        std::fs::read_to_string("/proc/sys/kernel/random/uuid").map_err(file("generate an ID for", &path))?;
    replace(&path, id.trim())?;
    Ok(id.trim().to_owned())
}
