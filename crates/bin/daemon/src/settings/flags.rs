//! The flags of `gantry daemon`.
//!
//! Each flag has the id of its key in daemon.json, so flags and keys are applied by the same code.

use super::{Pair, SettingsError, dockerd, embedded_registry};
use clap::{Arg, ArgAction, Command};

/// Returns a flag with a value. It may be repeated.
pub(crate) fn option(long: &str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(long.to_owned())
        .long(long.to_owned())
        .value_name(value)
        .help(help)
        .action(ArgAction::Append)
        .allow_hyphen_values(true)
}

/// Returns a boolean flag. As in Docker, it takes a value only after `=`.
pub(crate) fn switch(long: &str, help: &'static str) -> Arg {
    option(long, "BOOL", help)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .allow_hyphen_values(false)
}

/// Parses a command line into ids and values, in the order in which they were given.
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

/// Returns the command line of `gantry daemon`.
pub(super) fn command() -> Command {
    let sections = [
        ("Storage and configuration", storage()),
        ("API and monitoring", api()),
        ("Containers", containers()),
        ("Networks", networks()),
        ("Registries", registries()),
        ("Built-in registry", embedded_registry::flags("registry-")),
        ("Plugins (docs/plugins.md)", plugins()),
        ("HTTP ingress (docs/front-door.md)", http_ingress()),
        ("Cluster", cluster()),
        ("systemd (docs/install.md)", systemd()),
        ("Logging", logging()),
    ];
    let command = Command::new("gantry daemon")
        .override_usage("gantry daemon [OPTIONS]")
        .about("Run the node daemon, which serves the Docker Engine API. Without root, it uses XDG_DATA_HOME and XDG_RUNTIME_DIR")
        .version(env!("CARGO_PKG_VERSION"))
        .disable_version_flag(true)
        .arg(Arg::new("version").short('v').long("version").action(ArgAction::Version).help("Print the version"))
        .args(dockerd::flags());
    sections
        .into_iter()
        .fold(command, |command, (heading, flags)| command.next_help_heading(heading).args(flags))
}

fn storage() -> Vec<Arg> {
    vec![
        option("data-root", "DIR", "Directory for persistent state [default: /var/lib/gantry]").short('g'),
        option("run-root", "DIR", "Directory for state that ends with a reboot [default: /run/gantry]")
            .visible_alias("exec-root"),
        option("pidfile", "FILE", "Write the process id to this file").short('p'),
        option(
            "config-file",
            "FILE",
            "Configuration file with the keys of Docker's daemon.json [default: /etc/gantry/daemon.json; rootless: ~/.config/gantry/daemon.json]",
        ),
        option(
            "gc",
            "KEY=VALUE",
            "Garbage collection, repeatable: high=85, low=80, image-age=90d, keep-labels=KEY[=VALUE], enabled=false and more (docs/disk.md)",
        ),
        option("feature", "NAME=BOOL", "Enable or disable a feature, repeatable").id("features"),
        switch("validate", "Validate the flags and the configuration file, and exit"),
    ]
}

fn api() -> Vec<Arg> {
    vec![
        option(
            "host",
            "ADDRESS",
            "unix:///path or tcp://address:port, repeatable [default: unix:///run/gantry.sock]",
        )
        .short('H')
        .id("hosts"),
        option("group", "NAME", "Group that may use the Unix socket [default: docker]").short('G'),
        switch("tlsverify", "Use TLS and require client certificates. TCP needs this").alias("tls"),
        option("tlscacert", "FILE", "CA certificate for clients"),
        option("tlscert", "FILE", "TLS certificate of the daemon"),
        option("tlskey", "FILE", "TLS key of the daemon"),
        option("metrics-addr", "ADDRESS", "Serve Prometheus metrics at this address"),
        option(
            "otlp-endpoint",
            "URL",
            "Send logs and traces to an OpenTelemetry collector (OTLP over HTTP, JSON)",
        ),
        option("alert-webhook", "URL", "Send alerts in Alertmanager's format, repeatable")
            .id("alert-webhooks"),
        option("alert-rules", "FILE", "Alert rules and thresholds, reloaded on change (docs/panel.md)"),
        option(
            "job-trace",
            "FILE|URL",
            "On a manager, write job events as JSON lines or to postgres://… (docs/jobs.md)",
        ),
        option("dashboard-listen", "ADDRESS", "Serve the dashboard at this address; see `gantry dashboard`"),
        option(
            "dashboard-tls-cert",
            "FILE",
            "TLS certificate of the dashboard; required except on a loopback address",
        ),
        option("dashboard-tls-key", "FILE", "TLS key of the dashboard"),
        option("dashboard-htpasswd", "FILE", "Users of the dashboard, in the format of htpasswd -B"),
    ]
}

