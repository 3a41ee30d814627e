//! On-disk records of networks and sandboxes. Network records survive a reboot, but sandbox records do not.

mod overlay;

use crate::error::{NetworkError, Result};
use crate::ports::IngressKey;
use crate::resolver::protocol::IDENTITY;
use crate::sandbox::{BoundPort, Endpoint, SandboxSpec};
use gantry_linux::file::{replace_durably, replace_private};
use gantry_model::format::{FormatError, FormatHeader};
use gantry_model::id::SandboxId;
use gantry_model::network::Network;
pub(crate) use overlay::SavedOverlay;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file format version.
const VERSION: u32 = 3;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

#[derive(Serialize, Deserialize)]
struct NetworksFile {
    networks: Vec<Network>,
}

#[derive(Serialize, Deserialize)]
struct YieldedPortsFile {
    ports: BTreeSet<IngressKey>,
}

/// The persisted network state of a running container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxRecord {
    /// The requested configuration.
    pub spec: SandboxSpec,
    /// The sandbox's endpoints, one per network.
    pub endpoints: Vec<EndpointRecord>,
    /// Published ports.
    pub ports: Vec<PortRecord>,
}

impl SandboxRecord {
    /// Returns all published ports, including those that CNI plugins forward.
    pub(crate) fn bound_ports(&self) -> impl Iterator<Item = &BoundPort> {
        self.ports.iter().map(|port| &port.bound).chain(self.endpoints.iter().flat_map(|e| &e.mapped))
    }
}

/// The persisted form of an endpoint: its public data plus internal bookkeeping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointRecord {
    /// The publicly visible endpoint data.
    pub endpoint: Endpoint,
    /// Name of the host end of the veth pair. Empty if the endpoint has no veth, as with macvlan.
    pub link: String,
    /// If a plugin created the endpoint's link, the link's original name. The name is restored when the link
    /// is moved back to the node's namespace. Empty for built-in drivers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub lent: String,
    /// The host ports that CNI plugins forward to the endpoint. Gantry only reserves them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mapped: Vec<BoundPort>,
    /// Whether the endpoint is being disconnected. The flag is set only in the on-disk record, so that the
    /// daemon can detect an interrupted disconnect after a crash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
}

/// A published host port and the container address that it forwards to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRecord {
    /// The host port binding.
    pub bound: BoundPort,
    /// Address of the container.
    pub target: std::net::IpAddr,
}

/// File storage for network and sandbox records.
#[derive(Debug)]
pub struct Store {
    state_dir: PathBuf,
    run_dir: PathBuf,
    /// The most recent overlay state received from the cluster.
    pub(crate) overlay: SavedOverlay,
}

impl Store {
    /// Opens the store, creating its directories if necessary.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be created.
    pub fn open(state_dir: &Path, run_dir: &Path) -> Result<Self> {
        let overlay = SavedOverlay::new(state_dir);
        let store = Self { state_dir: state_dir.to_owned(), run_dir: run_dir.to_owned(), overlay };
        for dir in [state_dir, run_dir, &store.netns_dir(), &store.sandbox_dir(), &store.cni_dir()] {
            fs::create_dir_all(dir).map_err(file("create directory", dir))?;
        }
        Ok(store)
    }

