//! The engine as a whole: its parts are opened and closed together.

use crate::cdi::Devices;
use crate::config::EngineConfig;
use crate::containers::Containers;
use crate::context::Context;
use crate::error::{Result, io};
use crate::events::Event;
use crate::index::ContainerIndex;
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

/// The containers, processes, volumes and sandboxes of one node. Cloning is cheap.
///
/// All asynchronous methods run on tokio. Work that blocks for longer than a memory access runs in blocking
/// threads.
#[derive(Clone)]
pub struct Engine {
    /// Containers.
    pub containers: Containers,
    /// Processes in containers, and all input and output.
    pub processes: Processes,
    /// Volumes.
    pub volumes: Volumes,
    /// Managed plug-ins.
    pub plugins: ManagedPlugins,
    /// Network namespaces.
    pub sandboxes: Sandboxes,
    context: Arc<Context>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("data_dir", &self.context.config.data_dir).finish_non_exhaustive()
    }
}

impl Engine {
    /// Returns the names of the built-in drivers and the plugins of one kind.
    pub fn driver_names(&self, kind: gantry_plugin::Kind) -> Vec<String> {
        use gantry_plugin::Kind;
        let built_in: &[&str] = match kind {
            Kind::Volume => &["local"],
            Kind::Network => &gantry_network::drivers::names(),
            Kind::Log => &crate::log_drivers(),
            Kind::Ipam | Kind::Authorization | Kind::Metrics => &[],
        };
        built_in.iter().map(|name| (*name).to_owned()).chain(self.config().plugins.names(kind)).collect()
    }

    /// The image's name in lists of containers: the name that the user gave, as long as it still refers to
    /// the same image.
    pub fn image_name(&self, container: &crate::ContainerView) -> String {
        let named = &container.spec.image;
        match self.context.images.resolve(named) {
            Ok(id) if Some(id) == container.image_id => named.clone(),
            _ => container.image_id.map(|id| id.to_string()).unwrap_or_default(),
        }
    }

    /// Opens the engine: reads the records, removes half-made objects, finds running monitors again, records
    /// ends that happened meanwhile, and applies restart policies.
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
            Ok(Engine { containers, processes, volumes, plugins, sandboxes, context })
        })
    }

    /// Ends the engine's background work, and writes all pending records. All containers keep running.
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

    /// The configuration.
    pub fn config(&self) -> &EngineConfig {
        &self.context.config
    }

    /// Lets leased containers run until a moment. Then their monitors kill them.
    pub fn extend_lease(&self, until: Instant) -> Result<()> {
        let path = self.context.lease_path();
        lease::extend(&path, until).map_err(io("write the lease", &path))
    }

    /// Whether `pids_limit` can be enforced.
    pub fn can_limit_processes(&self) -> bool {
        self.config().has_cgroups && crate::devices::has_controller("pids")
    }

    /// The devices that vendors' files describe, by their whole names: `nvidia.com/gpu=0`.
    pub fn device_names(&self) -> Vec<String> {
        Devices::read(&self.config().device_dirs).names()
    }

    /// One warning for each CDI specification that is ignored.
    pub fn device_warnings(&self) -> Vec<String> {
        let devices = Devices::read(&self.config().device_dirs);
        devices.faults().map(|fault| format!("A description of devices is passed over: {fault}")).collect()
    }

    /// Warnings about logs that wait for their receivers.
    pub fn log_warnings(&self) -> Vec<String> {
        self.processes.forwarders.warnings()
    }

    /// The devices that vendors' files describe, each once, also those that have vanished.
    pub fn devices(&self) -> Vec<DeviceView> {
        Devices::read(&self.config().device_dirs).views(&self.context.claims.all())
    }

    /// What needs the plug-in with this full name, each as `volume data`.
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

    /// Events from `since` (if they are still kept) to `until` that match the filters.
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

    /// Publishes an event of another part of the node (images, networks, the daemon).
    pub fn publish(&self, event: Event) {
        self.context.publish(event);
    }

    /// Waits until the disk has the room of all containers and volumes that were removed. Blocks.
    pub fn await_trash(&self) {
        self.context.trash.await_empty();
        self.context.run_trash.await_empty();
    }

    /// The places of the host that containers and volumes name by their paths, with links resolved. One of them may lie in a volume,
    /// which does not count that as a use. Blocks.
    pub fn bound_paths(&self) -> Vec<std::path::PathBuf> {
        let mounts = self.containers.list().into_iter().flat_map(|view| view.mounts);
        let binds = mounts.filter(|mount| mount.r#type == "bind").map(|mount| mount.source);
        let volumes = self.volumes.list(&Filters::new()).unwrap_or_default();
        let devices = volumes.into_iter().filter_map(|mut volume| volume.options.remove("device"));
        let named: std::collections::BTreeSet<String> =
            binds.chain(devices).filter(|path| path.starts_with('/')).collect();
        named.into_iter().filter_map(|path| std::fs::canonicalize(path).ok()).collect()
    }

    /// Disk usage of containers and volumes.
    pub async fn disk_usage(&self) -> Result<DiskUsage> {
        let volumes = self.volumes.sizes().await?.into_iter();
        let volumes =
            volumes.map(|(volume, size, users)| (volume, i64::try_from(size).unwrap_or(i64::MAX), users));
        Ok(DiskUsage { containers: self.containers.sizes().await, volumes: volumes.collect() })
    }
}
