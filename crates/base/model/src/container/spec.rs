//! The container spec and its component types.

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

/// The configuration of a container. It includes the settings for the primary network only; settings for
/// additional networks are passed separately.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// Image name as given in the request.
    pub image: String,
    /// Process settings, which override the image's defaults.
    pub program: ProcessConfig,
    /// Container hostname; empty means the short container ID.
    pub hostname: String,
    /// NIS domain name.
    pub domainname: String,
    /// Whether to allocate a pseudo-terminal.
    pub tty: bool,
    /// Whether stdin stays open without an attached client.
    pub open_stdin: bool,
    /// Whether to close stdin when the first attached client disconnects.
    pub stdin_once: bool,
    /// Initial size of the terminal: rows and columns.
    pub console_size: Option<(u16, u16)>,
    /// Policy for restarting the container after it exits.
    pub restart: RestartPolicy,
    /// Whether to remove the container when it exits.
    pub auto_remove: bool,
    /// Primary network.
    pub network: NetworkMode,
    /// MAC address on the primary network; empty means automatic.
    pub mac_address: String,
    /// Published ports and their host bindings. If a port's list of bindings is empty, the engine picks a
    /// free host port and listens on all host addresses.
    pub published: BTreeMap<Port, Vec<HostPort>>,
    /// Whether to also publish all exposed ports.
    pub publish_all: bool,
    /// DNS settings.
    pub dns: Dns,
    /// Extra `/etc/hosts` entries, as hostname and address.
    pub hosts: Vec<(String, HostAddress)>,
    /// Legacy links.
    pub links: Vec<Link>,
    /// Requested mounts.
    pub mounts: Vec<ContainerMount>,
    /// Containers whose mounts this container inherits.
    pub volumes_from: Vec<VolumesFrom>,
    /// Default driver for the container's volumes.
    pub volume_driver: String,
    /// Size of `/dev/shm` in bytes, or `None` for the engine's default.
    pub shm_size: Option<u64>,
    /// IPC namespace mode, or `None` for the engine's default.
    pub ipc: Option<IpcMode>,
    /// PID namespace mode.
    pub pid: PidMode,
    /// Whether the container shares the host's UTS namespace, which lets it change the host's hostname.
    pub host_uts: bool,
    /// Cgroup namespace mode. If `None`, the mode depends on the host's cgroup version.
    pub cgroup_namespace: Option<CgroupNamespace>,
    /// Privileges and confinement.
    pub security: Security,
    /// Supplementary groups, by name or GID.
    pub groups: Vec<String>,
    /// Namespaced kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// OOM score adjustment, -1000 to 1000. The OOM killer prefers processes with higher values.
    pub oom_score_adj: i32,
    /// Limits and devices.
    pub resources: Resources,
    /// Log driver and its options.
    pub log: Log,
    /// Name of the OCI runtime; empty means the engine's default.
    pub runtime: String,
    /// Whether to run an init process that reaps zombies, or `None` for the engine's default.
    pub init: Option<bool>,
    /// Annotations for the runtime.
    pub annotations: BTreeMap<String, String>,
    /// Whether the container is killed when the node's lease expires. The container is killed even if the
    /// daemon is not running at that time.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub leased: bool,
    /// The sandbox (network namespace and listening sockets) that this container shares with other
    /// containers. When a container is replaced, the old and the new container use the same sandbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_sandbox: Option<SharedSandbox>,
    /// User namespace mode.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub users: UserNamespace,
    /// QoS class of the container's service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<Box<crate::qos_class::QosClass>>,
    /// QoS classes of the container's volumes, by mount point.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_classes: BTreeMap<String, crate::qos_class::QosClass>,
    /// Maximum size of the writable layer in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_limit: Option<u64>,
    /// Devices reserved for this container's exclusive use while it runs. Each entry is a fully qualified CDI
    /// name, such as `nvidia.com/gpu=0`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved_devices: Vec<String>,
    /// Options as the client originally sent them.
    pub written: RawDockerConfig,
}

impl Spec {
    /// Returns the containers whose namespaces or volumes this one shares.
    pub fn joined_containers(&self) -> impl Iterator<Item = &String> {
        self.namespace_owners().chain(self.volumes_from.iter().map(|from| &from.container))
    }

