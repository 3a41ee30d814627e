//! The specification of a container.

use super::{
    ContainerMount, HealthCheck, HostPort, LabelOptions, Mount, Port, Resources, SharedSandbox, UserNamespace,
};
use crate::id::SandboxId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

/// The specification of a container. Settings for networks other than the first are passed separately.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// The image's name in the request.
    pub image: String,
    /// The process settings that an image can also have.
    pub program: ProcessConfig,
    /// Host name inside; empty means the short id.
    pub hostname: String,
    /// NIS domain name.
    pub domainname: String,
    /// Whether the process gets a pseudo-terminal.
    pub tty: bool,
    /// Whether stdin stays open without an attached client.
    pub open_stdin: bool,
    /// Whether stdin is closed when the first client that attached to it disconnects.
    pub stdin_once: bool,
    /// Initial size of the terminal: rows and columns.
    pub console_size: Option<(u16, u16)>,
    /// When it is started again.
    pub restart: RestartPolicy,
    /// Whether to remove it when it ends.
    pub auto_remove: bool,
    /// Its first network.
    pub network: NetworkMode,
    /// MAC address in that network; empty means any.
    pub mac_address: String,
    /// Published ports, with their places on the host. A port without a place gets any free host port on all
    /// addresses.
    pub published: BTreeMap<Port, Vec<HostPort>>,
    /// Whether to publish all exposed ports, too.
    pub publish_all: bool,
    /// DNS settings.
    pub dns: Dns,
    /// Lines for /etc/hosts: names and addresses.
    pub hosts: Vec<(String, HostAddress)>,
    /// Legacy links.
    pub links: Vec<Link>,
    /// Requested mounts.
    pub mounts: Vec<ContainerMount>,
    /// Containers whose mounts it also gets.
    pub volumes_from: Vec<VolumesFrom>,
    /// Driver of volumes that do not name one.
    pub volume_driver: String,
    /// Size of /dev/shm in bytes; `None`: the engine's default.
    pub shm_size: Option<u64>,
    /// IPC mode; `None`: the engine's default.
    pub ipc: Option<IpcMode>,
    /// Pid mode.
    pub pid: PidMode,
    /// Whether it uses the host's uts namespace, and may change the host's name.
    pub host_uts: bool,
    /// Which control groups it sees; `None`: it depends on the host's cgroup version.
    pub cgroup_namespace: Option<CgroupNamespace>,
    /// Its rights.
    pub security: Security,
    /// Additional groups of its user, by name or number.
    pub groups: Vec<String>,
    /// Kernel parameters of its namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// -1000 to 1000. When memory runs out, the kernel kills processes with a higher value first.
    pub oom_score_adj: i32,
    /// Limits and devices.
    pub resources: Resources,
    /// Log driver and its options.
    pub log: Log,
    /// Name of the OCI runtime; empty means the engine's default.
    pub runtime: String,
    /// Whether an init process reaps zombies; `None`: the engine's default.
    pub init: Option<bool>,
    /// Annotations for the runtime.
    pub annotations: BTreeMap<String, String>,
    /// Whether it is killed when the node's lease runs out, also while no daemon runs.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub leased: bool,
    /// The network namespace and the listening sockets that it shares with the containers before and after it.
    #[serde(rename = "berth", skip_serializing_if = "Option::is_none")]
    pub shared_sandbox: Option<SharedSandbox>,
    /// Its user namespace.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub users: UserNamespace,
    /// The quality class of its service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<Box<crate::qos_class::QosClass>>,
    /// The most bytes that it may write above its image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_limit: Option<u64>,
    /// Whole names of devices that it has for itself while it runs: `nvidia.com/gpu=0`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved_devices: Vec<String>,
    /// The client's original texts.
    pub written: RawDockerConfig,
}

/// The settings of a container's process. An image has the same settings for its containers. Empty and `None`
/// values are taken from the image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessConfig {
    /// `user[:group]`, by name or number. The names are resolved in the container's own files.
    pub user: String,
    /// Environment: `KEY=value`. `KEY` alone removes the image's variable.
    pub env: Vec<String>,
    /// Executable and first arguments.
    pub entrypoint: Option<Vec<String>>,
    /// Further arguments. Without an entrypoint, the first one is the executable.
    pub cmd: Option<Vec<String>>,
    /// Working directory.
    pub working_dir: String,
    /// Shell for commands in the shell form.
    pub shell: Option<Vec<String>>,
    /// Ports on which it listens.
    pub exposed_ports: BTreeSet<Port>,
    /// Paths that get their own volume.
    pub volumes: BTreeSet<String>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Signal that asks the process to end, by name or number; `None`: SIGTERM.
    pub stop_signal: Option<String>,
    /// Time between that signal and SIGKILL; `None`: the engine's default.
    pub stop_timeout: Option<StopTimeout>,
    /// Health check.
    pub health: Option<HealthCheck>,
    /// Instructions for images that are built on an image of this container.
    pub on_build: Option<Vec<String>>,
}

