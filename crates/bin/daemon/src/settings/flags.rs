//! The flags of `gantry daemon`.
//!
//! Each flag's clap ID is its `daemon.json` key, so the same code applies flags and keys.

use super::{Pair, SettingsError, dockerd, embedded_registry};
use clap::{Arg, ArgAction, Command};

/// Flags that are valid only on the command line, because they select the daemon's mode or configuration
/// file. They have no effect in `daemon.json`.
pub const FLAG_ONLY: [&str; 4] = ["config-file", "validate", "halt", "handover"];

/// Returns a repeatable flag that takes a value.
pub(crate) fn option(long: &str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(long.to_owned())
        .long(long.to_owned())
        .value_name(value)
        .help(help)
        .action(ArgAction::Append)
        .allow_hyphen_values(true)
}

/// Returns a boolean flag. As in Docker, an explicit value must be written as `--flag=VALUE`.
pub(crate) fn switch(long: &str, help: &'static str) -> Arg {
    option(long, "BOOL", help)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .allow_hyphen_values(false)
}

/// Parses a command line into flag IDs and values, preserving their order.
pub(crate) fn parse(command: Command, args: &[String]) -> Result<Vec<Pair>, SettingsError> {
    let matches = command.no_binary_name(true).try_get_matches_from(args)?;
    let mut pairs = Vec::new();
    for id in matches.ids().map(clap::Id::as_str) {
        let values = matches.try_get_many::<String>(id).into_iter().flatten().flatten();
        let indices = matches.indices_of(id).into_iter().flatten();
        pairs.extend(indices.zip(values).map(|(index, value)| (index, (id.to_owned(), value.clone()))));
    }
    pairs.sort();
    Ok(pairs.into_iter().map(|(_, pair)| pair).collect())
}

/// Returns the command-line definition of `gantry daemon`.
pub fn command() -> Command {
    let sections = [
        ("Storage and configuration", storage()),
        ("API and monitoring", api()),
        ("Containers", containers()),
        ("Networks", networks()),
        ("Registries", registries()),
        ("Built-in registry", embedded_registry::flags("registry-")),
        ("Plugins (docs/guides/plugins.md)", plugins()),
        ("Kubernetes and CNI (docs/guides/kubernetes.md)", super::cri::flags()),
        ("HTTP ingress (docs/guides/http-ingress.md)", http_ingress()),
        ("Cluster", cluster()),
        ("Fleet (docs/guides/self-forming-clusters.md)", super::fleet::flags()),
        ("systemd (docs/getting-started/installation.md)", systemd()),
        ("Logging", logging()),
    ];
    let command = Command::new("gantry daemon")
        .override_usage("gantry daemon [OPTIONS]\n       gantry cri [OPTIONS]")
        .about("Run the node daemon, which serves the Docker Engine API. `gantry cri` serves only Kubernetes' Container Runtime Interface. In rootless mode, state is stored under XDG_DATA_HOME and XDG_RUNTIME_DIR")
        .version(env!("CARGO_PKG_VERSION"))
        .after_help("Examples:\n  # Check daemon.json before restarting the daemon\n  gantry daemon --validate")
        .disable_version_flag(true)
        .arg(Arg::new("version").short('v').long("version").action(ArgAction::Version).help("Print version information and quit"))
        .args(dockerd::flags());
    sections
        .into_iter()
        .fold(command, |command, (heading, flags)| command.next_help_heading(heading).args(flags))
}

fn storage() -> Vec<Arg> {
    vec![
        option("data-root", "DIR", "Root directory of persistent state [default: /var/lib/gantry]")
            .short('g'),
        option(
            "run-root",
            "DIR",
            "Root directory for runtime state that does not survive a reboot [default: /run/gantry]",
        )
        .visible_alias("exec-root"),
        option("pidfile", "FILE", "Path to use for the daemon PID file").short('p'),
        option(
            "config-file",
            "FILE",
            "Daemon configuration file, in Docker's daemon.json format [default: /etc/gantry/daemon.json; \
             rootless: ~/.config/gantry/daemon.json]",
        ),
        option(
            "gc",
            "KEY=VALUE",
            "Set a garbage collection option, such as high=85, low=80, image-age=90d, \
             keep-labels=KEY[=VALUE] or enabled=false. May be repeated (docs/guides/garbage-collection.md)",
        ),
        option("feature", "NAME=BOOL", "Enable or disable a daemon feature (buildkit or cdi), repeatable")
            .id("features"),
        switch("validate", "Validate the daemon configuration and exit"),
    ]
}