    /// Returns the containers whose namespaces this one shares.
    pub fn namespace_owners(&self) -> impl Iterator<Item = &String> {
        let namespaces = [
            if let NetworkMode::Container(other) = &self.network { Some(other) } else { None },
            if let PidMode::Container(other) = &self.pid { Some(other) } else { None },
            if let Some(IpcMode::Container(other)) = &self.ipc { Some(other) } else { None },
        ];
        namespaces.into_iter().flatten()
    }

    /// Returns whether a container that shares this one's namespaces or volumes could reach the host through
    /// it.
    pub fn has_host_access(&self) -> bool {
        self.security.privileged
            || !self.security.cap_add.is_empty()
            || !self.resources.devices.is_empty()
            || self.network == NetworkMode::Host
            || self.pid == PidMode::Host
            || self.ipc == Some(IpcMode::Host)
            || self.mounts.iter().any(|mount| matches!(mount.source, super::MountSource::Bind { .. }))
    }
}

/// A container's process settings. Empty and `None` values are inherited from the image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessConfig {
    /// User as `user[:group]`, by name or ID. Names are resolved in the container's file system.
    pub user: String,
    /// Environment variables as `KEY=value`. A bare `KEY` unsets a variable defined by the image.
    pub env: Vec<String>,
    /// Executable and first arguments.
    pub entrypoint: Option<Vec<String>>,
    /// Arguments appended to the entrypoint. If there is no entrypoint, the first argument is the executable.
    pub cmd: Option<Vec<String>>,
    /// Working directory.
    pub working_dir: String,
    /// Shell used to run shell-form commands.
    pub shell: Option<Vec<String>>,
    /// Ports on which the container listens.
    pub exposed_ports: BTreeSet<Port>,
    /// Paths at which anonymous volumes are mounted.
    pub volumes: BTreeSet<String>,
    /// User-defined key-value metadata.
    pub labels: BTreeMap<String, String>,
    /// Stop signal, by name or number; `None` means SIGTERM.
    pub stop_signal: Option<String>,
    /// Grace period between the stop signal and SIGKILL, or `None` for the engine's default.
    pub stop_timeout: Option<StopTimeout>,
    /// Health check.
    pub health: Option<HealthCheck>,
    /// `ONBUILD` triggers for an image committed from this container.
    pub on_build: Option<Vec<String>>,
}

impl ProcessConfig {
    /// Returns the entrypoint followed by the command arguments.
    pub fn command_line(&self) -> Vec<String> {
        self.entrypoint.iter().chain(&self.cmd).flatten().cloned().collect()
    }
}

/// The time allowed for a process to exit after the stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopTimeout {
    /// Wait indefinitely.
    Never,
    /// Send SIGKILL after this duration.
    After(Duration),
}

impl StopTimeout {
    /// Converts a Docker API timeout in seconds. A negative value means no timeout.
    pub fn from_seconds(seconds: i64) -> StopTimeout {
        u64::try_from(seconds)
            .map_or(StopTimeout::Never, |seconds| StopTimeout::After(Duration::from_secs(seconds)))
    }
}

/// The policy for restarting a container after it exits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// Never restart.
    #[default]
    No,
    /// Always restart, including at engine startup.
    Always,
    /// Like `Always`, unless the user stopped the container.
    UnlessStopped,
    /// Restart only after a failure.
    OnFailure {
        /// Maximum number of restarts; 0 means unlimited.
        retries: u32,
    },
}

/// A container's primary network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// The host's network.
    Host,
    /// No networking except the loopback interface.
    None,
    /// The network namespace of another container, given by ID or name.
    Container(String),
    /// Use the network namespace of a standalone sandbox. Several containers can join the same sandbox. The
    /// sandbox continues to exist after those containers are removed.
    Sandbox(SandboxId),
    /// The network with this name or ID.
    Named(String),
}

impl NetworkMode {
    /// Name of the default network.
    pub const BRIDGE: &'static str = "bridge";

    /// Returns whether this is the default bridge network.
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
    /// Nameserver addresses.
    pub servers: Vec<IpAddr>,
    /// Search domains.
    pub search: Vec<String>,
    /// Resolver options (resolv.conf(5)).
    pub options: Vec<String>,
}

