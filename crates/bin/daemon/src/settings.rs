//! Daemon settings. Flags take precedence over `daemon.json`, which takes precedence over the defaults.

mod acme_dns;
mod cri;
mod defaults;
mod dockerd;
pub(crate) mod embedded_registry;
mod features;
mod file;
pub(crate) mod flags;
mod fleet;
mod gc;
mod http_ingress;
mod isolation;
pub(crate) mod logging;
mod plugins;
mod registries;

pub use cri::CriSettings;
pub use defaults::Defaults;
pub use embedded_registry::{EmbeddedRegistrySettings, TokenIssuer};
pub use features::Features;
pub use flags::{FLAG_ONLY, command};
pub use fleet::FleetSettings;
use gantry_gc::GcSettings;
pub use gantry_http_server::listen::{Host, TlsFiles};
pub use http_ingress::HttpIngressSettings;
pub use isolation::Isolation;
pub use plugins::PluginSettings;
pub use registries::RegistryAccess;
use std::process::ExitCode;

use gantry_dashboard::DashboardSettings;
use gantry_engine::config::BUILTIN_RUNTIME_NAMES;
use gantry_monitoring::alerts::rules::{self, RulesError};
use gantry_network::FirewallMode;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// Default parent cgroup for containers.
const CGROUP_PARENT: &str = "gantry";

/// An error in the daemon's flags or configuration file.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The command line is invalid, or `--help` or `--version` was given.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    /// The setting name is not recognized.
    #[error("unknown setting {0}")]
    UnknownSetting(String),
    /// The registry storage setting is not a valid S3 URL.
    #[error("invalid --storage (or --registry-storage, for the daemon)")]
    RegistryStorage(#[source] gantry_s3::AddressError),
    /// The registry flags conflict with each other.
    #[error("{0} (daemon flags: --registry-…)")]
    RegistryFlags(&'static str),
    /// A setting has an invalid value.
    #[error("invalid value {value:?} for {name}: expected {expected}")]
    BadValue {
        /// Name of the flag or `daemon.json` key.
        name: String,
        /// The given value.
        value: String,
        /// Description of the accepted values.
        expected: &'static str,
    },
    /// A file cannot be read.
    #[error("failed to read {what} {}", path.display())]
    ReadFile {
        /// The file's purpose, such as `configuration file`.
        what: &'static str,
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The configuration file is not a JSON object.
    #[error("failed to parse configuration file {}", path.display())]
    ParseFile {
        /// Path of the configuration file.
        path: PathBuf,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// The configuration file has an unknown key.
    #[error("unknown key {key:?} in configuration file {}", path.display())]
    UnknownKey {
        /// Path of the configuration file.
        path: PathBuf,
        /// The unrecognized key.
        key: String,
    },
    /// The API would be served over TCP without TLS, giving root access to anyone who can connect.
    #[error(
        "refusing to serve the API on {0} without TLS. Either use a Unix socket, or enable TLS by setting \
         --tlsverify, --tlscacert, --tlscert and --tlskey"
    )]
    TcpWithoutTls(String),
    /// TLS is enabled, but the CA, certificate or key is not set.
    #[error("--tlsverify needs --tlscacert, --tlscert and --tlskey")]
    IncompleteTls,
    /// The settings for DNS-01 challenges are incomplete or conflict with each other.
    #[error("invalid ACME settings: {0}")]
    AcmeDns(&'static str),
    /// The settings for a self-forming cluster are incomplete or unsafe.
    #[error("{0}")]
    Fleet(&'static str),
    /// The TSIG key file is unreadable or invalid.
    #[error(transparent)]
    AcmeDnsKey(#[from] gantry_controllers::acme::dns::KeyError),
    /// The alert rules file is unreadable or invalid.
    #[error(transparent)]
    AlertRules(#[from] RulesError),
    /// The image signature policy is unreadable or invalid.
    #[error(transparent)]
    Signatures(gantry_images::signature::PolicyError),
    /// A proxy setting is invalid.
    #[error("invalid proxy in the daemon settings or environment")]
    Proxy(#[source] gantry_http_client::ProxyError),
    /// The dashboard's TLS settings are incomplete. Either the dashboard has a non-loopback address but no
    /// TLS, or the certificate and key are not both set.
    #[error(
        "the dashboard needs --dashboard-tls-cert and --dashboard-tls-key. You can omit both flags only if \
         the dashboard listens on a loopback address"
    )]
    DashboardWithoutTls,
    /// The registry has a TLS certificate but no key, or a key but no certificate.
    #[error(
        "the registry needs both a certificate and its key. For `gantry registry`, set --tls-cert and \
         --tls-key. For the daemon, set --registry-tls-cert and --registry-tls-key"
    )]
    IncompleteRegistryTls,
    /// The registry's token authentication settings are incomplete.
    #[error(
        "registry token authentication requires all of --auth-token-realm, --auth-token-service, \
         --auth-token-issuer and --auth-token-certificate. If the registry is embedded in the daemon, use \
         the --registry-auth-token-* flags instead"
    )]
    IncompleteToken,
    /// Both htpasswd and token authentication are configured for the registry.
    #[error(
        "the registry supports either passwords or tokens, not both. For `gantry registry`, set either \
         --htpasswd or the --auth-token-* flags. For the daemon, set either --registry-htpasswd or the \
         --registry-auth-token-* flags"
    )]
    TwoWaysIn,
    /// `--handover` was given without `--delegated-cgroup`.
    #[error("--handover needs --delegated-cgroup")]
    NoDelegation,
    /// The default runtime is neither built in nor registered.
    #[error(
        "default runtime {0:?} is not configured. Register the runtime with --add-runtime \
         {0}=/path/to/runtime"
    )]
    NoSuchRuntime(String),
}

