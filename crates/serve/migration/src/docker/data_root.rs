//! Layout of Docker's data root, and offline inventory of a stopped Docker.

use super::swarm::Swarm;
use super::{Container, Inventory, Volume, bolt};
use crate::error::{Error, Result, on};
use crate::files;
use gantry_model::container::ContainerStatus;
use gantry_model::container::MountPoint;
use gantry_model::error::chain;
use gantry_model::id::NetworkId;
use gantry_model::network::{ConfigFrom, Ipam, IpamConfig, Network, NetworkSpec};
use gantry_model::nullable;
use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Key prefix of network records in libnetwork's database.
const NETWORK_KEY_PREFIX: &str = "docker/network/v1.0/network/";
/// Size in bytes of the counter that libnetwork prepends to each value.
const COUNTER_LEN: usize = 8;

/// Docker's data directory, usually `/var/lib/docker`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DataRoot {
    pub root: PathBuf,
}

/// Fields of `config.v2.json` that differ from the inspect format.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StoredContainer {
    #[serde(deserialize_with = "nullable")]
    mount_points: BTreeMap<String, MountPoint>,
    has_been_started_before: bool,
    has_been_manually_stopped: bool,
    state: StoredState,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StoredState {
    running: bool,
    dead: bool,
}

impl DataRoot {
    pub fn at(root: impl AsRef<Path>) -> Self {
        Self { root: std::fs::canonicalize(&root).unwrap_or_else(|_| root.as_ref().to_owned()) }
    }

    /// Returns the path of Docker's volume database. This file always exists. dockerd keeps the file locked
    /// while it runs, so the file identifies the running dockerd process.
    pub fn lock(&self) -> PathBuf {
        self.root.join("volumes/metadata.db")
    }

    pub fn is_dockers(&self) -> bool {
        self.lock().is_file()
    }

    /// Returns whether a running dockerd is using this directory.
    pub fn is_in_use(&self) -> bool {
        let taken = |file| rustix::fs::flock(file, FlockOperation::NonBlockingLockShared).is_err();
        std::fs::File::open(self.lock()).is_ok_and(taken)
    }

    pub fn container(&self, id: &str) -> PathBuf {
        self.root.join("containers").join(id)
    }