fn api() -> Vec<Arg> {
    vec![
        option(
            "host",
            "ADDRESS",
            "Address on which to serve the API (unix:///path or tcp://address:port), repeatable [default: \
             unix:///run/gantry.sock]",
        )
        .short('H')
        .id("hosts"),
        option("group", "NAME", "Group that may access the API's Unix socket [default: docker]").short('G'),
        switch(
            "tlsverify",
            "Use TLS for the API and verify client certificates (required for TCP addresses)",
        )
        .alias("tls"),
        option("tlscacert", "FILE", "Path to the CA certificate used to verify API clients"),
        option("tlscert", "FILE", "Path to the API's TLS certificate"),
        option("tlskey", "FILE", "Path to the API's TLS key"),
        option("metrics-addr", "ADDRESS", "Address on which to serve Prometheus metrics"),
        option(
            "otlp-endpoint",
            "URL",
            "Send logs and traces to the OpenTelemetry collector at this URL, using OTLP over HTTP with \
             JSON encoding",
        ),
        option(
            "alert-webhook",
            "URL",
            "Send alerts to this webhook URL in Alertmanager format. May be repeated",
        )
        .id("alert-webhooks"),
        option(
            "alert-rules",
            "FILE",
            "Path to a file of alert rules and thresholds. The daemon reloads the file when the file \
             changes (docs/guides/alerts.md)",
        ),
        option(
            "job-trace",
            "FILE|URL",
            "If this node is a manager, write job events to this destination. Specify the path of a JSON \
             Lines file or a postgres:// URL (docs/guides/jobs.md)",
        ),
        option(
            "dashboard-listen",
            "ADDRESS",
            "Address on which to serve the dashboard (see also `gantry dashboard`)",
        ),
        option(
            "dashboard-tls-cert",
            "FILE",
            "Path to the dashboard's TLS certificate. Required unless the dashboard listens on a loopback \
             address",
        ),
        option("dashboard-tls-key", "FILE", "Path to the dashboard's TLS key"),
        option("dashboard-htpasswd", "FILE", "Path to an htpasswd file of dashboard users (htpasswd -B)"),
    ]
}

fn containers() -> Vec<Arg> {
    vec![
        option("add-runtime", "NAME=PATH", "Register an additional OCI compatible runtime, repeatable")
            .id("runtimes"),
        option(
            "default-runtime",
            "NAME",
            "Default OCI runtime for containers. The name runc is an alias for gantry-runtime [default: \
             gantry-runtime]",
        ),
        option(
            "runtime-path",
            "FILE",
            "Path to the gantry-runtime executable [default: next to the gantry executable]",
        ),
        option("cgroup-parent", "NAME", "Parent cgroup for all containers [default: gantry]"),
        switch("init", "Run an init process in containers by default, to forward signals and reap processes"),
        option("init-path", "FILE", "Path to a statically linked init executable for containers"),
        option("criu", "FILE", "Path to the CRIU executable used for live migration [default: criu in PATH]"),
        option(
            "cdi-spec-dir",
            "DIR",
            "Directory of Container Device Interface (CDI) specifications, repeatable",
        )
        .id("cdi-spec-dirs"),
        option("default-ulimit", "NAME=SOFT[:HARD]", "Default ulimit for containers, repeatable")
            .id("default-ulimits"),
        option("default-shm-size", "SIZE", "Default size of /dev/shm for containers [default: 64m]"),
        option(
            "stop-timeout",
            "SECONDS",
            "Default number of seconds to wait after sending a container's stop signal before sending \
             SIGKILL [default: 10]",
        ),
        switch("no-new-privileges", "Set no-new-privileges by default for new containers"),
        option(
            "seccomp-profile",
            "FILE",
            "Default seccomp profile for containers: a file path, builtin or unconfined [default: builtin]",
        ),
        option(
            "userns-remap",
            "USER[:GROUP]",
            "Enable user namespace remapping, which maps container UIDs to this user's range in \
             /etc/subuid. Specify a user or `default` (docs/guides/isolation.md)",
        ),
        switch("selinux-enabled", "Enable SELinux support and give each container its own MCS categories"),
        option(
            "default-ipc-mode",
            "MODE",
            "Default IPC mode for containers: private or shareable [default: private]",
        ),
        option(
            "default-cgroupns-mode",
            "MODE",
            "Default cgroup namespace mode for containers: private or host",
        ),
        option(
            "log-driver",
            "NAME",
            "Default driver for container logs: json-file, local, none, journald, syslog, fluentd, gelf, \
             splunk or a plugin [default: json-file]",
        ),
        option("log-opt", "KEY=VALUE", "Default log driver option for containers, repeatable").id("log-opts"),
    ]
}