impl SettingsError {
    /// Prints the error, or the output of `--help` or `--version`. Returns the process exit code, which is 2
    /// for an error.
    pub fn report(&self, program: &str) -> ExitCode {
        match self {
            // A failure to print cannot be reported anywhere.
            Self::Usage(usage) => drop(usage.print()),
            _ => eprintln!("{program}: {}", gantry_model::error::chain(self)),
        }
        ExitCode::from(if matches!(self, Self::Usage(usage) if !usage.use_stderr()) { 0 } else { 2 })
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// An address pool from which the subnets of new networks are allocated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// The pool's address range in CIDR notation.
    pub base: String,
    /// Prefix length of each allocated subnet.
    pub size: u8,
}

/// The daemon's complete configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// Directory for persistent state.
    pub data_root: PathBuf,
    /// Directory for runtime state that does not survive a reboot.
    pub run_root: PathBuf,
    /// Addresses on which the API listens.
    pub hosts: Vec<Host>,
    /// TLS files for TCP listeners, or `None` if TLS is disabled.
    pub tls: Option<TlsFiles>,
    /// Settings for connecting to remote registries.
    pub registries: RegistryAccess,
    /// Executables of additional OCI runtimes, keyed by runtime name.
    pub runtimes: BTreeMap<String, PathBuf>,
    /// Name of the default runtime.
    pub default_runtime: String,
    /// Path of the `gantry-runtime` executable. If `None`, the daemon uses the `GANTRY_RUNTIME` environment
    /// variable, then looks next to the daemon executable, and finally searches `PATH`.
    pub runtime_path: Option<PathBuf>,
    /// Parent cgroup of all containers.
    pub cgroup_parent: String,
    /// Cgroup delegated by the service manager for processes that outlive the daemon.
    pub delegated_cgroup: Option<String>,
    /// Log level: `error`, `warn`, `info`, `debug` or `trace`.
    pub log_level: String,
    /// Format of log lines.
    pub log_format: LogFormat,
    /// The node's hostname in the cluster, or `None` for the system hostname.
    pub node_name: Option<String>,
    /// Default address advertised to other nodes.
    pub default_addr: Option<IpAddr>,
    /// Settings of the built-in registry.
    pub own_registry: EmbeddedRegistrySettings,
    /// Path of the PID file, if any.
    pub pidfile: Option<PathBuf>,
    /// Daemon labels in `key=value` form.
    pub labels: Vec<String>,
    /// Default DNS servers for containers.
    pub dns: Vec<IpAddr>,
    /// Default DNS resolver options for containers.
    pub dns_opts: Vec<String>,
    /// Default DNS search domains for containers.
    pub dns_search: Vec<String>,
    /// MTU of bridge networks, or `None` to use the uplink's MTU.
    pub mtu: Option<u32>,
    /// Address pools for new networks. If empty, the built-in pools are used.
    pub default_address_pools: Vec<Pool>,
    /// Address and prefix length of the default bridge, such as `172.17.0.1/16`.
    pub bip: Option<String>,
    /// Default log driver for containers.
    pub log_driver: Option<String>,
    /// Default log driver options.
    pub log_opts: BTreeMap<String, String>,
    /// Whether containers get an init process by default.
    pub init: bool,
    /// Static executable for `--init`.
    pub init_path: Option<PathBuf>,
    /// Path or name of the CRIU executable.
    pub criu: PathBuf,
    /// Default number of seconds between the stop signal and SIGKILL.
    pub stop_timeout: Option<u64>,
    /// Default size of `/dev/shm` in bytes.
    pub default_shm_size: Option<u64>,
    /// Directories of CDI device specs, or `None` for the engine's default.
    pub device_dirs: Option<Vec<PathBuf>>,
    /// Feature toggles.
    pub features: Features,
    /// Settings for Kubernetes' CRI and for CNI.
    pub cri: CriSettings,
    /// Plugin discovery, timeout and authorization settings.
    pub plugins: PluginSettings,
    /// Address of the unauthenticated Prometheus endpoint, or `None` to disable it.
    pub metrics_addr: Option<SocketAddr>,
    /// Default ulimits in `name=soft[:hard]` form.
    pub default_ulimits: Vec<String>,
    /// URL of the OTLP collector that receives logs and traces.
    pub otlp_endpoint: Option<String>,
    /// Webhook URLs that receive alert notifications.
    pub alert_webhooks: Vec<String>,
    /// File that overrides the built-in alert rules.
    pub alert_rules: Option<PathBuf>,
    /// Destination to which a manager writes job events.
    pub job_trace: Option<gantry_monitoring::job_trace::Target>,
    /// The dashboard's listen address, TLS and login settings.
    pub dashboard: DashboardSettings,
    /// HTTP ingress and ACME settings.
    pub http_ingress: HttpIngressSettings,
    /// Settings for self-forming clusters, node pools, upgrades and reboots.
    pub fleet: FleetSettings,
    /// Garbage collection policy.
    pub gc: GcSettings,
    /// Additional defaults for containers and networks.
    pub defaults: Defaults,
    /// Reservable node resources and container isolation settings.
    pub isolation: Isolation,
    /// Name or GID of the group that may use the Unix socket. `None` selects `docker` if that group exists.
    pub group: Option<String>,
    /// Warnings about settings that have no effect.
    pub warnings: Vec<String>,
    /// Name of the nftables table.
    pub nft_table: Option<String>,
    /// How Gantry works with the host's own firewall.
    pub host_firewall: FirewallMode,
    /// UDP port for VXLAN traffic.
    pub vxlan_port: Option<u16>,
    /// Cluster heartbeat interval in milliseconds, which also determines the election timeout. Intended for
    /// tests and playgrounds.
    pub cluster_heartbeat_ms: Option<u64>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            data_root: PathBuf::from("/var/lib/gantry"),
            run_root: PathBuf::from("/run/gantry"),
            hosts: Vec::new(),
            tls: None,
            registries: RegistryAccess::default(),
            runtimes: BTreeMap::new(),
            default_runtime: BUILTIN_RUNTIME_NAMES[0].to_owned(),
            runtime_path: None,
            cgroup_parent: CGROUP_PARENT.to_owned(),
            delegated_cgroup: None,
            log_level: "info".to_owned(),
            log_format: LogFormat::Text,
            node_name: None,
            default_addr: None,
            own_registry: EmbeddedRegistrySettings::default(),
            pidfile: None,
            labels: Vec::new(),
            dns: Vec::new(),
            dns_opts: Vec::new(),
            dns_search: Vec::new(),
            mtu: None,
            default_address_pools: Vec::new(),
            bip: None,
            log_driver: None,
            log_opts: BTreeMap::new(),
            init: false,
            init_path: None,
            criu: PathBuf::from("criu"),
            stop_timeout: None,
            default_shm_size: None,
            device_dirs: None,
            features: Features::default(),
            cri: CriSettings::default(),
            plugins: PluginSettings::default(),
            metrics_addr: None,
            otlp_endpoint: None,
            alert_webhooks: Vec::new(),
            alert_rules: None,
            job_trace: None,
            dashboard: DashboardSettings::default(),
            http_ingress: HttpIngressSettings::default(),
            fleet: FleetSettings::default(),
            gc: GcSettings::default(),
            default_ulimits: Vec::new(),
            defaults: Defaults::default(),
            isolation: Isolation::default(),
            group: None,
            warnings: Vec::new(),
            nft_table: None,
            host_firewall: FirewallMode::default(),
            vxlan_port: None,
            cluster_heartbeat_ms: None,
        }
    }
}

