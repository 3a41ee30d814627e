//! Finds the local Docker installation and lists its contents.
//!
//! If Docker is running, its API supplies the containers, networks, volumes and swarm state. If Docker is
//! stopped, these are read from its data root.
//!
//! Layers and logs are always read from the data root. As a result, each layer is read only once, and Docker
//! needs no disk space for export archives.

pub mod api;
mod bolt;
mod classic;
mod containerd;
pub mod daemon;
pub mod data_root;
pub mod logs;
pub mod store;
pub mod swarm;

use crate::error::{Error, Result, blocking};
use crate::files;
use api::Api;
use daemon::Daemon;
use data_root::DataRoot;
use gantry_api::config::{ContainerConfig, EndpointSettings, HostConfig};
use gantry_api::migration::Request;
use gantry_linux::root::{Links, Root};
use gantry_model::container::{ContainerStatus, MountPoint};
use gantry_model::network::Network;
use gantry_model::nullable;
use jiff::Timestamp;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use store::{Image, Store};
use swarm::Swarm;

const SOCKET: &str = "/var/run/docker.sock";
const DATA_ROOT: &str = "/var/lib/docker";
const SETTINGS: &str = "/etc/docker/daemon.json";

/// Snapshot of a Docker installation's objects and configuration.
#[derive(Default)]
pub struct Inventory {
    /// Docker version, or `None` if Docker is stopped.
    pub version: Option<String>,
    pub dir: DataRoot,
    /// Device number of the file system that holds the volumes.
    pub device: u64,
    pub daemon: Daemon,
    /// Name of the storage driver or snapshotter.
    pub driver: String,
    pub images: Vec<Image>,
    pub containers: Vec<Container>,
    pub networks: Vec<Network>,
    pub volumes: Vec<Volume>,
    pub swarm: Swarm,
    /// Objects that could not be read, as `(name, reason)` pairs.
    pub unreadable: Vec<(String, String)>,
    /// Whether Docker remaps user IDs (`userns-remap` or rootless mode).
    pub shifts_users: bool,
    /// Whether the API listens on a TCP port.
    pub has_tcp: bool,
    /// Whether an authorization plugin protects the API.
    pub has_authorization: bool,
    /// Keys set in `daemon.json`.
    pub settings: Vec<String>,
    /// User-facing notes about the host firewall.
    pub firewall: Vec<String>,
}