fn containers() -> Vec<Arg> {
    vec![
        option("add-runtime", "NAME=PATH", "Register an OCI runtime, repeatable").id("runtimes"),
        option("default-runtime", "NAME", "Default OCI runtime [default: gantry-runtime, also called runc]"),
        option("runtime-path", "FILE", "The gantry-runtime executable [default: next to this one]"),
        option("cgroup-parent", "NAME", "Parent cgroup of all containers [default: gantry]"),
        switch("init", "Run an init process in every container"),
        option("init-path", "FILE", "Statically linked init program"),
        option("criu", "FILE", "The criu executable for live migration [default: from PATH]"),
        option("cdi-spec-dir", "DIR", "Directory with CDI specifications, repeatable").id("cdi-spec-dirs"),
        option("default-ulimit", "NAME=SOFT[:HARD]", "Default ulimit, repeatable").id("default-ulimits"),
        option("default-shm-size", "SIZE", "Default size of /dev/shm [default: 64m]"),
        option("stop-timeout", "SECONDS", "Time between the stop signal and SIGKILL [default: 10]"),
        switch("no-new-privileges", "Set no-new-privileges for containers by default"),
        option(
            "seccomp-profile",
            "FILE",
            "Default seccomp profile, or builtin or unconfined [default: builtin]",
        ),
        option(
            "userns-remap",
            "USER[:GROUP]",
            "Map container ids to this user's range in /etc/subuid, or `default` (docs/isolation.md)",
        ),
        switch("selinux-enabled", "Give containers SELinux labels with separate categories"),
        option("default-ipc-mode", "MODE", "private or shareable [default: private]"),
        option("default-cgroupns-mode", "MODE", "private or host"),
        option(
            "log-driver",
            "NAME",
            "json-file, local, none, journald, syslog, fluentd, gelf, splunk, or a plugin [default: json-file]",
        ),
        option("log-opt", "KEY=VALUE", "Option of the log driver, repeatable").id("log-opts"),
    ]
}

fn networks() -> Vec<Arg> {
    vec![
        option("dns", "ADDRESS", "DNS server for containers, repeatable"),
        option("dns-opt", "OPTION", "DNS option for containers, repeatable")
            .alias("dns-option")
            .id("dns-opts"),
        option("dns-search", "DOMAIN", "DNS search domain for containers, repeatable"),
        option("mtu", "BYTES", "MTU of bridges [default: that of the uplink]"),
        option("bridge", "none", "Create no default bridge").short('b'),
        option("bip", "CIDR", "IPv4 address of the default bridge"),
        option("fixed-cidr", "CIDR", "Part of its subnet from which containers get addresses"),
        switch("ipv6", "Enable IPv6 on the default bridge"),
        option("bip6", "CIDR", "IPv6 address of the default bridge"),
        option("fixed-cidr-v6", "CIDR", "Part of its IPv6 subnet from which containers get addresses"),
        switch("icc", "Allow traffic between containers on the default bridge [default: true]"),
        switch("ip-masq", "Masquerade traffic from the default bridge [default: true]"),
        option("ip", "ADDRESS", "Default address for published ports [default: 0.0.0.0]"),
        option("host-gateway-ip", "ADDRESS", "Address of host-gateway in --add-host, once per IP family")
            .id("host-gateway-ips"),
        option("default-network-opt", "DRIVER=KEY=VALUE", "Default option of new networks, repeatable")
            .id("default-network-opts"),
        option(
            "default-address-pool",
            "base=CIDR,size=BITS",
            "Pool for the subnets of new networks, repeatable",
        )
        .id("default-address-pools"),
        option("nft-table", "NAME", "Name of the nftables tables [default: gantry]"),
        option("vxlan-port", "PORT", "UDP port of overlay networks [default: 4789]"),
    ]
}