impl Settings {
    /// Returns the data directory of the built-in registry.
    pub fn registry_dir(&self) -> PathBuf {
        self.data_root.join("registry")
    }
}

/// The action selected by the command line.
#[derive(Debug, Clone, PartialEq)]
pub enum Invocation {
    /// Validate the settings and report any that have no effect.
    Validate(Box<Settings>),
    /// Stop all containers. The daemon must not be running.
    Halt(Box<Settings>),
    /// Move a stopped daemon's helper processes into this delegated cgroup.
    HandOver(String),
    /// Run the daemon.
    Run(Box<Settings>),
}

/// A setting as `(name, value)`. The name is a `daemon.json` key or a flag name without its leading dashes.
pub(crate) type Pair = (String, String);

/// Parses the command line and the configuration file. The file is the one given by `--config-file`, or else
/// the user's default configuration file.
///
/// # Errors
///
/// Fails if a flag or key is unknown, a value is invalid, settings conflict, or a referenced file cannot be
/// read or parsed. `--help` and `--version` return [`SettingsError::Usage`].
pub fn of_command_line(args: &[String]) -> Result<Invocation, SettingsError> {
    read_with(args, Some(file::usual()))
}

/// Parses the command line, reading a configuration file only if `--config-file` is given.
///
/// # Errors
///
/// Fails if a flag or key is unknown, a value is invalid, settings conflict, or a referenced file cannot be
/// read or parsed. `--help` and `--version` return [`SettingsError::Usage`].
pub fn read(args: &[String]) -> Result<Invocation, SettingsError> {
    read_with(args, None)
}

