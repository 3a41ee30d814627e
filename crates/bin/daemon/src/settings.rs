//! Daemon settings. Flags take precedence over `daemon.json`, which takes precedence over the defaults.
//!
//! [`Settings`] is the only definition. A field's name is its `daemon.json` key, and its doc comment is the
//! text in `--help` and in the reference. A `help_heading` applies until the next one.

mod acme_dns;
mod command;
mod cri;
mod dockerd;
mod embedded_registry;
mod error;
mod file;
mod fleet;
mod gc;
mod registries;
mod resolve;
pub(crate) mod value;

pub use command::{FLAG_ONLY, command, key, read};
pub(crate) use command::{customize, parse};
pub use embedded_registry::EmbeddedRegistrySettings;
pub use error::SettingsError;
pub use fleet::FleetSettings;
pub use gantry_http_server::listen::{Host, TlsFiles};
pub use registries::RegistryAccess;

use gantry_engine::config::BUILTIN_RUNTIME_NAMES;
use gantry_model::container::{CgroupNamespace, IpcMode, Seccomp, Ulimit};
use gantry_model::overlay::Subnet;
use gantry_model::service::GenericResource;
use gantry_monitoring::job_trace::Target;
use gantry_network::{AddressPool, FirewallMode, LinkRate};
use gantry_plugin::PluginsConfig;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use value::{Redacted, one_of};

/// A value that its parser can turn off. The alias keeps clap from treating the flag as optional.
type Maybe<T> = Option<T>;

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The daemon's complete configuration.
#[derive(Debug, Clone, clap::Args)]
pub struct Settings {
    /// Root directory of persistent state [default: /var/lib/gantry]
    #[arg(short = 'g', long, value_name = "DIR", help_heading = "Storage and configuration")]
    #[arg(default_value_os_t = resolve::default_data_root(), hide_default_value = true)]
    pub data_root: PathBuf,
    /// Root directory for runtime state that does not survive a reboot [default: /run/gantry]
    #[arg(long, visible_alias = "exec-root", value_name = "DIR")]
    #[arg(default_value_os_t = resolve::runtime_dir().join("gantry"), hide_default_value = true)]
    pub run_root: PathBuf,
    /// Path to use for the daemon PID file
    #[arg(short, long, value_name = "FILE")]
    pub pidfile: Option<PathBuf>,
    /// Daemon configuration file, in Docker's daemon.json format [default: /etc/gantry/daemon.json; rootless:
    /// ~/.config/gantry/daemon.json]
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Garbage collection option, such as high=85, low=80, image-age=90d, `keep-labels=KEY[=VALUE]` or
    /// enabled=false (docs/guides/garbage-collection.md)
    #[arg(long, value_name = "KEY=VALUE", value_parser = value::pair)]
    gc: Vec<(String, String)>,
    /// Enable or disable a daemon feature: buildkit or cdi
    #[arg(long = "feature", value_name = "NAME=BOOL", value_parser = value::feature)]
    features: Vec<(String, bool)>,
    /// Validate the daemon configuration and exit
    #[arg(long)]
    pub validate: bool,