    /// Returns the data directory of a volume.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.root.join("volumes").join(name).join("_data")
    }

    /// Fills in the fields that inspect responses lack: the swarm task flag and user-requested MAC addresses.
    pub fn add_stored_fields(&self, container: &mut Container) {
        let Ok(filed) = read_container(&self.container(&container.id)) else { return };
        container.is_task = filed.is_task;
        for (network, endpoint) in filed.network_settings.networks {
            if let Some(inspected) = container.network_settings.networks.get_mut(&network) {
                inspected.desired_mac_address = endpoint.desired_mac_address;
            }
        }
    }

    /// If any Docker container is still running, returns the name of one such container. Containers can keep
    /// running after dockerd stops if `live-restore` is enabled. Performs blocking I/O.
    pub fn running_container(&self) -> Result<Option<String>> {
        let runs = |dir: &PathBuf| {
            let filed: Value = files::json(&dir.join("config.v2.json")).ok()?;
            is_alive(filed["State"]["Pid"].as_i64()?, &files::name(dir))
                .then(|| filed["Name"].as_str().unwrap_or_default().replace('/', ""))
        };
        Ok(files::list(&self.root.join("containers"))?.iter().find_map(runs))
    }

    /// Reads the inventory of a stopped Docker. Performs blocking I/O.
    pub fn inventory(self) -> Result<Inventory> {
        let mut docker =
            Inventory { networks: self.networks()?, volumes: self.volumes()?, ..Inventory::default() };
        for dir in files::list(&self.root.join("containers"))? {
            match read_container(&dir) {
                Ok(container) => docker.containers.push(container),
                Err(error) => docker.unreadable.push((files::name(&dir), chain(&error))),
            }
        }
        if let Some(name) = self.running_container()? {
            return Err(Error::Refused(format!(
                "container {name} is still running although Docker is stopped; start Docker so that the \
                 migration can stop the container"
            )));
        }
        // Docker ignores containers that were created with a different storage driver.
        let newest = docker.containers.iter().max_by_key(|container| container.created);
        docker.driver = newest.map_or_else(|| self.driver(), |container| container.driver.clone());
        docker.containers.retain(|container| container.driver == docker.driver);
        if self.root.join("swarm/raft").exists() {
            docker.swarm = Swarm::Closed(
                "Docker encrypts service definitions on disk, so they cannot be read while Docker is \
                 stopped; start Docker first",
            );
        } else if self.root.join("swarm/docker-state.json").exists() {
            docker.swarm = Swarm::Worker;
        }
        // With `userns-remap`, the data root has a name such as `100000.100000`.
        let is_ids = |path: &PathBuf| files::name(path).split('.').all(|part| part.parse::<u32>().is_ok());
        docker.shifts_users =
            is_ids(&self.root) || std::fs::metadata(self.lock()).is_ok_and(|lock| owner(&lock) != 0);
        Ok(Inventory { dir: self, ..docker })
    }

    /// Guesses the storage driver of an installation that has no containers. A classic store that contains
    /// images takes precedence over the containerd store.
    fn driver(&self) -> String {
        let has_images = |store: &&PathBuf| {
            files::list(&store.join("imagedb/content/sha256")).is_ok_and(|all| !all.is_empty())
        };
        let stores = files::list(&self.root.join("image")).unwrap_or_default();
        let classic = stores
            .iter()
            .find(has_images)
            .or_else(|| stores.iter().find(|store| store.join("imagedb").exists()));
        classic.map_or_else(|| super::containerd::OVERLAY.to_owned(), |store| files::name(store))
    }

    fn volumes(&self) -> Result<Vec<Volume>> {
        let (path, mut volumes) = (self.lock(), BTreeMap::new());
        for dir in files::list(&self.root.join("volumes"))?.iter().filter(|path| path.join("_data").exists())
        {
            let name = files::name(dir);
            volumes.insert(name.clone(), Volume { name, driver: "local".to_owned(), ..Volume::default() });
        }
        for (name, record) in bolt::read(&path)?.at(&["volumes"]).iter().flat_map(|bucket| &bucket.values) {
            let volume: Volume =
                serde_json::from_slice(record).map_err(on(&format!("read volume {name} in"), &path))?;
            if volume.driver != "local" && !volume.driver.is_empty() {
                volumes.insert(name.clone(), volume);
            } else if let Some(known) = volumes.get_mut(name) {
                (known.labels, known.options) = (volume.labels, volume.options);
            }
        }
        Ok(volumes.into_values().collect())
    }

    fn networks(&self) -> Result<Vec<Network>> {
        let path = self.root.join("network/files/local-kv.db");
        let mut networks = Vec::new();
        for (key, value) in bolt::read(&path)?.at(&["libnetwork"]).iter().flat_map(|bucket| &bucket.values) {
            if let Some(record) = value
                .get(COUNTER_LEN..)
                .filter(|record| key.starts_with(NETWORK_KEY_PREFIX) && !record.is_empty())
            {
                let filed: StoredNetwork =
                    serde_json::from_slice(record).map_err(on(&format!("read {key} in"), &path))?;
                networks.extend(filed.network());
            }
        }
        networks.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        Ok(networks)
    }
}

fn owner(file: &std::fs::Metadata) -> u32 {
    std::os::unix::fs::MetadataExt::uid(file)
}

/// Returns whether the process `pid` is in the container's cgroup. It is not enough that the process exists,
/// because an unrelated process may have the same PID after a host crash.
fn is_alive(pid: i64, container: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|cgroups| cgroups.contains(container))
}

