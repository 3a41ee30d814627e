//! Builds the node description reported to the managers.

use gantry_api::version::DOCKER_VERSION;
use gantry_engine::Engine;
use gantry_linux::host::{Disk, Host};
use gantry_model::node::{
    EngineDescription, EnginePlugin, NodeDescription, NodePlatform, NodeResources, TlsInfo,
};
use gantry_model::service::GenericResource;
use gantry_plugin::Kind;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The size of a file system on ZFS or btrfs varies slightly, which must not keep changing the description.
const DISK_GRANULARITY: u64 = 64 << 20;

/// The parts of the description that do not change while the daemon runs.
#[derive(Debug, Clone)]
pub struct Description {
    /// The node's hostname.
    pub hostname: String,
    /// Host information such as architecture, CPUs and memory.
    pub host: Host,
    /// Daemon labels as `key=value`.
    pub labels: Vec<String>,
    /// Generic resources from the daemon configuration.
    pub resources: Vec<GenericResource>,
    /// Addresses on which the node serves its API and dashboard.
    pub addresses: Vec<String>,
    /// TCP addresses on which the daemon is configured to listen.
    pub listeners: Vec<SocketAddr>,
}

impl Description {
    /// Builds the node description sent to the managers, including the given device names.
    pub fn node(&self, engine: &Engine, devices: Vec<String>) -> NodeDescription {
        let labels: BTreeMap<String, String> = self
            .labels
            .iter()
            .filter_map(|label| label.split_once('='))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let kinds = [("Log", Kind::Log), ("Network", Kind::Network), ("Volume", Kind::Volume)];
        let plugins = kinds.into_iter().flat_map(|(word, kind)| {
            engine.driver_names(kind).into_iter().map(|name| EnginePlugin { r#type: word.to_owned(), name })
        });
        let cpus = i64::try_from(self.host.cpus).unwrap_or(i64::MAX);
        let disk = Disk::usable(&engine.config().data_dir.join("volumes")).map_or(0, |disk| disk.size);
        NodeDescription {
            hostname: self.hostname.clone(),
            platform: NodePlatform { architecture: self.host.machine.clone(), os: "linux".to_owned() },
            resources: NodeResources {
                nano_cpus: cpus.saturating_mul(1_000_000_000),
                memory_bytes: i64::try_from(self.host.memory).unwrap_or(i64::MAX),
                disk_bytes: i64::try_from(disk - disk % DISK_GRANULARITY).unwrap_or(i64::MAX),
                generic_resources: crate::generic_resources::offers(&self.resources, &engine.devices()),
            },
            engine: EngineDescription {
                // Comparisons ignore build metadata, which lets `node ls` show the progress of an upgrade.
                engine_version: format!("{DOCKER_VERSION}+gantry.{}", env!("CARGO_PKG_VERSION")),
                labels,
                plugins: plugins.collect(),
                devices,
                addresses: self.addresses.clone(),
                listeners: self.listeners.clone(),
                ..EngineDescription::default()
            },
            tls_info: TlsInfo::default(),
            csi_info: Vec::new(),
            reported_hostname: String::new(),
        }
    }
}
