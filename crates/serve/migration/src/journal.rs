//! Write-ahead journal that records the migration phase and all planned changes.
//!
//! The complete journal is written before the first change, so a rollback does not need to know how far the
//! switchover got.

use crate::docker::Inventory;
use crate::docker::api::{Api, REQUEST_TIMEOUT};
use crate::docker::daemon::Daemon;
use crate::docker::data_root::DataRoot;
use crate::error::{Result, failed, on};
use crate::files;
use crate::plan::ExecutionPlan;
use gantry_api::migration::{Phase, Status};
use gantry_model::container::ContainerStatus;
use gantry_model::id::NetworkId;
use gantry_model::network::{IpamConfig, NetworkSpec};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

const FILE: &str = "migration.json";
/// The name that the journal file gets when a rollback begins. The rollback is recorded by renaming the file,
/// because a rename needs no free space. Recording therefore succeeds even if a full disk caused the
/// rollback.
const ROLLBACK_FILE: &str = "migration.returning.json";
const FORMAT: u32 = 2;
/// Docker's default stop timeout, in seconds.
const STOP_TIMEOUT: u64 = 10;
/// Stop timeout, in seconds, for containers configured to wait indefinitely.
const MAX_STOP_TIMEOUT: u64 = 600;

/// Contents of the journal file. Readable only by root because it includes dockerd's environment.
#[derive(Clone, Serialize, Deserialize)]
pub struct Journal {
    format: u32,
    pub phase: Phase,
    since: Timestamp,
    /// Start time of the switchover.
    pub begun: Timestamp,
    pub docker: DataRoot,
    pub daemon: Daemon,
    /// The containers that were running under Docker, in the order in which to restart them. The list
    /// includes containers that are not migrated.
    pub ran: Vec<ContainerRecord>,
    /// IDs of the migrated containers.
    pub containers: Vec<String>,
    /// IDs of the migrated local networks.
    pub networks: Vec<NetworkId>,
    /// All of Docker's local networks, whether migrated or not.
    pub theirs: Vec<NetworkSpec>,
    pub volumes: Vec<String>,
    /// Host directories that Docker's containers bind-mount read-write.
    pub binds: Vec<PathBuf>,
    /// If the migration assigns Docker's subnets to Gantry's default network, the subnets that the network
    /// had before.
    pub bridge: Option<Vec<IpamConfig>>,
    pub cluster: Option<Cluster>,
    /// Whether any object is excluded from the migration.
    pub leaves_some: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ContainerRecord {
    pub id: String,
    pub name: String,
    pub status: ContainerStatus,
    /// Stop timeout in seconds, or `None` for Docker's default.
    pub stop_timeout: Option<i64>,
    /// Whether the container ignores its stop signal.
    pub is_deaf: bool,
}

impl ContainerRecord {
    /// Stops the container through Docker's API.
    pub async fn stop(&self, api: &Api) -> Result<()> {
        let seconds =
            self.stop_timeout.map_or(STOP_TIMEOUT, |given| u64::try_from(given).unwrap_or(MAX_STOP_TIMEOUT));
        let stopped =
            api.container_action(&self.id, "stop", REQUEST_TIMEOUT + Duration::from_secs(seconds)).await;
        stopped.map_err(failed(format!("stop container {}", self.name)))
    }
}

/// Names of the objects that the migration creates in Gantry's cluster.
#[derive(Clone, Serialize, Deserialize)]
pub struct Cluster {
    /// Whether the migration initializes the cluster.
    pub is_new: bool,
    pub services: Vec<String>,
    pub networks: Vec<String>,
    pub secrets: Vec<String>,
    pub configs: Vec<String>,
}

impl Journal {
    /// Creates the journal for a switchover that starts now. `bridge` holds the current subnets of the
    /// default network.
    pub fn new(docker: &Inventory, work: &ExecutionPlan, bridge: Vec<IpamConfig>) -> Self {
        let containers: Vec<String> =
            work.containers.iter().map(|moved| moved.request.id.to_string()).collect();
        let mut ran: Vec<_> =
            docker.containers.iter().filter(|container| container.is_up() && !container.is_task).collect();
        ran.sort_by_key(|container| {
            containers.iter().position(|id| *id == container.id).unwrap_or(usize::MAX)
        });
        let written = ran
            .iter()
            .flat_map(|container| &container.mounts)
            .filter(|mount| mount.r#type == "bind" && mount.rw);
        let binds =
            written.map(|mount| PathBuf::from(&mount.source)).filter(|source| source.is_dir()).collect();
        let ran = ran.into_iter().map(|container| ContainerRecord {
            id: container.id.clone(),
            name: container.name().to_owned(),
            status: container.state.status,
            stop_timeout: container.config.stop_timeout,
            is_deaf: container.state.is_deaf,
        });
        let cluster = work.swarm.as_ref().map(|swarm| Cluster {
            is_new: swarm.init.is_some(),
            services: swarm.services.iter().map(|(spec, _)| spec.name.clone()).collect(),
            networks: swarm.networks.iter().map(|spec| spec.name.clone()).collect(),
            secrets: swarm.secrets.iter().map(|spec| spec.name.clone()).collect(),
            configs: swarm.configs.iter().map(|spec| spec.name.clone()).collect(),
        });
        Self {
            format: FORMAT,
            phase: Phase::Switching,
            since: Timestamp::now(),
            begun: Timestamp::now(),
            docker: docker.dir.clone(),
            daemon: docker.daemon.clone(),
            ran: ran.collect(),
            containers,
            networks: work.networks.iter().map(|network| network.id.clone()).collect(),
            theirs: docker
                .networks
                .iter()
                .map(|network| network.spec.clone())
                .filter(|spec| spec.scope != "swarm")
                .collect(),
            volumes: work.volumes.iter().map(|volume| volume.name.clone()).collect(),
            binds,
            bridge: work.bridge.is_some().then_some(bridge),
            cluster,
            leaves_some: work.leaves_some,
        }
    }

    /// Reads the journal from Gantry's data directory, if it exists.
    pub fn read(dir: &Path) -> Result<Option<Self>> {
        let Some(path) =
            [FILE, ROLLBACK_FILE].map(|name| dir.join(name)).into_iter().find(|path| path.exists())
        else {
            return Ok(None);
        };
        let journal: Self =
            gantry_model::format::read(&files::read(&path)?, FORMAT).map_err(on("read", &path))?;
        Ok(Some(if path.ends_with(ROLLBACK_FILE) {
            Self { phase: Phase::Returning, ..journal }
        } else {
            journal
        }))
    }

    /// Persists the journal with a new phase.
    pub fn enter(&self, phase: Phase, dir: &Path) -> Result<()> {
        let next = Self { phase, since: Timestamp::now(), ..self.clone() };
        let path = dir.join(FILE);
        files::replace(&path, &serde_json::to_vec(&next).map_err(on("write", &path))?)
    }

    /// Durably marks the start of a rollback. Idempotent.
    pub fn begin_rollback(dir: &Path) -> Result<()> {
        let path = dir.join(FILE);
        if !path.exists() {
            return Ok(());
        }
        std::fs::rename(&path, dir.join(ROLLBACK_FILE))
            .and_then(|()| gantry_task::block_in_place(|| std::fs::File::open(dir)?.sync_all()))
            .map_err(on("rename", &path))
    }

    /// Deletes the journal at the end of a rollback.
    pub fn remove(dir: &Path) -> Result<()> {
        files::remove(&dir.join(ROLLBACK_FILE))
    }

    pub fn status(&self) -> Status {
        Status {
            phase: self.phase,
            since: self.since,
            data_root: self.docker.root.clone(),
            containers: self.containers.len(),
            volumes: self.volumes.len(),
            services: self.cluster.as_ref().map_or(0, |cluster| cluster.services.len()),
        }
    }

    /// Replaces Docker's socket with a symlink to Gantry's socket. Does nothing if a process is still
    /// listening on Docker's socket.
    pub fn link_socket(&self, own: Option<&Path>) -> Result<()> {
        let (Some(theirs), Some(own)) = (&self.daemon.socket, own) else { return Ok(()) };
        let place = |path: &Path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        if place(theirs) == place(own)
            || !theirs.is_symlink() && std::os::unix::net::UnixStream::connect(theirs).is_ok()
        {
            return Ok(());
        }
        self.unlink_socket()?;
        // Remove the stale socket, if any.
        let _none = std::fs::remove_file(theirs);
        std::os::unix::fs::symlink(own, theirs).map_err(on("create symlink", theirs))
    }

    /// Removes the symlink at Docker's socket path. If a bind mount created an empty directory at that path
    /// instead, removes the directory.
    pub fn unlink_socket(&self) -> Result<()> {
        match &self.daemon.socket {
            Some(link) if link.is_symlink() => std::fs::remove_file(link).map_err(on("remove", link)),
            Some(dir) if dir.is_dir() => std::fs::remove_dir(dir).map_err(on("remove", dir)),
            _ => Ok(()),
        }
    }
}

/// If this node has been migrated, recreates the symlink from Docker's socket path to Gantry's socket, `own`.
/// `dir` is the daemon's data directory.
///
/// A reboot removes the symlink. The daemon must call this function early during startup, because containers
/// that mount Docker's socket path start before the daemon serves the API.
///
/// # Errors
///
/// Fails if the journal cannot be read or the symlink cannot be replaced.
pub fn link_socket(dir: &Path, own: Option<&Path>) -> Result<()> {
    match Journal::read(dir)? {
        Some(journal) if !matches!(journal.phase, Phase::Switching | Phase::Returning) => {
            journal.link_socket(own)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_journal_of_this_release_is_read_whole_and_a_newer_one_refused() {
        let (dir, saved) = (tempfile::tempdir().unwrap(), include_str!("../tests/release/migration.json"));
        std::fs::write(dir.path().join(FILE), saved).unwrap();
        let journal = Journal::read(dir.path()).unwrap().unwrap();
        assert_eq!(serde_json::to_value(journal).unwrap(), saved.parse::<Value>().unwrap());
        std::fs::write(dir.path().join(FILE), r#"{"format":99}"#).unwrap();
        let refusal = gantry_model::error::chain(&Journal::read(dir.path()).err().unwrap());
        assert!(refusal.contains("migration.json: format 99 is newer"), "{refusal}");
    }
}