    /// Address on which to serve the API: `unix:///path` or `tcp://address:port` [default:
    /// unix:///run/gantry.sock]
    #[arg(short = 'H', long = "host", value_name = "ADDRESS", value_parser = value::host)]
    #[arg(help_heading = "API and monitoring")]
    pub hosts: Vec<Host>,
    /// Group that may access the API's Unix socket [default: docker]
    #[arg(short = 'G', long, value_name = "NAME")]
    pub group: Option<String>,
    /// Use TLS for the API and verify client certificates (required for TCP addresses)
    #[arg(long)]
    tlsverify: bool,
    /// The same as --tlsverify
    #[arg(long, hide = true)]
    tls: bool,
    /// Path to the CA certificate used to verify API clients
    #[arg(long, value_name = "FILE")]
    tlscacert: Option<PathBuf>,
    /// Path to the API's TLS certificate
    #[arg(long, value_name = "FILE")]
    tlscert: Option<PathBuf>,
    /// Path to the API's TLS key
    #[arg(long, value_name = "FILE")]
    tlskey: Option<PathBuf>,
    /// Address and port on which to serve Prometheus metrics
    #[arg(long, value_name = "ADDRESS")]
    pub metrics_addr: Option<SocketAddr>,
    /// Send logs and traces to the OpenTelemetry collector at this URL, using OTLP over HTTP with JSON
    /// encoding
    #[arg(long, value_name = "URL", value_parser = Redacted(value::http_url))]
    pub otlp_endpoint: Option<String>,
    /// Path to a file of alert rules and thresholds, reloaded on change (docs/guides/alerts.md)
    #[arg(long, value_name = "FILE")]
    pub alert_rules: Option<PathBuf>,
    /// If this node is a manager, write job events to this destination. Specify the path of a JSON Lines file
    /// or a postgres:// URL (docs/guides/jobs.md)
    #[arg(long, value_name = "FILE|URL", value_parser = Redacted(str::parse::<Target>))]
    pub job_trace: Option<Target>,
    /// Address and port on which to serve the dashboard (see also `gantry dashboard`)
    #[arg(long, value_name = "ADDRESS")]
    pub dashboard_listen: Option<SocketAddr>,
    /// Path to the dashboard's TLS certificate. Required unless the dashboard listens on a loopback address
    #[arg(long, value_name = "FILE")]
    pub dashboard_tls_cert: Option<PathBuf>,
    /// Path to the dashboard's TLS key
    #[arg(long, value_name = "FILE")]
    dashboard_tls_key: Option<PathBuf>,
    /// Path to an htpasswd file of dashboard users (htpasswd -B)
    #[arg(long, value_name = "FILE")]
    dashboard_htpasswd: Option<PathBuf>,

    /// Register an additional OCI compatible runtime
    #[arg(long = "add-runtime", value_name = "NAME=PATH", value_parser = value::pair, help_heading = "Containers")]
    pub runtimes: Vec<(String, String)>,
    /// Default OCI runtime for containers. The name runc is an alias for gantry-runtime
    #[arg(long, value_name = "NAME", default_value = BUILTIN_RUNTIME_NAMES[0])]
    pub default_runtime: String,
    /// Path to the gantry-runtime executable [default: next to the gantry executable]
    #[arg(long, value_name = "FILE")]
    pub runtime_path: Option<PathBuf>,
    /// Parent cgroup for all containers
    #[arg(long, value_name = "NAME", default_value = resolve::CGROUP_PARENT, value_parser = value::cgroup)]
    pub cgroup_parent: String,
    /// Run an init process in containers by default, to forward signals and reap processes
    #[arg(long)]
    pub init: bool,
    /// Path to a statically linked init executable for containers
    #[arg(long, value_name = "FILE")]
    pub init_path: Option<PathBuf>,
    /// Name or path of the CRIU executable used for live migration
    #[arg(long, value_name = "FILE", default_value = "criu")]
    pub criu: PathBuf,
    /// Directory of Container Device Interface (CDI) specifications
    #[arg(long = "cdi-spec-dir", value_name = "DIR")]
    pub cdi_spec_dirs: Vec<String>,
    /// Default ulimit for containers
    #[arg(long = "default-ulimit", value_name = "NAME=SOFT[:HARD]", value_parser = value::ulimit)]
    pub default_ulimits: Vec<Ulimit>,
    /// Default size of /dev/shm for containers
    #[arg(long, value_name = "SIZE", default_value = "64m", value_parser = value::bytes)]
    pub default_shm_size: u64,
    /// Default number of seconds to wait after sending a container's stop signal before sending SIGKILL
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    pub stop_timeout: u64,
    /// Set no-new-privileges by default for new containers
    #[arg(long)]
    pub no_new_privileges: Option<bool>,
    /// Default seccomp profile for containers: a file path, builtin or unconfined [default: builtin]
    #[arg(long, value_name = "FILE", value_parser = value::seccomp)]
    pub seccomp_profile: Option<Seccomp>,
    /// Enable user namespace remapping, which maps container UIDs to this user's range in /etc/subuid.
    /// Specify a user or `default` (docs/guides/isolation.md)
    #[arg(long, value_name = "USER[:GROUP]")]
    pub userns_remap: Option<String>,
    /// Enable SELinux support and give each container its own MCS categories
    #[arg(long)]
    pub selinux_enabled: bool,
    /// Default IPC mode for containers
    #[arg(long, value_name = "MODE", default_value = "private")]
    #[arg(value_parser = one_of([("private", IpcMode::Private), ("shareable", IpcMode::Shareable)]))]
    pub default_ipc_mode: IpcMode,
    /// Default cgroup namespace mode for containers
    #[arg(long, value_name = "MODE")]
    #[arg(value_parser = one_of([("private", CgroupNamespace::Private), ("host", CgroupNamespace::Host)]))]
    pub default_cgroupns_mode: Option<CgroupNamespace>,
    /// Default driver for container logs: json-file, local, none, journald, syslog, fluentd, gelf, splunk or
    /// a plugin
    #[arg(long, value_name = "NAME", default_value = "json-file")]
    pub log_driver: String,
    /// Default log driver option for containers
    #[arg(long = "log-opt", value_name = "KEY=VALUE", value_parser = value::pair)]
    pub log_opts: Vec<(String, String)>,
    /// How long to keep the log of a service's container after the container is removed
    #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = value::duration)]
    pub log_retention_age: Duration,
    /// Disk space for the logs of removed containers [default: 5% of the disk]
    #[arg(long, value_name = "BYTES", value_parser = value::bytes)]
    pub log_retention_size: Option<u64>,