fn registries() -> Vec<Arg> {
    vec![
        option("insecure-registry", "HOST|CIDR", "Allow HTTP or an invalid certificate, repeatable")
            .id("insecure-registries"),
        option("registry-mirror", "URL", "Mirror of Docker Hub, repeatable").id("registry-mirrors"),
        option(
            "signature-policy",
            "FILE",
            "Signatures that images need, read for each pull (docs/signatures.md)",
        ),
        option(
            "certs-dir",
            "DIR",
            "Has a directory HOST[:PORT] per registry, with CAs (*.crt) and client certificates (NAME.cert, NAME.key), repeatable [default: /etc/gantry/certs.d, /etc/docker/certs.d]",
        ),
        option("http-proxy", "URL", "Overrides HTTP_PROXY"),
        option("https-proxy", "URL", "Overrides HTTPS_PROXY"),
        option("no-proxy", "LIST", "Overrides NO_PROXY"),
    ]
}

fn plugins() -> Vec<Arg> {
    vec![
        option("authorization-plugin", "NAME", "Authorization plugin for each request and response, repeatable").id("authorization-plugins"),
        option("plugin-dir", "DIR", "Directory with plugin sockets and spec files, repeatable [default: /etc/gantry/plugins, /run/docker/plugins, /etc/docker/plugins, /usr/lib/docker/plugins]").id("plugin-dirs"),
        option("plugin-timeout", "SECONDS", "Timeout for calls to plugins [default: 120]"),
    ]
}

fn http_ingress() -> Vec<Arg> {
    vec![
        option(
            "http-ingress-listen",
            "ADDRESS",
            "Address for HTTP requests to services with a hostname, or off [default: [::]:80]",
        ),
        option(
            "http-ingress-tls-listen",
            "ADDRESS",
            "Address for HTTPS requests, or off [default: [::]:443]",
        ),
        option("http-ingress-access-log", "FILE", "Write an access log to this file"),
        option("acme-email", "ADDRESS", "Order and renew certificates, with this contact address"),
        option("acme-server", "URL", "ACME directory; its CA may be in --certs-dir [default: Let's Encrypt]"),
    ]
}

fn cluster() -> Vec<Arg> {
    vec![
        option("node-name", "NAME", "Hostname of this node in the cluster"),
        option("default-addr", "ADDRESS", "Default advertise address, or an interface")
            .aliases(["default-advertise-addr", "swarm-default-advertise-addr"]),
        option(
            "node-generic-resource",
            "KIND=NUMBER|NAME",
            "Resource that tasks can reserve, repeatable (docs/devices.md)",
        )
        .id("node-generic-resources"),
        option(
            "network-rate",
            "[LINK=]RATE",
            "Bandwidth of the node's link, for QoS classes (docs/classes.md)",
        ),
        option(
            "cluster-heartbeat-ms",
            "MS",
            "Heartbeat interval, which also sets the election timeout (for tests)",
        ),
        option("label", "KEY=VALUE", "Label of this daemon, repeatable").id("labels"),
    ]
}

fn systemd() -> Vec<Arg> {
    vec![
        option(
            "delegated-cgroup",
            "PATH",
            "Cgroup for processes that outlive the daemon: containers, their monitors, the resolver and the router",
        ),
        switch("handover", "Move such processes of a stopped daemon there, and exit"),
        switch("halt", "Stop all containers as at a shutdown, and exit. The daemon must not be running"),
    ]
}

fn logging() -> Vec<Arg> {
    vec![
        switch("debug", "Same as --log-level debug").short('D'),
        option("log-level", "LEVEL", "error, warn, info, debug or trace [default: info]").short('l'),
        option("log-format", "FORMAT", "text or json [default: text]"),
    ]
}

/// Whether daemon.json may have this key.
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
