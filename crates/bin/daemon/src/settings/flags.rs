//! The command line of `gantry daemon`.

use super::{Pair, SettingsError};

/// Printed by `gantry daemon --help`.
pub const USAGE: &str = "\
Usage: gantry daemon [FLAGS]

Runs the node daemon: the Docker Engine API over containers, images, networks and the cluster.
An ordinary user gets one without root, in the folders of XDG_DATA_HOME and XDG_RUNTIME_DIR (docs/isolation.md).

Where it keeps things
      --data-root DIR              Durable state (default /var/lib/gantry)
      --run-root DIR               State that ends with a reboot (default /run/gantry); also --exec-root
      --pidfile FILE               Write the process id there
      --config-file FILE           JSON with the keys of Docker's daemon.json; a warning at the start names those without effect
                                   (default /etc/gantry/daemon.json; without root ~/.config/gantry/daemon.json)
      --gc KEY=VALUE               When what nothing uses is removed, repeatable: high=85, low=80, image-age=90d,
                                   keep-labels=KEY[=VALUE], enabled=false and more (docs/disk.md)
      --validate                   Read flags and file, say whether they are right, and end

The API
  -H, --host ADDRESS               unix:///path or tcp://address:port, repeatable (default unix:///run/gantry.sock)
  -G, --group NAME                 Group that may use the unix socket (default docker)
      --tlsverify                  TCP needs this: clients must show a certificate
      --tlscacert FILE             CA of the clients
      --tlscert FILE               Certificate of the daemon
      --tlskey FILE                Its key
      --metrics-addr ADDRESS       Tell Prometheus the figures of this node there, too
      --otlp-endpoint URL          Send logs of daemon and containers, and traces of requests, to OpenTelemetry (OTLP, JSON)
      --alert-webhook URL          Tell this address what needs attention, as Alertmanager does, repeatable
      --alert-rules FILE           Other limits and rules of alerts, read anew when the file changes (docs/panel.md)
      --job-trace FILE|URL         On a manager: write the events of jobs as lines of JSON, or to postgres://… (docs/jobs.md)
      --dashboard-listen ADDRESS   Serve the dashboard at this address; see `gantry dashboard`
      --dashboard-tls-cert FILE    Its certificate; required unless the address is a loopback address
      --dashboard-tls-key FILE     Its private key
      --dashboard-htpasswd FILE    Its users, in the format of htpasswd -B

Containers
      --add-runtime NAME=PATH      Another OCI runtime, repeatable
      --default-runtime NAME       Runtime of containers that name none (default gantry-runtime, also called runc)
      --runtime-path FILE          The gantry-runtime executable (default: beside this one)
      --cgroup-parent NAME         Parent cgroup of all containers (default gantry)
      --init                       Give every container an init
      --init-path FILE             Static init to use
      --criu FILE                  The criu that moves tasks (default: from PATH)
      --default-ulimit NAME=SOFT[:HARD]  Limit of containers that set none, repeatable
      --default-shm-size SIZE      Size of /dev/shm (default 64m)
      --stop-timeout SECONDS       Time between stop signal and SIGKILL (default 10)
      --no-new-privileges          No process of a container gains privileges by exec
      --seccomp-profile FILE       System call filter of containers that name none; or builtin (default), unconfined
      --userns-remap USER[:GROUP]  Containers get the ids that /etc/subuid gives to this user; or default (docs/isolation.md)
      --selinux-enabled            Containers get labels of SELinux, each with categories of its own
      --default-ipc-mode MODE      private (default) or shareable; also --default-cgroupns-mode private or host
      --log-driver NAME            json-file (default), local, none, journald, syslog, fluentd, gelf, splunk, or a plug-in
      --log-opt KEY=VALUE          Option of the log driver, such as max-size, tag or syslog-address