    /// DNS server for containers
    #[arg(long, value_name = "ADDRESS", help_heading = "Networks")]
    pub dns: Vec<IpAddr>,
    /// DNS option for containers
    #[arg(long = "dns-opt", alias = "dns-option", value_name = "OPTION")]
    pub dns_opts: Vec<String>,
    /// DNS search domain for containers
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search: Vec<String>,
    /// MTU for bridge networks [default: the uplink's MTU]
    #[arg(long, value_name = "BYTES")]
    pub mtu: Option<u32>,
    /// Set to none to disable the default bridge network
    #[arg(short, long, value_name = "none")]
    pub bridge: Option<String>,
    /// IPv4 address of the default bridge
    #[arg(long, value_name = "CIDR", default_value = "", value_parser = value::subnet::<false>)]
    pub bip: Maybe<Subnet>,
    /// IPv4 range for container addresses on the default bridge network
    #[arg(long, value_name = "CIDR", default_value = "", value_parser = value::subnet::<false>)]
    pub fixed_cidr: Maybe<Subnet>,
    /// Enable IPv6 on the default bridge
    #[arg(long)]
    pub ipv6: bool,
    /// IPv6 address of the default bridge
    #[arg(long, value_name = "CIDR", default_value = "", value_parser = value::subnet::<true>)]
    pub bip6: Maybe<Subnet>,
    /// IPv6 range for container addresses on the default bridge network
    #[arg(long, value_name = "CIDR", default_value = "", value_parser = value::subnet::<true>)]
    pub fixed_cidr_v6: Maybe<Subnet>,
    /// Allow traffic between containers on the default bridge [default: true]
    #[arg(long)]
    pub icc: Option<bool>,
    /// Masquerade traffic from the default bridge [default: true]
    #[arg(long)]
    pub ip_masq: Option<bool>,
    /// Default host IP for ports published from the default bridge network [default: 0.0.0.0]
    #[arg(long, value_name = "ADDRESS")]
    pub ip: Option<Ipv4Addr>,
    /// IP address to substitute for the special value host-gateway in --add-host. The last address of each IP
    /// family is used
    #[arg(long = "host-gateway-ip", value_name = "ADDRESS")]
    pub host_gateway_ips: Vec<IpAddr>,
    /// Default driver option for new networks
    #[arg(long = "default-network-opt", value_name = "DRIVER=KEY=VALUE", value_parser = value::network_option)]
    pub default_network_opts: Vec<(String, (String, String))>,
    /// Address pool from which the subnets of new networks are allocated
    #[arg(long = "default-address-pool", value_name = "base=CIDR,size=BITS", value_parser = value::pool)]
    pub default_address_pools: Vec<AddressPool>,
    /// How to work with the host's firewall: "enforce" applies its input rules to published ports, "bypass"
    /// opens them to everyone as Docker does, and "unmanaged" leaves the firewall alone
    /// (docs/guides/firewalls.md)
    #[arg(long, value_name = "MODE", default_value = "enforce", value_parser = one_of(value::FIREWALL_MODES))]
    pub host_firewall: FirewallMode,
    /// Name of the nftables tables that the daemon manages
    #[arg(long, value_name = "NAME", default_value = "gantry")]
    pub nft_table: String,
    /// UDP port for VXLAN traffic on overlay networks
    #[arg(long, value_name = "PORT", default_value_t = gantry_model::ports::VXLAN)]
    pub vxlan_port: u16,

    #[command(flatten)]
    pub(crate) registries: RegistryAccess,
    #[command(flatten)]
    pub(crate) own_registry: EmbeddedRegistrySettings,