fn read_container(dir: &Path) -> Result<Container> {
    let path = dir.join("config.v2.json");
    let (mut container, filed): (Container, StoredContainer) = (files::json(&path)?, files::json(&path)?);
    container.host_config = files::json(&dir.join("hostconfig.json"))?;
    container.state.status = filed.status(&container);
    container.mounts = filed.mount_points.into_values().collect();
    container.state.pid = 0;
    Ok(container)
}

impl StoredContainer {
    /// Returns the status that the container would have after Docker's next start.
    fn status(&self, container: &Container) -> ContainerStatus {
        let starts = match container.host_config.restart_policy.name.as_str() {
            "always" => true,
            "unless-stopped" => !self.has_been_manually_stopped,
            "on-failure" => {
                !self.has_been_manually_stopped && (self.state.running || container.state.exit_code != 0)
            }
            _ => false,
        };
        match (self.state.dead, self.has_been_started_before, starts) {
            (true, ..) => ContainerStatus::Dead,
            (_, false, _) => ContainerStatus::Created,
            (_, _, true) => ContainerStatus::Running,
            (_, _, false) => ContainerStatus::Exited,
        }
    }
}

/// A libnetwork network record. The IPAM fields are strings that contain JSON.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StoredNetwork {
    id: NetworkId,
    name: String,
    created: String,
    network_type: String,
    scope: String,
    internal: bool,
    attachable: bool,
    in_delete: bool,
    config_only: bool,
    config_from: String,
    #[serde(rename = "enableIPv4")]
    enable_ipv4: Option<bool>,
    #[serde(rename = "enableIPv6")]
    enable_ipv6: Option<bool>,
    #[serde(deserialize_with = "nullable")]
    labels: BTreeMap<String, String>,
    generic: Value,
    ipam_type: String,
    ipam_v4_config: String,
    ipam_v4_info: String,
    ipam_v6_config: String,
    ipam_v6_info: String,
}

impl StoredNetwork {
    fn network(self) -> Option<Network> {
        let options = BTreeMap::deserialize(&self.generic["com.docker.network.generic"]).unwrap_or_default();
        let mut config = subnets(&self.ipam_v4_config, &self.ipam_v4_info);
        config.extend(subnets(&self.ipam_v6_config, &self.ipam_v6_info));
        let spec = NetworkSpec {
            name: self.name,
            driver: self.network_type,
            scope: self.scope,
            internal: self.internal,
            attachable: self.attachable,
            ingress: false,
            config_only: self.config_only,
            config_from: Some(ConfigFrom { network: self.config_from }),
            enable_ipv4: self.enable_ipv4,
            enable_ipv6: self.enable_ipv6,
            ipam: Ipam { driver: self.ipam_type, options: BTreeMap::new(), config },
            options,
            labels: self.labels,
        };
        (!self.in_delete).then_some(Network { id: self.id, created: self.created, spec })
    }
}

/// Merges the requested and the allocated subnets of one address family.
fn subnets(asked: &str, given: &str) -> Vec<IpamConfig> {
    let inner = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (asked, given) = (inner(asked), inner(given));
    let count = [&asked, &given].map(|list| list.as_array().map_or(0, Vec::len));
    let subnet = |index: usize| {
        let (asked, given) = (&asked[index], inner(&text(&given[index]["IPAMData"])));
        let either = |given: &Value, asked: &Value| text(if given.is_string() { given } else { asked });
        IpamConfig {
            subnet: either(&given["Pool"], &asked["PreferredPool"]),
            ip_range: text(&asked["SubPool"]),
            gateway: either(&given["Gateway"], &asked["Gateway"])
                .split('/')
                .next()
                .unwrap_or_default()
                .to_owned(),
            aux_addresses: BTreeMap::deserialize(&asked["AuxAddresses"]).unwrap_or_default(),
        }
    };
    (0..count[0].max(count[1])).map(subnet).filter(|config| !config.subnet.is_empty()).collect()
}