impl ProcessConfig {
    /// The command line: entrypoint, then arguments.
    pub fn command_line(&self) -> Vec<String> {
        self.entrypoint.iter().chain(&self.cmd).flatten().cloned().collect()
    }
}

/// How long a process may take to end after the stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopTimeout {
    /// Without a limit.
    Never,
    /// After this time it gets SIGKILL.
    After(Duration),
}

impl StopTimeout {
    /// Docker's number: seconds, and a negative one for no limit.
    pub fn from_seconds(seconds: i64) -> StopTimeout {
        u64::try_from(seconds)
            .map_or(StopTimeout::Never, |seconds| StopTimeout::After(Duration::from_secs(seconds)))
    }
}

/// When to start an ended container again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// Never.
    #[default]
    No,
    /// Always, even when the engine starts.
    Always,
    /// Like `Always`, unless the user has stopped it.
    UnlessStopped,
    /// Only after a failure.
    OnFailure {
        /// Highest number of restarts; 0 means no limit.
        retries: u32,
    },
}

/// The first network of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// The host's network.
    Host,
    /// No network, only the loopback link.
    None,
    /// The network of another container, by id or name.
    Container(String),
    /// A standalone sandbox, by id. It can hold several containers, and outlives them.
    Sandbox(SandboxId),
    /// A network with this name or id.
    Named(String),
}

impl NetworkMode {
    /// Name of the default network.
    pub const BRIDGE: &'static str = "bridge";

    /// Whether it is the default network.
    pub fn is_bridge(&self) -> bool {
        matches!(self, Self::Named(name) if name == Self::BRIDGE)
    }
}

impl Default for NetworkMode {
    fn default() -> Self {
        Self::Named(Self::BRIDGE.to_owned())
    }
}

impl fmt::Display for NetworkMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host => f.write_str("host"),
            Self::None => f.write_str("none"),
            Self::Container(id) => write!(f, "container:{id}"),
            Self::Sandbox(id) => write!(f, "sandbox:{id}"),
            Self::Named(name) => f.write_str(name),
        }
    }
}

/// DNS settings of a container. Empty lists mean the engine's defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    /// Servers.
    pub servers: Vec<IpAddr>,
    /// Search domains.
    pub search: Vec<String>,
    /// Options of resolv.conf(5).
    pub options: Vec<String>,
}

/// An address in a container's /etc/hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostAddress {
    /// The address at which the container reaches the host.
    Gateway,
    /// This one.
    Address(IpAddr),
}

/// The text is not a valid address for /etc/hosts.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid IP address in add-host: {0:?}")]
pub struct InvalidHostAddress(String);

impl FromStr for HostAddress {
    type Err = InvalidHostAddress;

    /// Parses `host-gateway`, or an address with or without brackets.
    fn from_str(text: &str) -> Result<Self, InvalidHostAddress> {
        match text.trim_matches(['[', ']']) {
            "host-gateway" => Ok(Self::Gateway),
            bare => bare.parse().map(Self::Address).map_err(|_| InvalidHostAddress(bare.to_owned())),
        }
    }
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gateway => f.write_str("host-gateway"),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// A legacy link: another container, and the name for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Id or name of the other container.
    pub container: String,
    /// Its name in this container.
    pub alias: String,
}

/// The text is not a valid link.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("bad format for links: {0}")]
pub struct InvalidLink(String);

impl FromStr for Link {
    type Err = InvalidLink;

    /// Parses `container[:alias]`.
    fn from_str(text: &str) -> Result<Self, InvalidLink> {
        let (container, alias) = text.split_once(':').unwrap_or((text, text));
        // Inspections of other engines contain `/web:/app/alias`.
        let bare = |name: &str| name.rsplit('/').next().unwrap_or(name).to_owned();
        match (bare(container), bare(alias)) {
            (container, alias) if container.is_empty() || alias.is_empty() || alias.contains(':') => {
                Err(InvalidLink(text.to_owned()))
            }
            (container, alias) => Ok(Self { container, alias }),
        }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.container, self.alias)
    }
}