    /// Removes the store's files and runtime subdirectories.
    ///
    /// # Errors
    ///
    /// Fails if a file or directory cannot be removed, for example because sandboxes remain.
    pub fn remove(&self) -> Result<()> {
        remove(&self.state_dir.join("networks.json"))?;
        remove(&self.yielded_ports_file())?;
        self.overlay.forget()?;
        for name in [IDENTITY.socket(), IDENTITY.log()] {
            remove(&self.run_dir.join(name))?;
        }
        for dir in [self.netns_dir(), self.sandbox_dir(), self.cni_dir()] {
            match fs::remove_dir(&dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(file("remove directory", &dir)(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn netns_dir(&self) -> PathBuf {
        self.run_dir.join("netns")
    }

    /// Returns the directory of CNI attachments, which must survive a reboot.
    pub(crate) fn cni_dir(&self) -> PathBuf {
        self.state_dir.join("cni")
    }

    fn sandbox_dir(&self) -> PathBuf {
        self.run_dir.join("sandboxes")
    }

    /// Returns the path where a sandbox's namespace is bind-mounted.
    pub fn netns(&self, id: &SandboxId) -> PathBuf {
        self.netns_dir().join(id.as_str())
    }

    /// Lists the files in the namespace directory.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read.
    pub fn netns_files(&self) -> Result<Vec<PathBuf>> {
        let dir = self.netns_dir();
        Ok(names(&dir)?.into_iter().map(|name| dir.join(name)).collect())
    }

    /// Loads the saved networks. The list is empty on the first start.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, corrupt or in a newer format.
    pub fn networks(&self) -> Result<Vec<Network>> {
        let read: Option<NetworksFile> = read(&self.state_dir.join("networks.json"))?;
        Ok(read.map_or_else(Vec::new, |file| file.networks))
    }

    /// Saves the networks durably.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written or synced.
    pub fn keep_networks(&self, networks: Vec<Network>) -> Result<()> {
        write(&self.state_dir.join("networks.json"), NetworksFile { networks }, Durability::Disk)
    }

    fn yielded_ports_file(&self) -> PathBuf {
        self.state_dir.join("yielded-ports.json")
    }

    /// Loads the routing mesh ports that were left to host processes.
    pub(crate) fn yielded_ports(&self) -> Result<BTreeSet<IngressKey>> {
        let read: Option<YieldedPortsFile> = read(&self.yielded_ports_file())?;
        Ok(read.map(|file| file.ports).unwrap_or_default())
    }

    /// Saves the routing mesh ports that are left to host processes.
    pub(crate) fn keep_yielded_ports(&self, ports: BTreeSet<IngressKey>) -> Result<()> {
        write(&self.yielded_ports_file(), YieldedPortsFile { ports }, Durability::Disk)
    }

    /// Loads all sandbox records and removes leftover temporary files.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read or cleaned up, or a record is unreadable, corrupt or in a newer
    /// format.
    pub fn sandboxes(&self) -> Result<Vec<SandboxRecord>> {
        let mut records = Vec::new();
        for name in names(&self.sandbox_dir())? {
            let path = self.sandbox_dir().join(&name);
            if name.ends_with(".json") {
                records.extend(read::<SandboxRecord>(&path)?);
            } else {
                // A temporary file left by a crash.
                remove(&path)?;
            }
        }
        Ok(records)
    }

    /// Saves a sandbox record without syncing the file to disk. The record does not need to survive a reboot,
    /// because a reboot destroys the sandbox's namespace.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn keep_sandbox(&self, record: &SandboxRecord) -> Result<()> {
        let path = self.sandbox_dir().join(format!("{}.json", record.spec.id));
        write(&path, record, Durability::Process)
    }

    /// Deletes the record of a sandbox.
    ///
    /// # Errors
    ///
    /// Fails if the file exists but cannot be removed.
    pub fn forget_sandbox(&self, id: &SandboxId) -> Result<()> {
        remove(&self.sandbox_dir().join(format!("{id}.json")))
    }
}

/// The type of failure that a write must survive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// A process crash.
    Process,
    /// A power failure.
    Disk,
}

fn file(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> NetworkError {
    move |source| NetworkError::File { operation, path: path.to_owned(), source }
}

fn names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(file("read directory", dir))? {
        let entry = entry.map_err(file("read directory", dir))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

pub(crate) fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file("remove", path)(error)),
        _ => Ok(()),
    }
}

pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(file("read", path))?,
    };
    let format = |error| NetworkError::Format { path: path.to_owned(), source: FormatError::Damaged(error) };
    let read: Versioned<Value> = serde_json::from_slice(&bytes).map_err(format)?;
    FormatHeader { format: read.version }
        .check(VERSION)
        .map_err(|source| NetworkError::Format { path: path.to_owned(), source: source.into() })?;
    serde_json::from_value(read.content).map(Some).map_err(format)
}

pub(crate) fn write<T: Serialize>(path: &Path, content: T, durability: Durability) -> Result<()> {
    let format = |error| NetworkError::Format { path: path.to_owned(), source: FormatError::Damaged(error) };
    let bytes = serde_json::to_vec(&Versioned { version: VERSION, content }).map_err(format)?;
    // Skip unchanged writes so that the daemon can start on a full disk, letting the user free up space.
    if durability == Durability::Disk && fs::read(path).is_ok_and(|known| known == bytes) {
        return Ok(());
    }
    let replace = if durability == Durability::Disk { replace_durably } else { replace_private };
    replace(path, &bytes).map_err(file("write", path))
}