fn read_with(args: &[String], usual: Option<PathBuf>) -> Result<Invocation, SettingsError> {
    let flags = flags::parse(flags::command(), args)?;
    let named =
        flags.iter().rev().find(|(name, _)| name == "config-file").map(|(_, value)| PathBuf::from(value));
    let mut settings = Settings::of_this_user();
    let from_file = match named.or(usual) {
        Some(path) => file::read(&path, &mut settings.warnings)?,
        None => Vec::new(),
    };
    let is_on = |switch: &str| {
        flags.iter().rfind(|(name, _)| name == switch).map_or(Ok(false), |(name, value)| flag(name, value))
    };
    let (validate, halt, hand_over) = (is_on("validate")?, is_on("halt")?, is_on("handover")?);
    let mut tls = Tls::default();
    for (name, value) in from_file.into_iter().chain(flags) {
        apply(&mut settings, &mut tls, &name, &value)?;
    }
    finish(&mut settings, tls)?;
    let settings = Box::new(settings);
    Ok(match () {
        () if validate => Invocation::Validate(settings),
        () if halt => Invocation::Halt(settings),
        () if hand_over => {
            Invocation::HandOver(settings.delegated_cgroup.ok_or(SettingsError::NoDelegation)?)
        }
        () => Invocation::Run(settings),
    })
}