/// A Docker container, parsed from an inspect response or from its on-disk state.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Container {
    #[serde(rename = "Id", alias = "ID")]
    pub id: String,
    /// Container name, with a leading slash.
    name: String,
    pub created: Timestamp,
    /// Image ID as reported by Docker.
    pub image: String,
    /// Platform-specific image manifest. Only set with the containerd image store.
    #[serde(alias = "ImageManifestDescriptor")]
    pub image_manifest: Option<gantry_images::oci::Descriptor>,
    driver: String,
    /// Whether the container is a swarm task. The value comes from Docker's on-disk state. Swarm labels are
    /// not reliable evidence, because an ordinary container can inherit them from its image.
    #[serde(rename = "Managed")]
    pub is_task: bool,
    pub state: State,
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    #[serde(deserialize_with = "nullable")]
    pub mounts: Vec<MountPoint>,
    #[serde(deserialize_with = "nullable")]
    pub network_settings: NetworkSettings,
    /// Writable layer and log.
    #[serde(skip)]
    pub files: Files,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct State {
    /// The container's current status. If Docker is stopped, this is the status that the container would have
    /// after Docker's next start.
    pub status: ContainerStatus,
    /// PID of the main process, or 0 if it is not running.
    pub pid: i32,
    pub exit_code: i32,
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
    pub health: Option<Health>,
    /// Whether the process ignores its stop signal and therefore has to be killed.
    #[serde(skip)]
    pub is_deaf: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Health {
    pub status: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSettings {
    #[serde(deserialize_with = "nullable")]
    pub networks: BTreeMap<String, Endpoint>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Endpoint {
    #[serde(flatten)]
    pub settings: EndpointSettings,
    /// The MAC address that the user explicitly requested. Docker's inspect response does not show whether a
    /// MAC address was requested or generated.
    pub desired_mac_address: String,
}

/// On-disk data of a container.
#[derive(Debug, Clone, Default)]
pub struct Files {
    /// Writable layer, if it is stored as an overlayfs directory.
    pub upper: Option<PathBuf>,
    /// Number of bytes to copy for the writable layer and the log.
    pub size: u64,
    /// Whether only the tail of the log is copied.
    pub is_log_cut: bool,
    /// Whether the layer refers to content of lower layers (overlayfs's `redirect_dir` and `metacopy`).
    pub has_redirects: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Volume {
    pub name: String,
    pub driver: String,
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    #[serde(skip)]
    pub size: Option<u64>,
}

impl Container {
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.config.labels.get(key).map(String::as_str)
    }

    /// Returns whether stopping the container makes Docker remove it.
    pub fn is_auto_removed(&self) -> bool {
        self.host_config.auto_remove && self.state.pid > 0
    }

    /// Returns the container's volume mounts.
    pub fn volumes(&self) -> impl Iterator<Item = &MountPoint> {
        self.mounts.iter().filter(|mount| !mount.name.is_empty() && mount.r#type != "image")
    }

    /// Returns whether the container is running, paused or restarting.
    pub fn is_up(&self) -> bool {
        use ContainerStatus::{Paused, Restarting, Running};
        matches!(self.state.status, Running | Paused | Restarting)
    }
}

/// Locates Docker and reads its inventory. `own` is the ID of this Gantry daemon.
pub async fn take_inventory(request: &Request, own: &str) -> Result<Inventory> {
    let settings: BTreeMap<String, serde_json::Value> = files::json(Path::new(SETTINGS)).unwrap_or_default();
    let usual = DataRoot::at(settings.get("data-root").and_then(|root| root.as_str()).unwrap_or(DATA_ROOT));
    let dir = request.data_root.as_ref().map_or_else(|| usual.clone(), DataRoot::at);
    let socket = request.socket.clone().or_else(|| (dir == usual).then(|| SOCKET.into()));
    let rests = dir.is_dockers() && !dir.is_in_use();
    // Connecting to the socket of a stopped Docker would trigger systemd socket activation.
    let asked = match &socket {
        Some(socket) if !rests || request.socket.is_some() && request.data_root.is_none() => {
            Api::at(socket).inventory(own).await?
        }
        _ => None,
    };
    let mut docker = match asked {
        Some(docker) => docker,
        None if rests && (request.socket.is_none() || request.data_root.is_some()) => {
            blocking(move || dir.inventory()).await?
        }
        None => return Err(absent(&dir, socket.as_deref())),
    };
    let is_usual = docker.dir == usual;
    if is_usual {
        docker.has_tcp = settings.get("hosts").is_some_and(|hosts| hosts.to_string().contains("tcp://"));
        let plugins = settings.get("authorization-plugins").and_then(|names| names.as_array());
        docker.has_authorization = plugins.is_some_and(|names| !names.is_empty());
        docker.settings = settings.into_keys().collect();
    }
    let containerd = request.containerd_root.clone();
    blocking(move || docker.complete(socket, containerd, is_usual)).await
}

fn absent(dir: &DataRoot, socket: Option<&Path>) -> Error {
    let root = dir.root.display();
    Error::Refused(match socket {
        _ if dir.is_in_use() => {
            format!(
                "a Docker daemon is using {root} but is not responding. Specify that daemon's socket with \
                 --from"
            )
        }
        Some(socket) => format!(
            "cannot connect to Docker at {}. If Docker is running, specify its socket with --from. If \
             Docker is stopped, specify its data directory with --data-root",
            socket.display()
        ),
        None => format!("{root} is not a Docker data directory: volumes/metadata.db is missing"),
    })
}

impl Inventory {
    /// Completes the inventory with details that are not available from Docker's API. Performs blocking I/O.
    fn complete(
        mut self,
        socket: Option<PathBuf>,
        containerd: Option<PathBuf>,
        is_usual: bool,
    ) -> Result<Self> {
        self.daemon = Daemon::find(&self.dir, socket, self.version.is_some(), is_usual)?;
        self.has_tcp |= self.daemon.has_argument("tcp://");
        self.has_authorization |= self.daemon.has_argument("--authorization-plugin");
        self.firewall = crate::firewall::notes();
        let store = Store::open(&self.dir, &self.driver, containerd)?;
        self.images = store.images(&mut self.unreadable)?;
        self.device = rustix::fs::stat(self.dir.lock()).map_or(0, |stat| stat.st_dev);
        for container in &mut self.containers {
            let upper = store.upper(&container.id).filter(|_| !container.is_task);
            let (size, has_redirects) = upper.as_deref().map_or((0, false), measure_layer);
            let log = logs::size(&self.dir.container(&container.id));
            container.files =
                Files { upper, size: size + log, is_log_cut: log >= logs::MAX_IMPORT_BYTES, has_redirects };
            let signal = container.config.stop_signal.as_deref().and_then(gantry_linux::signal::parse);
            container.state.is_deaf = container.state.pid > 0
                && gantry_linux::process::loses_signal(
                    container.state.pid,
                    signal.unwrap_or(gantry_linux::signal::TERM),
                );
        }
        Ok(self)
    }

    /// Computes the size of each volume. The sizes are only shown to the user, because the migration does not
    /// copy volume data. Performs blocking I/O.
    pub fn with_sizes_of_volumes(mut self) -> Self {
        for volume in self.volumes.iter_mut().filter(|volume| volume.options.is_empty()) {
            volume.size = gantry_images::changes::tree_size(&self.dir.volume(&volume.name)).ok();
        }
        self
    }

    /// Returns an API client, or `None` if Docker is stopped.
    pub fn api(&self) -> Option<Api> {
        self.version.as_ref().and(self.daemon.socket.as_deref()).map(Api::at)
    }
}

/// Returns the size of a writable layer in bytes and whether it contains overlayfs redirects.
fn measure_layer(upper: &Path) -> (u64, bool) {
    let Ok(root) = Root::open(upper) else { return (0, false) };
    let found = gantry_images::pack::walk(&root).unwrap_or_default();
    let redirects = |path: &Path| {
        let names = root.list_xattrs(path, Links::Keep).unwrap_or_default();
        names.iter().any(|name| name == "trusted.overlay.redirect" || name == "trusted.overlay.metacopy")
    };
    (
        found.iter().map(|one| one.stat.st_size.min(one.stat.st_blocks * 512).unsigned_abs()).sum(),
        found.iter().any(|one| redirects(&one.path)),
    )
}