    /// Authorization plugin that checks every API request and response
    #[arg(
        long = "authorization-plugin",
        value_name = "NAME",
        help_heading = "Plugins (docs/guides/plugins.md)"
    )]
    pub authorization_plugins: Vec<String>,
    /// Directory with plugin sockets and spec files
    #[arg(long = "plugin-dir", value_name = "DIR", default_values_os_t = PluginsConfig::default().dirs)]
    pub plugin_dirs: Vec<PathBuf>,
    /// Timeout in seconds for plugin calls
    #[arg(long, value_name = "SECONDS", default_value = "120", value_parser = value::seconds)]
    pub plugin_timeout: Duration,

    #[command(flatten)]
    pub(crate) cri: cri::CriSettings,

    /// Address on which the HTTP ingress accepts plain HTTP requests. Specify 'off' to disable this listener
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:80", value_parser = value::listener)]
    #[arg(help_heading = "HTTP ingress (docs/guides/http-ingress.md)")]
    pub http_ingress_listen: Maybe<SocketAddr>,
    /// Address on which the HTTP ingress accepts HTTPS requests. Specify 'off' to disable this listener
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:443", value_parser = value::listener)]
    pub http_ingress_tls_listen: Maybe<SocketAddr>,
    /// Path to the HTTP ingress access log
    #[arg(long, value_name = "FILE")]
    pub http_ingress_access_log: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) acme_dns: acme_dns::AcmeDnsSettings,

    /// Hostname of this node in the cluster
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    pub node_name: Option<String>,
    /// Default IP address or interface to advertise to other cluster nodes
    #[arg(long, value_name = "ADDRESS", value_parser = value::interface_address)]
    #[arg(aliases = ["default-advertise-addr", "swarm-default-advertise-addr"])]
    pub default_addr: Option<IpAddr>,
    /// Advertise a user-defined resource on this node so that tasks can reserve it (docs/guides/devices.md)
    #[arg(long = "node-generic-resource", value_name = "KIND=NUMBER|NAME")]
    #[arg(value_delimiter = ',', value_parser = value::generic_resource)]
    pub node_generic_resources: Vec<GenericResource>,
    /// Bandwidth of the node's network link. QoS classes reserve their guaranteed bandwidth from this total
    /// (docs/guides/qos-classes.md)
    #[arg(long, value_name = "[LINK=]RATE", value_parser = value::link_rate)]
    pub network_rate: Option<LinkRate>,
    /// Cluster heartbeat interval in milliseconds, which determines the election timeout. Intended for
    /// testing
    #[arg(long, value_name = "MS")]
    pub cluster_heartbeat_ms: Option<u64>,
    /// Set a key=value label on the daemon
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = value::label)]
    pub labels: Vec<String>,

    #[command(flatten)]
    pub(crate) fleet: FleetSettings,

    /// Cgroup for the processes that keep running when the daemon stops (containers, container monitors, the
    /// DNS resolver and the reverse proxy)
    #[arg(long, value_name = "PATH", value_parser = value::cgroup)]
    #[arg(help_heading = "systemd (docs/getting-started/installation.md)")]
    pub delegated_cgroup: Option<String>,
    /// Move helper processes into the cgroup given by --delegated-cgroup, then exit. Use this flag after the
    /// daemon has stopped
    #[arg(long)]
    pub handover: bool,
    /// Stop all containers as if the host were shutting down, then exit. The daemon must not be running
    #[arg(long)]
    pub halt: bool,

    /// Enable debug logging, whatever the log level
    #[arg(short = 'D', long, help_heading = "Logging")]
    debug: bool,
    /// Daemon log level: error, warn, info, debug or trace
    #[arg(short, long, value_name = "LEVEL", default_value = "info", value_parser = value::log_level)]
    pub log_level: String,
    /// Daemon log format
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    #[arg(value_parser = one_of([("text", LogFormat::Text), ("json", LogFormat::Json)]))]
    pub log_format: LogFormat,

    /// The garbage collection policy that the `gc` options describe.
    #[arg(skip)]
    pub gc_policy: gantry_gc::GcSettings,
    /// Whether the daemon runs as a non-root user.
    #[arg(skip = !rustix::process::geteuid().is_root())]
    pub is_rootless: bool,
    /// Warnings about settings that have no effect.
    #[arg(skip)]
    pub warnings: Vec<String>,
}

#[cfg(test)]
mod tests;