#[derive(Default)]
struct Tls {
    wanted: bool,
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// Parses and applies one setting.
fn apply(settings: &mut Settings, tls: &mut Tls, name: &str, value: &str) -> Result<(), SettingsError> {
    let text = || value.to_owned();
    match name {
        _ if FLAG_ONLY.contains(&name) => {}
        "delegated-cgroup" => settings.delegated_cgroup = Some(value.trim_matches('/').to_owned()),
        "data-root" => settings.data_root = value.into(),
        "run-root" | "exec-root" => settings.run_root = value.into(),
        "hosts" => settings.hosts.push(host(value)?),
        "tls" | "tlsverify" => tls.wanted |= flag(name, value)?,
        "tlscacert" => tls.ca = Some(value.into()),
        "tlscert" => tls.cert = Some(value.into()),
        "tlskey" => tls.key = Some(value.into()),
        "runtimes" => {
            let (runtime, path) = pair(name, value, "name=/path/to/executable")?;
            settings.runtimes.insert(runtime.to_owned(), path.into());
        }
        "default-runtime" => settings.default_runtime = text(),
        "runtime-path" => settings.runtime_path = Some(value.into()),
        "cgroup-parent" => settings.cgroup_parent = value.trim_matches('/').to_owned(),
        "debug" if flag(name, value)? => settings.log_level = "debug".to_owned(),
        "debug" => {}
        "log-level" => settings.log_level = level(value)?,
        "log-format" => settings.log_format = format(value)?,
        "node-name" => settings.node_name = Some(text()),
        "default-addr" | "default-advertise-addr" | "swarm-default-advertise-addr" => {
            let named = value.parse().ok().or_else(|| gantry_linux::host::interface_address(value));
            settings.default_addr = Some(named.ok_or_else(|| {
                bad(name, value, "an IP address, or the name of an interface that has an IP address")
            })?);
        }
        "group" => settings.group = Some(text()),
        "pidfile" => settings.pidfile = Some(value.into()),
        "labels" => {
            pair(name, value, "key=value")?;
            settings.labels.push(text());
        }
        "cdi-spec-dirs" => {
            settings.device_dirs.get_or_insert_default().extend((!value.is_empty()).then(|| value.into()));
        }
        "features" if settings.features.apply(value)? => {}
        "metrics-addr" => {
            settings.metrics_addr =
                Some(number(name, value, "an address with a port, such as 127.0.0.1:9323")?)
        }
        "dns" => settings.dns.push(number(name, value, "an IP address")?),
        "dns-opts" => settings.dns_opts.push(text()),
        "dns-search" => settings.dns_search.push(text()),
        "mtu" => settings.mtu = Some(number(name, value, "a whole number of bytes")?),
        "default-address-pools" => settings.default_address_pools.push(pool(value)?),
        "bip" => settings.bip = Some(text()).filter(|text| !text.is_empty()),
        "log-driver" => settings.log_driver = Some(text()),
        "log-opts" => {
            let (key, option) = pair(name, value, "key=value")?;
            settings.log_opts.insert(key.to_owned(), option.to_owned());
        }
        "init" => settings.init = flag(name, value)?,
        "criu" => settings.criu = value.into(),
        "init-path" => settings.init_path = Some(value.into()),
        "stop-timeout" => settings.stop_timeout = Some(number(name, value, "seconds")?),
        "default-shm-size" => settings.default_shm_size = Some(bytes(name, value)?),
        "default-ulimits" => settings.default_ulimits.push(text()),
        "nft-table" => settings.nft_table = Some(text()),
        "host-firewall" => settings.host_firewall = firewall_mode(name, value)?,
        "vxlan-port" => settings.vxlan_port = Some(number(name, value, "a port")?),
        "cluster-heartbeat-ms" => settings.cluster_heartbeat_ms = Some(number(name, value, "milliseconds")?),
        // The fields of this object have already been flattened into separate settings.
        "proxies" => {}
        // Omit the value from the error because it may contain a password.
        "job-trace" => {
            let expected = gantry_monitoring::job_trace::InvalidTarget::EXPECTED;
            settings.job_trace = Some(value.parse().map_err(|_| bad(name, "…", expected))?);
        }
        "alert-rules" => settings.alert_rules = Some(value.into()),
        "alert-webhooks" if value.starts_with("http://") || value.starts_with("https://") => {
            settings.alert_webhooks.push(text());
        }
        "otlp-endpoint" if value.starts_with("http://") || value.starts_with("https://") => {
            settings.otlp_endpoint = Some(text());
        }
        "alert-webhooks" | "otlp-endpoint" => return Err(bad(name, value, "http://… or https://…")),
        "dashboard-listen" => {
            settings.dashboard.listen =
                Some(number(name, value, "an address with a port, such as 0.0.0.0:9321")?);
        }
        "dashboard-tls-cert" => settings.dashboard.tls_cert = Some(value.into()),
        "dashboard-tls-key" => settings.dashboard.tls_key = Some(value.into()),
        "dashboard-htpasswd" => settings.dashboard.htpasswd = Some(value.into()),
        _ if settings.registries.apply(name, value)? => {}
        _ if settings.defaults.apply(name, value)? => {}
        _ if settings.isolation.apply(name, value)? => {}
        _ if settings.plugins.apply(name, value)? || settings.cri.apply(name, value)? => {}
        _ if gc::apply(&mut settings.gc, name, value)? => {}
        _ if settings.http_ingress.apply(name, value)? || settings.fleet.apply(name, value)? => {}
        _ if settings.own_registry.apply(name.strip_prefix("registry-").unwrap_or(""), value)? => {}
        _ => match dockerd::otherwise(name, value) {
            Some(warning) => settings.warnings.extend(warning),
            None => return Err(SettingsError::UnknownSetting(name.to_owned())),
        },
    }
    Ok(())
}

/// Fills in the defaults that depend on other settings, and rejects invalid combinations of settings.
fn finish(settings: &mut Settings, tls: Tls) -> Result<(), SettingsError> {
    if settings.hosts.is_empty() {
        settings.hosts.push(Host::Unix(settings.usual_socket()));
    }
    if settings.isolation.selinux && !gantry_engine::selinux::is_present() {
        settings.isolation.selinux = false;
        settings.warnings.push("selinux-enabled has no effect: this host runs without SELinux".to_owned());
    }
    if let Some(delegated) =
        settings.delegated_cgroup.as_ref().filter(|_| settings.cgroup_parent == CGROUP_PARENT)
    {
        settings.cgroup_parent.clone_from(delegated);
    }
    settings.tls = match (tls.wanted, tls.ca, tls.cert, tls.key) {
        (false, ..) => None,
        (true, Some(ca), Some(cert), Some(key)) => Some(TlsFiles { ca, cert, key }),
        (true, ..) => return Err(SettingsError::IncompleteTls),
    };
    if let (None, Some(host)) =
        (&settings.tls, settings.hosts.iter().find(|host| matches!(host, Host::Tcp(_))))
    {
        return Err(SettingsError::TcpWithoutTls(host.to_string()));
    }
    settings.own_registry.check()?;
    settings.http_ingress.acme_dns.check(settings.http_ingress.acme_email.as_deref())?;
    gc::check(&settings.gc)?;
    settings.fleet.secret()?;
    settings.alert_rules.as_deref().map(rules::read).transpose()?;
    let dashboard = &settings.dashboard;
    let is_far = dashboard.listen.is_some_and(|address| !address.ip().is_loopback());
    if dashboard.tls_cert.is_some() != dashboard.tls_key.is_some() || is_far && dashboard.tls_cert.is_none() {
        return Err(SettingsError::DashboardWithoutTls);
    }
    settings.warnings.extend(logging::settle(&mut settings.log_driver, &mut settings.log_opts));
    let Defaults { bridge_ipv6, bridge_address6, bridge_range6, .. } = &settings.defaults;
    if !bridge_ipv6 && (bridge_address6.is_some() || bridge_range6.is_some()) {
        settings.warnings.push("bip6 and fixed-cidr-v6 have no effect without ipv6=true".to_owned());
    }
    let default = settings.default_runtime.as_str();
    let known = BUILTIN_RUNTIME_NAMES.contains(&default) || settings.runtimes.contains_key(default);
    if known { Ok(()) } else { Err(SettingsError::NoSuchRuntime(settings.default_runtime.clone())) }
}

fn bad(name: &str, value: &str, expected: &'static str) -> SettingsError {
    // The keys of repeatable settings differ from their flags, such as `labels` and `--label`.
    let name = match command().get_arguments().find(|arg| arg.get_id() == name).and_then(clap::Arg::get_long)
    {
        Some(flag) if flag != name => format!("--{flag} ({name:?} in daemon.json)"),
        _ => format!("--{name}"),
    };
    SettingsError::BadValue { name, value: value.to_owned(), expected }
}

fn host(value: &str) -> Result<Host, SettingsError> {
    if let Some(path) = value.strip_prefix("unix://") {
        return if path.starts_with('/') {
            Ok(Host::Unix(path.into()))
        } else {
            Err(bad("host", value, "unix:///absolute/path or tcp://address:port"))
        };
    }
    match value.strip_prefix("tcp://") {
        Some(address) if address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => {
            Ok(Host::Tcp(address.to_owned()))
        }
        _ => Err(bad("host", value, "unix:///absolute/path or tcp://address:port")),
    }
}

pub(crate) fn flag(name: &str, value: &str) -> Result<bool, SettingsError> {
    match value {
        "" | "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(bad(name, value, "true or false")),
    }
}

fn level(value: &str) -> Result<String, SettingsError> {
    match value {
        "error" | "warn" | "info" | "debug" | "trace" => Ok(value.to_owned()),
        "fatal" => Ok("error".to_owned()),
        _ => Err(bad("log-level", value, "error, warn, info, debug or trace")),
    }
}

fn format(value: &str) -> Result<LogFormat, SettingsError> {
    match value {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err(bad("log-format", value, "text or json")),
    }
}

pub(crate) fn number<T: std::str::FromStr>(
    name: &str,
    value: &str,
    expected: &'static str,
) -> Result<T, SettingsError> {
    value.parse().map_err(|_| bad(name, value, expected))
}

fn firewall_mode(name: &str, value: &str) -> Result<FirewallMode, SettingsError> {
    match value {
        "enforce" => Ok(FirewallMode::Enforce),
        "bypass" => Ok(FirewallMode::Bypass),
        "unmanaged" => Ok(FirewallMode::Unmanaged),
        _ => Err(bad(name, value, "enforce, bypass or unmanaged")),
    }
}

/// Parses a duration. Also accepts days, such as `30d`.
pub(crate) fn age(name: &str, value: &str) -> Result<std::time::Duration, SettingsError> {
    let days = value.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
    match days {
        Some(days) => Ok(std::time::Duration::from_secs(u64::from(days) * 24 * 3600)),
        None => gantry_model::duration::parse(value)
            .map_err(|_| bad(name, value, "a duration such as 30d, 12h or 0s")),
    }
}

fn pair<'a>(name: &str, value: &'a str, expected: &'static str) -> Result<(&'a str, &'a str), SettingsError> {
    value.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| bad(name, value, expected))
}

/// Parses a size in bytes.
pub(crate) fn bytes(name: &str, value: &str) -> Result<u64, SettingsError> {
    gantry_model::size::parse(value).map_err(|_| bad(name, value, "a size such as 64m or 1.5g"))
}

/// Parses `base=10.10.0.0/16,size=24`.
fn pool(value: &str) -> Result<Pool, SettingsError> {
    let expected = "base=10.10.0.0/16,size=24";
    let name = "default-address-pool";
    let (mut base, mut size) = (None, None);
    for part in value.split(',') {
        match pair(name, part, expected)? {
            ("base", cidr) => base = Some(cidr.to_owned()),
            ("size", bits) => size = Some(number::<u8>(name, bits, expected)?),
            _ => return Err(bad(name, value, expected)),
        }
    }
    match (base, size) {
        (Some(base), Some(size)) if size <= if base.contains(':') { 128 } else { 32 } => {
            Ok(Pool { base, size })
        }
        _ => Err(bad(name, value, expected)),
    }
}

#[cfg(test)]
mod tests;