fn networks() -> Vec<Arg> {
    vec![
        option("dns", "ADDRESS", "DNS server for containers, repeatable"),
        option("dns-opt", "OPTION", "DNS option for containers, repeatable")
            .alias("dns-option")
            .id("dns-opts"),
        option("dns-search", "DOMAIN", "DNS search domain for containers, repeatable"),
        option("mtu", "BYTES", "MTU for bridge networks [default: the uplink's MTU]"),
        option("bridge", "none", "Set to none to disable the default bridge network").short('b'),
        option("bip", "CIDR", "IPv4 address of the default bridge"),
        option("fixed-cidr", "CIDR", "IPv4 range for container addresses on the default bridge network"),
        switch("ipv6", "Enable IPv6 on the default bridge"),
        option("bip6", "CIDR", "IPv6 address of the default bridge"),
        option("fixed-cidr-v6", "CIDR", "IPv6 range for container addresses on the default bridge network"),
        switch("icc", "Allow traffic between containers on the default bridge [default: true]"),
        switch("ip-masq", "Masquerade traffic from the default bridge [default: true]"),
        option(
            "ip",
            "ADDRESS",
            "Default host IP for ports published from the default bridge network [default: 0.0.0.0]",
        ),
        option(
            "host-gateway-ip",
            "ADDRESS",
            "IP address to substitute for the special value host-gateway in --add-host. Specify at most \
             one IPv4 address and one IPv6 address",
        )
        .id("host-gateway-ips"),
        option(
            "default-network-opt",
            "DRIVER=KEY=VALUE",
            "Default driver option for new networks, repeatable",
        )
        .id("default-network-opts"),
        option(
            "default-address-pool",
            "base=CIDR,size=BITS",
            "Address pool from which the subnets of new networks are allocated, repeatable",
        )
        .id("default-address-pools"),
        option(
            "host-firewall",
            "MODE",
            "How to work with the host's firewall: \"enforce\" applies its input rules to published ports, \
             \"bypass\" opens them to everyone as Docker does, and \"unmanaged\" leaves the firewall alone \
             (docs/guides/firewalls.md) [default: enforce]",
        ),
        option("nft-table", "NAME", "Name of the nftables tables that the daemon manages [default: gantry]"),
        option("vxlan-port", "PORT", "UDP port for VXLAN traffic on overlay networks [default: 4789]"),
    ]
}

fn registries() -> Vec<Arg> {
    vec![
        option(
            "insecure-registry",
            "HOST|CIDR",
            "Allow connections to this registry over plain HTTP or without certificate verification. May \
             be repeated",
        )
        .id("insecure-registries"),
        option("registry-mirror", "URL", "URL of a Docker Hub mirror, repeatable").id("registry-mirrors"),
        option(
            "credential-helper",
            "HOST=NAME",
            "Get the credentials for tasks' pulls from a registry from the program docker-credential-NAME, repeatable",
        )
        .id("credential-helpers"),
        option(
            "signature-policy",
            "FILE",
            "Path to the image signature policy, reloaded on every pull (docs/guides/image-signatures.md)",
        ),
        option(
            "certs-dir",
            "DIR",
            "Directory of registry certificates, with one subdirectory named HOST[:PORT] per registry. A \
             subdirectory holds CA certificates (*.crt) and client certificates (NAME.cert, NAME.key). May \
             be repeated [default: /etc/gantry/certs.d, /etc/docker/certs.d]",
        ),
        option("http-proxy", "URL", "Proxy URL for outgoing HTTP traffic (overrides HTTP_PROXY)"),
        option("https-proxy", "URL", "Proxy URL for outgoing HTTPS traffic (overrides HTTPS_PROXY)"),
        option(
            "no-proxy",
            "LIST",
            "Comma-separated list of hosts or IP addresses for which the proxy is skipped (overrides \
             NO_PROXY)",
        ),
    ]
}

fn plugins() -> Vec<Arg> {
    vec![
        option("authorization-plugin", "NAME", "Authorization plugin that checks every API request and response, repeatable").id("authorization-plugins"),
        option("plugin-dir", "DIR", "Directory with plugin sockets and spec files, repeatable [default: /etc/gantry/plugins, /run/docker/plugins, /etc/docker/plugins, /usr/lib/docker/plugins]").id("plugin-dirs"),
        option("plugin-timeout", "SECONDS", "Timeout in seconds for plugin calls [default: 120]"),
    ]
}

