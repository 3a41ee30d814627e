//! The top-level engine, which opens and closes its components together.

use crate::cdi::Devices;
use crate::config::EngineConfig;
use crate::containers::Containers;
use crate::context::Context;
use crate::error::{Result, io};
use crate::events::Event;
use crate::index::{ContainerIndex, Scope};
use crate::plugins::ManagedPlugins;
use crate::processes::Processes;
use crate::request::{DiskUsage, Filters, ResultStream};
use crate::sandboxes::Sandboxes;
use crate::view::DeviceView;
use crate::volumes::Volumes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use gantry_images::Store;
use gantry_network::Networks;
use gantry_runtime::monitor::lease;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Instant;

/// Manages the containers, processes, volumes and sandboxes of one node. Cheap to clone.
///
/// Async methods require a Tokio runtime and offload blocking work to its blocking thread pool.
#[derive(Clone)]
pub struct Engine {
    /// Container lifecycle operations and queries.
    pub containers: Containers,
    /// Exec, attach and log operations.
    pub processes: Processes,
    /// Volume management.
    pub volumes: Volumes,
    /// Installation and lifecycle of managed plugins.
    pub plugins: ManagedPlugins,
    /// Network sandbox management.
    pub sandboxes: Sandboxes,
    /// The containers of Kubernetes pods, which `containers` and `processes` do not see.
    pub pods: Pods,
    context: Arc<Context>,
}

/// Handles that see only the containers of Kubernetes pods.
#[derive(Debug, Clone)]
pub struct Pods {
    /// Container lifecycle operations and queries.
    pub containers: Containers,
    /// Exec and attach operations.
    pub processes: Processes,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("data_dir", &self.context.config.data_dir).finish_non_exhaustive()
    }
}

impl Engine {
    /// Tells the engine what teams share, and their limits. Only the first call has an effect.
    pub fn set_team_policy(&self, policy: Box<dyn crate::TeamPolicy>) {
        drop(self.context.teams.0.set(policy));
    }

    /// Returns the names of all built-in and plugin drivers of the given kind.
    pub fn driver_names(&self, kind: gantry_plugin::Kind) -> Vec<String> {
        use gantry_plugin::Kind;
        let built_in: &[&str] = match kind {
            Kind::Volume => &["local"],
            Kind::Network => &gantry_network::drivers::names(),
            Kind::Log => &crate::log_drivers(),
            Kind::Ipam | Kind::Authorization | Kind::Metrics | Kind::CsiController | Kind::CsiNode => &[],
        };
        built_in.iter().map(|name| (*name).to_owned()).chain(self.config().plugins.names(kind)).collect()
    }

    /// Returns the image name to show in container lists. If the name that the user specified still refers to
    /// the container's image, returns that name. If not, returns the image ID.
    pub fn image_name(&self, container: &crate::ContainerView) -> String {
        let named = &container.spec.image;
        match self.context.images.resolve(named) {
            Ok(id) if Some(id) == container.image_id => named.clone(),
            _ => container.image_id.map(|id| id.to_string()).unwrap_or_default(),
        }
    }

