//! The engine's configuration: its folders, its runtimes, and the defaults for containers.

use gantry_linux::userns::IdMap;
use gantry_model::container::{CgroupNamespace, Dns, IpcMode, SecurityOptions, Ulimit};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How the monitor controls an OCI runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuntimeKind {
    /// `gantry-runtime`: the monitor itself creates the container.
    Own,
    /// runc, crun or another runtime with runc's command line. Our monitor calls it.
    External,
}

/// One configured OCI runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeEntry {
    /// The executable.
    pub path: PathBuf,
    /// How the monitor controls it.
    pub kind: RuntimeKind,
}

/// The configuration for opening an engine.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// Durable state: records, logs, volumes, container files.
    pub data_dir: PathBuf,
    /// State that ends with a reboot: monitors' folders, runtime roots, mount points.
    pub run_dir: PathBuf,
    /// The `gantry-runtime` executable, which is the monitor for every runtime.
    pub monitor: PathBuf,
    /// OCI runtimes by name. If `gantry-runtime` is missing, the engine adds it.
    pub runtimes: BTreeMap<String, RuntimeEntry>,
    /// Name of the default runtime.
    pub default_runtime: String,
    /// Static executable for `--init`; `None`: `gantry-runtime init`.
    pub init_binary: Option<PathBuf>,
    /// The executable of criu, for moves.
    pub criu: PathBuf,
    /// Whether containers get an init process by default.
    pub default_init: bool,
    /// Parent cgroup of all containers.
    pub cgroup_parent: String,
    /// Default log driver of containers.
    pub default_log_driver: String,
    /// Default options of that driver, and of the cache of all drivers. Those of files are the next three.
    pub default_log_options: BTreeMap<String, String>,
    /// Default size in bytes after which a log is rotated; 0 means never.
    pub default_log_max_size: u64,
    /// Default number of log files that are kept for each container.
    pub default_log_max_file: u32,
    /// Whether rotated log files are compressed by default.
    pub default_log_compress: bool,
    /// Default ulimits of containers.
    pub default_ulimits: Vec<Ulimit>,
    /// Default security options, which those of a container override.
    pub default_security: SecurityOptions,
    /// Default IPC mode of containers.
    pub default_ipc: IpcMode,
    /// Default cgroup namespace of containers; `None`: it depends on the host's cgroup version.
    pub default_cgroup_namespace: Option<CgroupNamespace>,
    /// The addresses of `host-gateway` in /etc/hosts, one in each family; empty: the host's own in the network
    /// `bridge`.
    pub host_gateways: Vec<std::net::IpAddr>,
    /// Default DNS settings of containers. Without servers, the node's are used.
    pub default_dns: Dns,
    /// Default size of /dev/shm in bytes.
    pub default_shm_size: u64,
    /// Default number of seconds between stop signal and SIGKILL.
    pub default_stop_timeout: u64,
    /// Folders of files in which vendors describe devices (Container Device Interface). Later ones go first.
    pub device_dirs: Vec<PathBuf>,
    /// The ids of containers that ask for nothing else; `None`: those of the engine.
    pub remap: Option<IdMap>,
    /// Whether it may make cgroups. An engine without root may need to do without.
    pub has_cgroups: bool,
    /// Whether containers get labels of SELinux. The kernel must have it.
    pub selinux: bool,
    /// The socket of the node's API, for containers that are given it.
    pub api_socket: Option<PathBuf>,
    /// The plug-ins of the node.
    pub plugins: gantry_plugin::Plugins,
    /// Whether restart policies start containers now. If not, the next engine starts them.
    pub restarts: bool,
    /// Name of this engine in its events (Docker: `daemon` events), usually the host name.
    pub name: String,
}

impl EngineConfig {
    /// The default configuration with these two folders and this `gantry-runtime`.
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

/// Name of our own runtime among the configured ones.
pub const BUILTIN_RUNTIME: &str = "gantry-runtime";
/// All names of our own runtime. Existing files call an engine's built-in runtime by Docker's names.
pub const BUILTIN_RUNTIME_NAMES: [&str; 3] = [BUILTIN_RUNTIME, "io.containerd.runc.v2", "runc"];
