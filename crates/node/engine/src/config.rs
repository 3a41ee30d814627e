//! Engine configuration: directories, runtimes and container defaults.

use gantry_linux::userns::IdMap;
use gantry_model::container::{CgroupNamespace, Dns, IpcMode, SecurityOptions, Ulimit};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How the monitor controls an OCI runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuntimeKind {
    /// `gantry-runtime`: the monitor itself creates the container.
    Own,
    /// runc, crun or another runtime with a runc-compatible CLI, invoked by the monitor.
    External,
}

/// A configured OCI runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeEntry {
    /// Path of the runtime executable.
    pub path: PathBuf,
    /// How the monitor controls the runtime.
    pub kind: RuntimeKind,
}

/// The configuration for opening an engine.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// Directory for persistent state: records, logs, volumes and container files.
    pub data_dir: PathBuf,
    /// Directory for state that does not survive a reboot: monitor directories, runtime roots and mount
    /// points.
    pub run_dir: PathBuf,
    /// Path to the `gantry-runtime` executable, which serves as the monitor for all OCI runtimes.
    pub monitor: PathBuf,
    /// OCI runtimes by name. If `gantry-runtime` is missing, the engine adds it.
    pub runtimes: BTreeMap<String, RuntimeEntry>,
    /// Name of the default runtime.
    pub default_runtime: String,
    /// Static executable for `--init`. `None` uses `gantry-runtime init`.
    pub init_binary: Option<PathBuf>,
    /// Path of the `criu` executable, used for live migration.
    pub criu: PathBuf,
    /// Whether containers get an init process by default.
    pub default_init: bool,
    /// Parent cgroup of all containers.
    pub cgroup_parent: String,
    /// Default log driver of containers.
    pub default_log_driver: String,
    /// Default log options for containers that use the default log driver. Among these options, those that
    /// configure the local log cache also apply to containers that use another driver. Log rotation is
    /// configured by separate fields.
    pub default_log_options: BTreeMap<String, String>,
    /// Default size in bytes after which a log is rotated; 0 means never.
    pub default_log_max_size: u64,
    /// Default number of log files that are kept for each container.
    pub default_log_max_file: u32,
    /// Whether rotated log files are compressed by default.
    pub default_log_compress: bool,
    /// How long the log of a service's container is kept after the container is removed.
    pub log_retention_age: std::time::Duration,
    /// The total size of those logs in bytes, or `None` for 5% of the disk.
    pub log_retention_size: Option<u64>,
    /// Default ulimits of containers.
    pub default_ulimits: Vec<Ulimit>,
    /// Default security options. Containers can override them.
    pub default_security: SecurityOptions,
    /// Default IPC mode of containers.
    pub default_ipc: IpcMode,
    /// Default cgroup namespace mode. `None` selects it based on the host's cgroup version.
    pub default_cgroup_namespace: Option<CgroupNamespace>,
    /// The addresses that replace the special value `host-gateway` in a container's /etc/hosts. The list has
    /// one address per address family. If the list is empty, the host's addresses on the `bridge` network are
    /// used.
    pub host_gateways: Vec<std::net::IpAddr>,
    /// Default DNS settings. If no servers are set, containers use the node's servers.
    pub default_dns: Dns,
    /// Default size of /dev/shm in bytes.
    pub default_shm_size: u64,
    /// Default number of seconds between stop signal and SIGKILL.
    pub default_stop_timeout: u64,
    /// Directories of Container Device Interface (CDI) spec files. Later directories take precedence.
    pub device_dirs: Vec<PathBuf>,
    /// Default UID and GID mapping for containers. `None` disables remapping.
    pub remap: Option<IdMap>,
    /// Whether the engine can create cgroups. May be false in rootless mode.
    pub has_cgroups: bool,
    /// Whether to assign SELinux labels to containers. Requires kernel support.
    pub selinux: bool,
    /// Path of the node's API socket, for containers that are granted access to it.
    pub api_socket: Option<PathBuf>,
    /// The node's plugin registry.
    pub plugins: gantry_plugin::Plugins,
    /// Whether to apply restart policies. If false, container restarts are deferred until the next engine
    /// startup.
    pub restarts: bool,
    /// Engine name reported in `daemon` events, usually the hostname.
    pub name: String,
}

impl EngineConfig {
    /// Creates a default configuration. `monitor` is the path of `gantry-runtime`.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        run_dir: impl Into<PathBuf>,
        monitor: impl Into<PathBuf>,
    ) -> Self {
        let monitor = monitor.into();
        let own = RuntimeEntry { path: monitor.clone(), kind: RuntimeKind::Own };
        Self {
            data_dir: data_dir.into(),
            run_dir: run_dir.into(),
            monitor,
            runtimes: BTreeMap::from([(BUILTIN_RUNTIME.to_owned(), own)]),
            default_runtime: BUILTIN_RUNTIME.to_owned(),
            init_binary: None,
            criu: PathBuf::from("criu"),
            default_init: false,
            cgroup_parent: "gantry".to_owned(),
            default_log_driver: "json-file".to_owned(),
            default_log_options: BTreeMap::new(),
            default_log_max_size: 20 << 20,
            default_log_max_file: 5,
            default_log_compress: true,
            log_retention_age: std::time::Duration::from_secs(30 * 24 * 3600),
            log_retention_size: None,
            default_ulimits: Vec::new(),
            default_security: SecurityOptions::default(),
            default_ipc: IpcMode::Private,
            default_cgroup_namespace: None,
            host_gateways: Vec::new(),
            default_dns: Dns::default(),
            default_shm_size: 64 << 20,
            api_socket: None,
            selinux: false,
            has_cgroups: true,
            remap: None,
            device_dirs: ["/etc/cdi", "/var/run/cdi"].map(PathBuf::from).into(),
            default_stop_timeout: 10,
            plugins: gantry_plugin::Plugins::default(),
            restarts: true,
            name: "gantry".to_owned(),
        }
    }
}

/// Name of the built-in runtime.
pub const BUILTIN_RUNTIME: &str = "gantry-runtime";
/// Names that select the built-in runtime. Includes Docker's runtime names so that configurations written for
/// Docker keep working.
pub const BUILTIN_RUNTIME_NAMES: [&str; 3] = [BUILTIN_RUNTIME, "io.containerd.runc.v2", "runc"];