    /// Opens the engine and recovers its state: removes partially created objects, reconnects to running
    /// monitors, records missed exits and applies restart policies.
    ///
    /// # Errors
    ///
    /// Fails if no cgroup hierarchy is visible, the engine's directories or database cannot be opened, a
    /// record has a newer format, or leftover state cannot be cleaned up.
    pub fn open(
        config: EngineConfig,
        images: Arc<Store>,
        networks: Arc<Networks>,
    ) -> BoxFuture<'static, Result<Engine>> {
        Box::pin(async move {
            crate::devices::find_cgroups()?;
            let (context, kept) = Context::open(config, images)?;
            let directory = Arc::new(ContainerIndex::new(Arc::clone(&context)));
            let volumes = Volumes::new(Arc::clone(&context), kept.volumes);
            let sandboxes = Sandboxes::new(Arc::clone(&context), networks, kept.sandboxes);
            let processes = Processes::new(Arc::clone(&context), Arc::clone(&directory));
            let containers = Containers::new(
                Arc::clone(&context),
                directory,
                volumes.clone(),
                sandboxes.clone(),
                processes.clone(),
            );
            let plugins = ManagedPlugins::open(Arc::clone(&context)).await?;
            volumes.find(&kept.unreadable).await?;
            containers.reopen(kept.containers, kept.unreadable).await?;
            processes.compress_logs();
            crate::cdi::watch::begin(Arc::clone(&context));
            let paying = context.config.plugins.pending_cleanups().start_worker();
            gantry_task::spawn(context.closing.clone().run_until_cancelled_owned(paying));
            let (processes, of_pods) = (processes.scoped(Scope::Docker), processes.scoped(Scope::Pods));
            let pods = Pods { containers: containers.scoped_like(&of_pods), processes: of_pods };
            let containers = containers.scoped_like(&processes);
            Ok(Engine { containers, processes, volumes, plugins, sandboxes, pods, context })
        })
    }

    /// Stops background tasks and flushes pending records. Containers keep running.
    pub async fn close(&self) {
        self.context.closing.cancel();
        self.processes.forwarders.close().await;
        let context = Arc::clone(&self.context);
        let _ = gantry_task::spawn_blocking(move || {
            context.events.close();
            context.records.close()
        })
        .await;
    }

    /// Returns the engine's configuration.
    pub fn config(&self) -> &EngineConfig {
        &self.context.config
    }

    /// Extends the node's lease to `until`. If the lease expires, the monitors kill all containers that
    /// depend on it.
    ///
    /// # Errors
    ///
    /// Fails if the lease file cannot be written.
    pub fn extend_lease(&self, until: Instant) -> Result<()> {
        let path = self.context.lease_path();
        lease::extend(&path, until).map_err(io("write the lease", &path))
    }

    /// Returns whether `pids_limit` can be enforced.
    pub fn can_limit_processes(&self) -> bool {
        self.config().has_cgroups && crate::devices::has_controller("pids")
    }

    /// Returns the fully qualified names of the available CDI devices, such as `nvidia.com/gpu=0`.
    pub fn device_names(&self) -> Vec<String> {
        Devices::read(&self.config().device_dirs).names()
    }

    /// Returns a warning for each ignored CDI spec.
    pub fn device_warnings(&self) -> Vec<String> {
        let devices = Devices::read(&self.config().device_dirs);
        devices.faults().map(|fault| format!("Ignoring CDI spec: {fault}")).collect()
    }

    /// Returns warnings about logs that are queued for delivery to a remote endpoint.
    pub fn log_warnings(&self) -> Vec<String> {
        self.processes.forwarders.warnings()
    }

    /// Returns one entry per CDI device, including devices that are missing from the host.
    pub fn devices(&self) -> Vec<DeviceView> {
        Devices::read(&self.config().device_dirs).views(&self.context.claims.all())
    }

    /// Lists the objects that depend on a plugin. `plugin` is the plugin's full name. Each entry has the form
    /// `TYPE NAME`. For example, a volume named `db` is listed as `volume db`.
    pub fn plugin_users(&self, plugin: &str) -> Vec<String> {
        let is_it = |name: &str| self.config().plugins.known_as(name).as_deref() == Some(plugin);
        let volumes = self.volumes.list(&Filters::new()).unwrap_or_default().into_iter();
        let volumes = volumes.filter(|it| it.driver == plugin).map(|it| format!("volume {}", it.name));
        let networks = self.sandboxes.networks().list().into_iter();
        let networks = networks.filter(|it| is_it(&it.spec.driver) || is_it(&it.spec.ipam.driver));
        let containers =
            self.containers.list().into_iter().filter(|it| it.state.pid != 0 && is_it(&it.spec.log.driver));
        let networks = networks.map(|it| format!("network {}", it.spec.name));
        volumes.chain(networks).chain(containers.map(|it| format!("container {}", it.name))).collect()
    }

    /// Returns a listener for [`gantry_network::Networks::on_repair`] that publishes an event for each
    /// repair.
    pub fn repair_listener(&self, node: String) -> impl Fn(&str) + Send + Sync + use<> {
        // The context owns the networks, which own the listener.
        let context = Arc::downgrade(&self.context);
        move |object| {
            if let Some(context) = context.upgrade() {
                context.events.publish(Event::local("daemon", "repair", node.clone()).with("object", object));
            }
        }
    }

    /// Streams the events between `since` and `until` that match `filters`, including retained past events.
    ///
    /// # Errors
    ///
    /// Fails if a filter name is unknown.
    pub fn events(
        &self,
        since: Option<Timestamp>,
        until: Option<Timestamp>,
        filters: Filters,
    ) -> Result<ResultStream<Event>> {
        crate::filter::only(&filters, &crate::events::FILTER_KEYS)?;
        let closing = self.context.closing.clone();
        let stream = self.context.events.subscribe(since, until, filters).map(Ok);
        Ok(Box::pin(stream.take_until(async move { closing.cancelled().await })))
    }

    /// Publishes an event on behalf of another component, such as the image store, networks or daemon.
    pub fn publish(&self, event: Event) {
        self.context.publish(event);
    }

    /// Blocks until the disk space of all removed containers and volumes has been freed.
    pub fn await_trash(&self) {
        self.context.trash.await_empty();
        self.context.run_trash.await_empty();
    }

    /// Returns the canonical host paths that bind mounts and the volume option `device` refer to. If one of
    /// these paths is inside a volume, that volume is in use, even if no container mounts the volume by name.
    /// Performs blocking I/O.
    pub fn bound_paths(&self) -> Vec<std::path::PathBuf> {
        let mounts = self.containers.each().chain(self.pods.containers.each()).flat_map(|view| view.mounts);
        let binds = mounts.filter(|mount| mount.r#type == "bind").map(|mount| mount.source);
        let volumes = self.volumes.list(&Filters::new()).unwrap_or_default();
        let devices = volumes.into_iter().filter_map(|mut volume| volume.options.remove("device"));
        let named: std::collections::BTreeSet<String> =
            binds.chain(devices).filter(|path| path.starts_with('/')).collect();
        named.into_iter().filter_map(|path| std::fs::canonicalize(path).ok()).collect()
    }

    /// Returns the disk usage of all containers and volumes.
    ///
    /// # Errors
    ///
    /// Returns [`crate::Error::Cancelled`] if the task that measures the volumes is canceled.
    pub async fn disk_usage(&self) -> Result<DiskUsage> {
        let volumes = self.volumes.sizes().await?.into_iter();
        let volumes =
            volumes.map(|(volume, size, users)| (volume, i64::try_from(size).unwrap_or(i64::MAX), users));
        Ok(DiskUsage { containers: self.containers.sizes().await, volumes: volumes.collect() })
    }
}