fn http_ingress() -> Vec<Arg> {
    vec![
        option(
            "http-ingress-listen",
            "ADDRESS",
            "Address on which the HTTP ingress accepts plain HTTP requests. Specify 'off' to disable this \
             listener [default: [::]:80]",
        ),
        option(
            "http-ingress-tls-listen",
            "ADDRESS",
            "Address on which the HTTP ingress accepts HTTPS requests. Specify 'off' to disable this \
             listener [default: [::]:443]",
        ),
        option("http-ingress-access-log", "FILE", "Path to the HTTP ingress access log"),
        option(
            "acme-email",
            "ADDRESS",
            "Contact email for the ACME account. Setting this flag enables automatic certificate issuance \
             and renewal",
        ),
        option(
            "acme-server",
            "URL",
            "ACME directory URL. If the ACME server uses a private CA, add the CA certificate to the \
             certificate directory (see --certs-dir) [default: Let's Encrypt]",
        ),
        option(
            "acme-dns-server",
            "HOST[:PORT]",
            "DNS server that accepts RFC 2136 updates for DNS-01 challenges, which wildcard certificates \
             require (docs/guides/wildcard-certificates.md)",
        ),
        option(
            "acme-dns-key-file",
            "FILE",
            "File with the TSIG key for --acme-dns-server: the output of tsig-keygen, or \
             ALGORITHM:NAME:BASE64",
        ),
        option(
            "acme-dns-hook",
            "FILE",
            "Executable that changes DNS records for DNS-01 challenges, instead of --acme-dns-server. Its \
             arguments are 'present' or 'cleanup', the record's name, and its value",
        ),
        option(
            "acme-dns-resolver",
            "IP[:PORT]",
            "Resolver for finding the zone and name servers of a DNS-01 challenge, repeatable [default: \
             from /etc/resolv.conf]",
        )
        .id("acme-dns-resolvers"),
        option(
            "acme-dns-propagation-timeout",
            "DURATION",
            "Maximum time to wait until all name servers of the zone serve a DNS-01 challenge record. \
             Specify 0s to skip the check [default: 2m]",
        ),
    ]
}

fn cluster() -> Vec<Arg> {
    vec![
        option("node-name", "NAME", "Hostname of this node in the cluster"),
        option(
            "default-addr",
            "ADDRESS",
            "Default IP address or interface to advertise to other cluster nodes",
        )
        .aliases(["default-advertise-addr", "swarm-default-advertise-addr"]),
        option(
            "node-generic-resource",
            "KIND=NUMBER|NAME",
            "Advertise a user-defined resource on this node so that tasks can reserve the resource. May be \
             repeated (docs/guides/devices.md)",
        )
        .id("node-generic-resources"),
        option(
            "network-rate",
            "[LINK=]RATE",
            "Bandwidth of the node's network link. QoS classes reserve their guaranteed bandwidth from \
             this total (docs/guides/qos-classes.md)",
        ),
        option(
            "cluster-heartbeat-ms",
            "MS",
            "Cluster heartbeat interval in milliseconds. The election timeout is derived from this \
             interval. Intended for testing",
        ),
        option("label", "KEY=VALUE", "Set a key=value label on the daemon, repeatable").id("labels"),
    ]
}

fn systemd() -> Vec<Arg> {
    vec![
        option(
            "delegated-cgroup",
            "PATH",
            "Cgroup for the processes that keep running when the daemon stops (containers, container \
             monitors, the DNS resolver and the reverse proxy)",
        ),
        switch(
            "handover",
            "Move helper processes into the cgroup given by --delegated-cgroup, then exit. Use this flag \
             after the daemon has stopped",
        ),
        switch(
            "halt",
            "Stop all containers as if the host were shutting down, then exit. The daemon must not be \
             running",
        ),
    ]
}

fn logging() -> Vec<Arg> {
    vec![
        switch("debug", "Enable debug logging (same as --log-level debug)").short('D'),
        option("log-level", "LEVEL", "Daemon log level: error, warn, info, debug or trace [default: info]")
            .short('l'),
        option("log-format", "FORMAT", "Daemon log format: text or json [default: text]"),
    ]
}

/// Returns whether `key` is a valid `daemon.json` key.
pub(super) fn known(key: &str) -> bool {
    let (mut settings, mut tls) = (super::Settings::default(), super::Tls::default());
    !matches!(super::apply(&mut settings, &mut tls, key, ""), Err(SettingsError::UnknownSetting(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_is_a_setting() {
        command().debug_assert();
        for id in command().get_arguments().map(|flag| flag.get_id().as_str()).filter(|id| *id != "version") {
            assert!(known(id), "{id}");
        }
    }

    #[test]
    fn flags_keep_their_order() {
        let args =
            ["-l", "warn", "-D", "--icc=false", "--label", "a=b", "--log-level=error"].map(str::to_owned);
        let pairs: Vec<String> =
            parse(command(), &args).unwrap().into_iter().map(|(id, value)| format!("{id}={value}")).collect();
        assert_eq!(pairs, ["log-level=warn", "debug=true", "icc=false", "labels=a=b", "log-level=error"]);
    }
}
