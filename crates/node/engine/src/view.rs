//! The engine's view of a container at one moment: its specification, state, names, mounts and networks.

use gantry_model::container::{BoundAddress, ContainerStatus, Port, Spec};
use gantry_model::digest::ImageId;
use gantry_model::endpoint::Memberships;
use gantry_model::id::{ContainerId, ExecId, SandboxId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The exit code of a process that SIGKILL has ended.
const SIGKILL_EXIT_CODE: i32 = 137;

/// A container at one moment.
#[derive(Debug, Clone)]
pub struct ContainerView {
    /// Id.
    pub id: ContainerId,
    /// Name, without the leading slash.
    pub name: String,
    /// Whether the engine has made the name up.
    pub is_unnamed: bool,
    /// When it was created.
    pub created: Timestamp,
    /// Executable of its process.
    pub path: String,
    /// Arguments of its process, without the executable.
    pub args: Vec<String>,
    /// Its specification, merged with the image's configuration and with the defaults filled in.
    pub spec: Spec,
    /// State.
    pub state: StateView,
    /// Image id. Only transient processes have none.
    pub image_id: Option<ImageId>,
    /// `linux`.
    pub platform: String,
    /// Mount points.
    pub mounts: Vec<MountPoint>,
    /// Its networks.
    pub network: NetworkView,
    /// Path of the json-file log; empty for other drivers.
    pub log_path: PathBuf,
    /// Host path of its /etc/resolv.conf.
    pub resolv_conf_path: PathBuf,
    /// Host path of its /etc/hostname.
    pub hostname_path: PathBuf,
    /// Host path of its /etc/hosts.
    pub hosts_path: PathBuf,
    /// How often the restart policy started it again.
    pub restart_count: u32,
    /// Execs that have not ended.
    pub exec_ids: Vec<ExecId>,
    /// Read-only layers of its file system, topmost first.
    pub lower: Vec<PathBuf>,
    /// Its writable layer.
    pub upper: PathBuf,
    /// Its profile and its labels.
    pub confinement: Confinement,
}

/// What the kernel's security modules know a container by. Each is empty if there is none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Confinement {
    /// Its AppArmor profile.
    pub apparmor_profile: String,
    /// The SELinux label of its processes.
    pub process_label: String,
    /// The SELinux label of its files.
    pub mount_label: String,
}

impl Confinement {
    /// Whether it has none of them.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// A device that a vendor's file describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceView {
    /// Its whole names, the most lasting one first. There is at least one.
    pub names: Vec<String>,
    /// Whether it is there, and no container uses it without a reservation.
    pub is_free: bool,
}

/// A container's state at one moment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateView {
    /// Status.
    pub status: ContainerStatus,
    /// Process id on the host; 0 if it does not run.
    pub pid: i32,
    /// Exit code of the last run.
    pub exit_code: i32,
    /// Why it could not be started, or what failed at its end.
    pub error: String,
    /// Whether the kernel killed one of its processes in the last run because of missing memory.
    pub oom_killed: bool,
    /// The out-of-memory kills that were seen during the last run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oom_kills: Option<OomKills>,
    /// Whether nobody saw the end of its last run, because its monitor or the machine died.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
    /// Whether its last run was stopped because the machine was shutting down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_halted: bool,
    /// Whether it was killed, or could not start, because the node's lease had run out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lease_expired: bool,
    /// Start time of the last run.
    pub started_at: Option<Timestamp>,
    /// End time of the last run.
    pub finished_at: Option<Timestamp>,
    /// Health, if there is a health check.
    pub health: Option<Health>,
}

/// The processes of a running container that the kernel has killed for lack of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OomKills {
    /// How many there were since the container started.
    pub count: u64,
    /// When the last one was noticed.
    pub last_at: Timestamp,
}

/// Describes an out-of-memory kill. `limit` is the container's memory limit in bytes, or 0.
pub fn describe_oom(limit: i64) -> String {
    match limit {
        ..=0 => "out of memory (no limit set)".to_owned(),
        _ => format!("out of memory (limit {} MiB)", limit >> 20),
    }
}