Networks
      --dns ADDRESS                DNS server of containers, repeatable; also --dns-opt, --dns-search
      --mtu BYTES                  MTU of bridges (default: of the uplink)
  -b, --bridge none                No default bridge: containers in the default network get no interface
      --bip CIDR                   Address of the default bridge
      --fixed-cidr CIDR            Part of its subnet from which containers get addresses
      --ipv6                       IPv6 there, too; with --bip6 CIDR and --fixed-cidr-v6 CIDR
      --icc=false                  No traffic between containers there; --ip-masq=false: theirs keeps its address outside
      --ip ADDRESS                 Where ports are published from there (default 0.0.0.0)
      --host-gateway-ip ADDRESS    What host-gateway means in --add-host, once for each IP family
      --default-network-opt DRIVER=KEY=VALUE  Option of new networks, repeatable
      --default-address-pool base=CIDR,size=BITS  Where new networks get their subnets, repeatable
      --nft-table NAME             Name of the nftables tables (default gantry)
      --vxlan-port PORT            UDP port of overlay networks (default 4789)

Registries
      --insecure-registry HOST     May have an invalid certificate or speak http, repeatable; also CIDRs
      --registry-mirror URL        Asked before Docker Hub, repeatable
      --signature-policy FILE      Whose signatures images need, read anew for each pull (docs/signatures.md)
      --certs-dir DIR              Has for each registry a folder HOST[:PORT] with its CA (*.crt) and this node's certificate
                                   (NAME.cert, NAME.key); repeatable (default /etc/gantry/certs.d, /etc/docker/certs.d)
      --http-proxy, --https-proxy URL, --no-proxy LIST  In place of the variables HTTP_PROXY, HTTPS_PROXY, NO_PROXY
      --registry-listen ADDRESS    Serve Gantry's own registry from <data-root>/registry; with its flags (see
                                   `gantry registry --help`), --registry-tls-cert, --registry-htpasswd and so on

Plug-ins (docs/plugins.md)
      --authorization-plugin NAME  Ask this plug-in about each request and each answer, repeatable
      --plugin-dir DIR             Has sockets and specification files of plug-ins; repeatable (default /etc/gantry/plugins,
                                   /run/docker/plugins, /etc/docker/plugins, /usr/lib/docker/plugins)
      --plugin-timeout SECONDS     How long a plug-in may take for an answer (default 120)

