//! Docker on this machine, and the inventory of what it has.
//!
//! A running Docker describes its containers, networks, volumes and swarm through its API. A stopped one is read from its data
//! folder. Layers and logs always come from the folder: that reads each layer once, and Docker needs no room for archives.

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
use gantry_model::container::ContainerStatus;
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

/// All that Docker has.
#[derive(Default)]
pub struct Inventory {
    /// The version, if Docker runs.
    pub version: Option<String>,
    pub dir: DataRoot,
    /// The file system of its volumes.
    pub device: u64,
    pub daemon: Daemon,
    /// Name of its storage driver or snapshotter.
    pub driver: String,
    pub images: Vec<Image>,
    pub containers: Vec<Container>,
    pub networks: Vec<Network>,
    pub volumes: Vec<Volume>,
    pub swarm: Swarm,
    /// What could not be read: its name, and why.
    pub unreadable: Vec<(String, String)>,
    /// Whether it shifts the ids of users (`userns-remap`, or rootless).
    pub shifts_users: bool,
    /// Whether its API listens on a port.
    pub has_tcp: bool,
    /// Whether a plug-in decides who may use its API.
    pub has_authorization: bool,
    /// The keys of its daemon.json.
    pub settings: Vec<String>,
    /// What the user should know about the host's firewall.
    pub firewall: Vec<String>,
}

/// A container, as an inspection or its own files describe it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Container {
    #[serde(rename = "Id", alias = "ID")]
    pub id: String,
    /// With a slash in front.
    name: String,
    pub created: Timestamp,
    /// Docker's id of its image.
    pub image: String,
    /// In the containerd store: the manifest for its platform.
    #[serde(alias = "ImageManifestDescriptor")]
    pub image_manifest: Option<gantry_images::oci::Descriptor>,
    driver: String,
    /// Whether a service has made it. Only its files say so, because labels may come from an image.
    #[serde(rename = "Managed")]
    pub is_task: bool,
    pub state: State,
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    #[serde(deserialize_with = "nullable")]
    pub mounts: Vec<MountPoint>,
    #[serde(deserialize_with = "nullable")]
    pub network_settings: NetworkSettings,
    /// What it has on the disk.
    #[serde(skip)]
    pub files: Files,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct State {
    /// Of a stopped Docker: what it would be after Docker's next start.
    pub status: ContainerStatus,
    /// Zero unless the process exists.
    pub pid: i32,
    pub exit_code: i32,
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
    pub health: Option<Health>,
    /// Whether the process ignores its stop signal, and so runs until it is killed.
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
pub struct MountPoint {
    pub r#type: String,
    pub name: String,
    pub source: String,
    pub destination: String,
    #[serde(rename = "RW")]
    pub rw: bool,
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
    /// The address that the user asked for. An inspection does not tell it from one that Docker chose.
    pub desired_mac_address: String,
}

/// A container's own files.
#[derive(Debug, Clone, Default)]
pub struct Files {
    /// Its writable layer, if the store keeps that as a folder of overlayfs.
    pub upper: Option<PathBuf>,
    /// Bytes to copy: that layer and the log.
    pub size: u64,
    /// Whether only the end of the log is copied.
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

    /// Whether Docker removes it when it is stopped.
    pub fn is_auto_removed(&self) -> bool {
        self.host_config.auto_remove && self.state.pid > 0
    }

    /// The names of its volumes.
    pub fn volumes(&self) -> impl Iterator<Item = &MountPoint> {
        self.mounts.iter().filter(|mount| !mount.name.is_empty() && mount.r#type != "image")
    }

    /// Whether it runs, or is about to.
    pub fn is_up(&self) -> bool {
        use ContainerStatus::{Paused, Restarting, Running};
        matches!(self.state.status, Running | Paused | Restarting)
    }
}

/// Finds Docker, and reads what it has. `own` is the id of this daemon.
pub async fn take_inventory(request: &Request, own: &str) -> Result<Inventory> {
    let settings: BTreeMap<String, serde_json::Value> = files::json(Path::new(SETTINGS)).unwrap_or_default();
    let usual = DataRoot::at(settings.get("data-root").and_then(|root| root.as_str()).unwrap_or(DATA_ROOT));
    let dir = request.data_root.as_ref().map_or_else(|| usual.clone(), DataRoot::at);
    let socket = request.socket.clone().or_else(|| (dir == usual).then(|| SOCKET.into()));
    let rests = dir.is_dockers() && !dir.is_in_use();
    // A connection to the socket of a Docker that rests would make systemd start it.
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
            format!("a Docker runs in {root}, but does not answer: name its socket with --from")
        }
        Some(socket) => format!(
            "no Docker answers at {}. Name its socket with --from, or the folder of a stopped Docker with --data-root",
            socket.display()
        ),
        None => format!("{root} is no data folder of Docker: it has no volumes/metadata.db"),
    })
}

impl Inventory {
    /// Adds what the API does not tell. Blocks.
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

    /// Measures the volumes. Only people want to know that, because volumes are not copied. Blocks.
    pub fn with_sizes_of_volumes(mut self) -> Self {
        for volume in self.volumes.iter_mut().filter(|volume| volume.options.is_empty()) {
            volume.size = gantry_images::changes::tree_size(&self.dir.volume(&volume.name)).ok();
        }
        self
    }

    /// The way to Docker's API, if it runs.
    pub fn api(&self) -> Option<Api> {
        self.version.as_ref().and(self.daemon.socket.as_deref()).map(Api::at)
    }
}

/// The bytes in a writable layer, and whether it has redirects.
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