impl StateView {
    /// Describes the out-of-memory kill that ended the last run, if there was one. `limit` is the container's memory
    /// limit in bytes, or 0.
    pub fn oom_reason(&self, limit: i64) -> Option<String> {
        // A container can outlive the kill of a child process, and exit much later for another reason.
        (self.oom_killed && self.exit_code == SIGKILL_EXIT_CODE).then(|| describe_oom(limit))
    }

    /// When it last started or ended.
    pub(crate) fn last_change(&self) -> Option<Timestamp> {
        self.started_at.max(self.finished_at)
    }

    /// Whether its process exists (running or paused). Docker's clients expect that restarting counts as
    /// running.
    pub fn alive(&self) -> bool {
        matches!(self.status, ContainerStatus::Running | ContainerStatus::Paused)
    }

    /// The state for other parts of the node. A paused container is not checked, so it is not shown as
    /// healthy. The stored status does not change, because a task that was healthy must not be replaced after
    /// the pause.
    pub(crate) fn shown(mut self) -> Self {
        if let (ContainerStatus::Paused, Some(health)) = (self.status, &mut self.health) {
            health.status = HealthStatus::Unhealthy;
        }
        self
    }
}

/// Whether a container is healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// No check has given a result yet.
    #[default]
    Starting,
    /// The last check succeeded.
    Healthy,
    /// The allowed number of consecutive checks has failed.
    Unhealthy,
}

impl HealthStatus {
    /// The word in Docker's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// A container's health status, and its last checks (at most five).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// The status.
    pub status: HealthStatus,
    /// Number of consecutive failures.
    pub failing_streak: u32,
    /// The last checks, oldest first.
    pub log: Vec<HealthResult>,
}

/// The result of a health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HealthResult {
    /// When it began.
    pub start: Timestamp,
    /// When it ended.
    pub end: Timestamp,
    /// 0 healthy, 1 unhealthy, -1 timed out or could not run.
    pub exit_code: i32,
    /// The first 4096 bytes of its output.
    pub output: String,
}

/// One mount of a container (Docker API: `MountPoint`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MountPoint {
    /// `bind`, `volume`, `tmpfs`.
    pub r#type: String,
    /// Volume name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Path on the host.
    pub source: String,
    /// Path inside.
    pub destination: String,
    /// Volume driver.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub driver: String,
    /// Options in the user's form.
    pub mode: String,
    /// Whether it is writable.
    #[serde(rename = "RW")]
    pub rw: bool,
    /// Propagation: `rprivate` and so on.
    pub propagation: String,
}

/// A container's networks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NetworkView {
    /// Id of the sandbox; empty if it does not run.
    pub sandbox_id: SandboxId,
    /// Path of the network namespace; empty if it does not run.
    pub sandbox_key: PathBuf,
    /// Ports with the host addresses on which they are published now. Ports that are only exposed have none.
    pub ports: BTreeMap<Port, Vec<BoundAddress>>,
    /// The membership in each network, by network name.
    pub networks: Memberships,
}

impl ContainerView {
    /// When it was created, started or ended, whichever was last.
    pub fn last_use(&self) -> Timestamp {
        self.state.last_change().map_or(self.created, |time| time.max(self.created))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oom_kill_is_the_reason_only_if_it_ended_the_container() {
        let reason = |oom_killed, exit_code, limit| {
            StateView { oom_killed, exit_code, ..StateView::default() }.oom_reason(limit)
        };
        assert_eq!(reason(true, 137, 16 << 20).as_deref(), Some("out of memory (limit 16 MiB)"));
        assert_eq!(reason(true, 137, 0).as_deref(), Some("out of memory (no limit set)"));
        assert_eq!(reason(true, 1, 16 << 20), None);
        assert_eq!(reason(false, 137, 16 << 20), None);
    }
}