HTTP ingress (docs/front-door.md)
      --http-ingress-listen ADDRESS      Address for HTTP requests to services with a hostname (default [::]:80), or off
      --http-ingress-tls-listen ADDRESS  Address for HTTPS requests (default [::]:443), or off
      --http-ingress-access-log FILE     Write an access log to this file
      --acme-email ADDRESS         Order certificates for these hosts, renew them, and give this address to the ACME server
      --acme-server URL            Its directory (default: that of Let's Encrypt). Its own CA may be in --certs-dir

The cluster
      --node-name NAME             Host name of this node in the cluster
      --default-addr ADDRESS       Address of this node for other nodes, when the user gives none
      --node-generic-resource KIND=NUMBER|NAME  What tasks can reserve here, repeatable (docs/devices.md)
      --network-rate [LINK=]RATE   What the node's link carries, so that classes can promise parts of it (docs/classes.md)
      --cluster-heartbeat-ms MS    Pace of heartbeats and elections (for tests)
      --label KEY=VALUE            Label of this daemon, repeatable

Under systemd (docs/install.md)
      --delegated-cgroup PATH      Cgroup for all that outlives the daemon: containers, their monitors, resolver and router
      --handover                   Move such processes of a daemon that has ended there, and end
      --halt                       Stop all containers as at a shutdown of the machine, and end. No daemon may run

Logs
  -D, --debug                      Same as --log-level debug
  -l, --log-level LEVEL            error, warn, info (default), debug, trace
      --log-format FORMAT          text (default) or json
  -h, --help                       Print this
  -v, --version                    Print the version
";

/// The parsed command line.
pub(super) enum ParsedArgs {
    Help,
    Version,
    Pairs(Vec<Pair>),
}

/// Flags without a value.
const SWITCHES: [&str; 27] = [
    "halt",
    "handover",
    "allow-direct-routing",
    "cri-containerd",
    "icc",
    "ip-forward-no-drop",
    "ipv6",
    "no-new-privileges",
    "raw-logs",
    "restart",
    "rootless",
    "selinux-enabled",
    "validate",
    "tls",
    "tlsverify",
    "debug",
    "init",
    "live-restore",
    "experimental",
    "iptables",
    "ip6tables",
    "ip-forward",
    "ip-masq",
    "userland-proxy",
    "registry-anonymous-pull",
    "registry-no-redirect",
    "registry-read-only",
];

/// Flags whose key in daemon.json has another name (mostly the plural).
const RENAMED: [(&str, &str); 21] = [
    ("alert-webhook", "alert-webhooks"),
    ("authorization-plugin", "authorization-plugins"),
    ("cdi-spec-dir", "cdi-spec-dirs"),
    ("containerd-plugins-namespace", "containerd-plugin-namespace"),
    ("default-network-opt", "default-network-opts"),
    ("plugin-dir", "plugin-dirs"),
    ("exec-opt", "exec-opts"),
    ("feature", "features"),
    ("host-gateway-ip", "host-gateway-ips"),
    ("node-generic-resource", "node-generic-resources"),
    ("storage-opt", "storage-opts"),
    ("host", "hosts"),
    ("label", "labels"),
    ("add-runtime", "runtimes"),
    ("insecure-registry", "insecure-registries"),
    ("registry-mirror", "registry-mirrors"),
    ("dns-opt", "dns-opts"),
    ("dns-option", "dns-opts"),
    ("log-opt", "log-opts"),
    ("default-address-pool", "default-address-pools"),
    ("default-ulimit", "default-ulimits"),
];

pub(super) fn parse(args: &[String]) -> Result<ParsedArgs, SettingsError> {
    let mut pairs = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let (written, value) = match arg.split_once('=') {
            Some((name, value)) if arg.starts_with('-') => (name, Some(value.to_owned())),
            _ => (arg.as_str(), None),
        };
        let (name, value) = match (written, value) {
            ("-h" | "--help", _) => return Ok(ParsedArgs::Help),
            ("-v" | "--version", _) => return Ok(ParsedArgs::Version),
            ("-D", value) => ("debug", value.or_else(|| Some("true".to_owned()))),
            ("-H", value) => ("hosts", value),
            ("-l", value) => ("log-level", value),
            ("-p", value) => ("pidfile", value),
            ("-g", value) => ("data-root", value),
            ("-b", value) => ("bridge", value),
            ("-s", value) => ("storage-driver", value),
            ("-G", value) => ("group", value),
            ("-r", value) => ("restart", value),
            (long, value) => match long.strip_prefix("--") {
                Some(name) if !name.is_empty() => (name, value),
                _ if long.starts_with('-') => return Err(SettingsError::UnknownFlag(arg.clone())),
                _ => return Err(SettingsError::Operand(arg.clone())),
            },
        };
        let name = RENAMED.iter().find(|(flag, _)| *flag == name).map_or(name, |(_, key)| key);
        if !known(name) {
            return Err(SettingsError::UnknownFlag(written.to_owned()));
        }
        let value = match value {
            Some(value) => value,
            None if SWITCHES.contains(&name) => "true".to_owned(),
            None => args.next().cloned().ok_or_else(|| SettingsError::NoValue(written.to_owned()))?,
        };
        pairs.push((name.to_owned(), value));
    }
    Ok(ParsedArgs::Pairs(pairs))
}

/// Whether a flag exists. This is checked without its value, so that "unknown" is reported before "needs a
/// value".
pub(super) fn known(name: &str) -> bool {
    let mut settings = super::Settings::default();
    let mut tls = super::Tls::default();
    !matches!(super::apply(&mut settings, &mut tls, name, ""), Err(SettingsError::UnknownFlag(_)))
}