/// The address in an extra `/etc/hosts` entry (`--add-host`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostAddress {
    /// The address at which the container reaches the host.
    Gateway,
    /// An explicit IP address.
    Address(IpAddr),
}

/// The error returned for an invalid `--add-host` address.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid IP address in add-host: {0:?}")]
pub struct InvalidHostAddress(String);

impl FromStr for HostAddress {
    type Err = InvalidHostAddress;

    /// Parses an IP address, optionally in brackets, or the keyword `host-gateway`.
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

/// A legacy link to another container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// ID or name of the linked container.
    pub container: String,
    /// Name under which this container reaches the linked container.
    pub alias: String,
}

/// The error returned for a malformed container link.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("bad format for links: {0}")]
pub struct InvalidLink(String);

impl FromStr for Link {
    type Err = InvalidLink;

    /// Parses `container[:alias]`.
    fn from_str(text: &str) -> Result<Self, InvalidLink> {
        let (container, alias) = text.split_once(':').unwrap_or((text, text));
        // Other engines report links as `/web:/app/alias` in `inspect` output.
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

/// A `--volumes-from` entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumesFrom {
    /// ID or name of the container whose mounts are inherited.
    pub container: String,
    /// Whether the inherited mounts keep their original access mode. If `false`, they are all read-only.
    pub rw: bool,
}

/// A container's IPC namespace mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IpcMode {
    /// A private namespace without `/dev/shm`.
    None,
    /// A private namespace.
    Private,
    /// A private namespace that other containers may join.
    Shareable,
    /// The host's namespace.
    Host,
    /// The namespace of another container, given by ID or name.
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

/// A container's PID namespace mode.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PidMode {
    /// A private namespace.
    #[default]
    Private,
    /// The host's namespace.
    Host,
    /// The namespace of another container, given by ID or name.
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

/// A container's cgroup namespace mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CgroupNamespace {
    /// A private namespace rooted at the container's cgroup.
    Private,
    /// The host's namespace.
    Host,
}

impl CgroupNamespace {
    /// Returns the mode's name in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Host => "host",
        }
    }
}

/// A container's privileges and confinement settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Security {
    /// Whether the container runs unconfined, with all capabilities and devices.
    pub privileged: bool,
    /// Capabilities to add to the default set, such as `NET_ADMIN`, `CAP_NET_ADMIN` or `ALL`.
    pub cap_add: Vec<String>,
    /// Capabilities to drop from the default set.
    pub cap_drop: Vec<String>,
    /// Seccomp, AppArmor, SELinux and related options.
    pub options: SecurityOptions,
    /// Whether the root file system is read-only.
    pub readonly_rootfs: bool,
    /// Paths to mask in the container, or `None` for the default set.
    pub masked_paths: Option<Vec<String>>,
    /// Paths to make read-only in the container, or `None` for the default set.
    pub readonly_paths: Option<Vec<String>>,
}

/// Security options that can have engine-wide defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecurityOptions {
    /// Whether to prevent processes from gaining privileges through `execve`.
    pub no_new_privileges: Option<bool>,
    /// Whether the container may modify its own cgroups. If `None`, the cgroups are writable only if the
    /// container is privileged.
    pub writable_cgroups: Option<bool>,
    /// The seccomp filter. If `None`, an unprivileged container gets the default filter, and a privileged
    /// container gets no filter.
    pub seccomp: Option<Seccomp>,
    /// AppArmor profile name or `unconfined`. `None` selects the engine's profile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apparmor: Option<String>,
    /// SELinux label options.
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
    /// A custom profile in the standard `seccomp.json` format.
    Profile(String),
}

/// A log driver with its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// Driver name; empty means the engine's default.
    pub driver: String,
    /// Driver options, such as `max-size` and `max-file`.
    pub options: BTreeMap<String, String>,
}

/// Options exactly as a Docker API client sent them. The engine stores them only for `inspect`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RawDockerConfig {
    /// Whether the client attaches to stdin, stdout and stderr.
    pub attach: (bool, bool, bool),
    /// Value of the legacy `NetworkDisabled` field.
    pub network_disabled: Option<bool>,
    /// File to which the client writes the container ID.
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