/// A container whose mounts another one gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumesFrom {
    /// Id or name.
    pub container: String,
    /// Whether writable mounts stay writable.
    pub rw: bool,
}

/// Which shared memory and semaphores a container uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IpcMode {
    /// Its own, without /dev/shm.
    None,
    /// Its own.
    Private,
    /// Its own, which others may join.
    Shareable,
    /// The host's.
    Host,
    /// Those of another container, by id or name.
    Container(String),
}

impl fmt::Display for IpcMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Private => f.write_str("private"),
            Self::Shareable => f.write_str("shareable"),
            Self::Host => f.write_str("host"),
            Self::Container(id) => write!(f, "container:{id}"),
        }
    }
}

/// Which processes a container sees.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PidMode {
    /// Its own.
    #[default]
    Private,
    /// The host's.
    Host,
    /// Those of another container, by id or name.
    Container(String),
}

impl fmt::Display for PidMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => Ok(()),
            Self::Host => f.write_str("host"),
            Self::Container(id) => write!(f, "container:{id}"),
        }
    }
}

/// Which control groups a container sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CgroupNamespace {
    /// Its own as the root.
    Private,
    /// All of the host.
    Host,
}

impl CgroupNamespace {
    /// The word in Docker's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Host => "host",
        }
    }
}

/// The rights of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Security {
    /// Whether it gets all capabilities and devices, and no confinement.
    pub privileged: bool,
    /// Capabilities in addition to the default ones: `NET_ADMIN`, `CAP_NET_ADMIN` or `ALL`.
    pub cap_add: Vec<String>,
    /// Default capabilities that it does not get.
    pub cap_drop: Vec<String>,
    /// Further restrictions.
    pub options: SecurityOptions,
    /// Whether the root file system is read-only.
    pub readonly_rootfs: bool,
    /// Paths that are hidden inside; `None`: the default ones.
    pub masked_paths: Option<Vec<String>>,
    /// Paths that are read-only inside; `None`: the default ones.
    pub readonly_paths: Option<Vec<String>>,
}

/// Restrictions for which an engine can have defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecurityOptions {
    /// Whether exec gives no process more privileges.
    pub no_new_privileges: Option<bool>,
    /// Whether it may change its own control groups; `None`: only if it is privileged.
    pub writable_cgroups: Option<bool>,
    /// The system call filter; `None`: the default one, or none for a privileged container.
    pub seccomp: Option<Seccomp>,
    /// Name of its AppArmor profile, or `unconfined`; `None`: the engine's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apparmor: Option<String>,
    /// Its label under SELinux.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub label: LabelOptions,
}

/// A system call filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Seccomp {
    /// The default filter.
    Default,
    /// No filter.
    Unconfined,
    /// A profile: the content of a file in the format that container engines share (`seccomp.json`).
    Profile(String),
}

/// A log driver with its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// Its name; empty means the engine's default.
    pub driver: String,
    /// `max-size`, `max-file`, …
    pub options: BTreeMap<String, String>,
}

/// The original texts of a client of Docker's API. An engine stores them only for inspections.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RawDockerConfig {
    /// Whether the client attaches to stdin, stdout and stderr.
    pub attach: (bool, bool, bool),
    /// Whether it disabled networking in the old way.
    pub network_disabled: Option<bool>,
    /// The file to which the client writes the id.
    pub container_id_file: String,
    /// Values of `-v`.
    pub binds: Vec<String>,
    /// Values of `--mount`.
    pub mounts: Vec<Mount>,
    /// Values of `--tmpfs`.
    pub tmpfs: BTreeMap<String, String>,
    /// Values of `--volumes-from`.
    pub volumes_from: Vec<String>,
    /// Values of `--security-opt`.
    pub security_opt: Vec<String>,
    /// Value of `--userns`.
    pub userns_mode: String,
    /// Values of `--storage-opt`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_opt: BTreeMap<String, String>,
    /// Value of `--isolation`.
    pub isolation: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_name_a_container_and_an_alias() {
        let of = |text: &str| text.parse::<Link>().map(|link| (link.alias, link.container));
        assert_eq!(of("db:database").unwrap(), ("database".to_owned(), "db".to_owned()));
        assert_eq!(of("db").unwrap(), ("db".to_owned(), "db".to_owned()));
        assert_eq!(of("/db:/app/alias").unwrap(), ("alias".to_owned(), "db".to_owned()));
        for bad in ["", ":", "db:", ":x", "a:b:c"] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
