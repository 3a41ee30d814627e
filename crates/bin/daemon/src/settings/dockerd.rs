//! Accepts the dockerd 28.5 settings that Gantry does not implement, so that an existing `daemon.json` works
//! unchanged. Values that match Gantry's behavior are accepted silently. Other values produce a warning that
//! explains the difference.

use clap::{Arg, ArgAction, ArgMatches};

/// Describes a setting that only dockerd implements. The fields are:
///
/// 1. The setting's `daemon.json` key.
/// 2. The values that Gantry accepts without a warning. `*` matches any value.
/// 3. The explanation to include in the warning about any other value.
type Row = (&'static str, &'static [&'static str], &'static str);

const NO_CONTAINERD: &str = "Gantry does not use containerd";
const THROUGH_BRIDGE: &str =
    "the gateway of the default network is always the address of that network's bridge";
const RAFT: &str = "election timing is derived from --cluster-heartbeat-ms";
const REALTIME: &str =
    "real-time CPU budgets are set per container (--cpu-rt-runtime), not on the parent cgroup";

const ROWS: &[Row] = &[
    ("allow-direct-routing", &["false"], "container addresses are reachable only from this host"),
    ("allow-nondistributable-artifacts", &["*"], ""),
    (
        "api-cors-header",
        &[],
        "the API does not send CORS headers. To add CORS headers, put a reverse proxy in front of the API",
    ),
    ("bridge", &[], "the default network always uses a bridge that Gantry creates"),
    ("builder", &[], "use the `gc` setting instead to limit the age and size of the build cache"),
    ("containerd", &[], NO_CONTAINERD),
    ("containerd-namespace", &["moby"], NO_CONTAINERD),
    ("containerd-plugin-namespace", &["plugins.moby"], NO_CONTAINERD),
    ("cpu-rt-period", &["0"], REALTIME),
    ("cpu-rt-runtime", &["0"], REALTIME),
    ("cri-containerd", &["false"], NO_CONTAINERD),
    ("default-gateway", &[], THROUGH_BRIDGE),
    ("default-gateway-v6", &[], THROUGH_BRIDGE),
    ("default-init", &["docker-init"], "set init-path to the full path of the init executable"),
    ("deprecated-key-path", &["*"], ""),
    (
        "exec-opts",
        &["native.cgroupdriver=cgroupfs"],
        "Gantry manages container cgroups directly, under cgroup-parent",
    ),
    ("experimental", &["false"], "there are no experimental features"),
    ("ip-forward", &["true"], "IP forwarding is always enabled because container networks require it"),
    ("ip-forward-no-drop", &["*"], ""),
    ("ip6tables", &["*"], ""),
    (
        "iptables",
        &["true"],
        "Gantry always creates firewall rules because container networks require them. To keep Gantry \
         from changing the host's own firewall, set host-firewall to unmanaged",
    ),
    ("live-restore", &["true"], "containers always keep running while the daemon is down"),
    ("max-concurrent-downloads", &["3"], "download concurrency is not configurable"),
    ("max-concurrent-uploads", &["5"], "upload concurrency is not configurable"),
    ("max-download-attempts", &["5"], "downloads are retried automatically on transient registry errors"),
    ("network-control-plane-mtu", &["0", "1500"], "the control plane uses TCP, which adapts to the path MTU"),
    (
        "network-diagnostic-port",
        &["0"],
        "there is no diagnostic server; use `gantry doctor` to check networks",
    ),
    ("raw-logs", &["*"], ""),
    ("resolv-conf", &["/etc/resolv.conf"], "containers use the node's /etc/resolv.conf"),
    ("restart", &["*"], ""),
    ("rootless", &["false"], "rootless mode is enabled automatically when a non-root user starts the daemon"),
    ("shutdown-timeout", &[], "containers are not stopped with the daemon"),
    ("storage-driver", &["overlay2", "overlayfs"], "Gantry always uses overlayfs"),
    (
        "storage-opts",
        &["overlay2.override_kernel_check=true"],
        "size limits are set per container with --storage-opt",
    ),
    ("swarm-raft-election-tick", &["0", "10"], RAFT),
    ("swarm-raft-heartbeat-tick", &["0", "1"], RAFT),
    ("userland-proxy", &["*"], ""),
    ("userland-proxy-path", &["*"], ""),
    ("features", &["containerd-snapshotter=true"], "this feature is not supported"),
];

/// Returns a warning if Gantry does not behave as the value of a dockerd setting requests.
pub(super) fn warning(key: &str, value: &str) -> Option<String> {
    let (_, accepted, reason) = ROWS.iter().find(|row| row.0 == key)?;
    let is_accepted = value.is_empty() || accepted.iter().any(|known| *known == "*" || *known == value);
    (!is_accepted).then(|| format!("{key}={value} has no effect: {reason}"))
}

/// Returns dockerd's flags for these settings, hidden from the help.
pub(super) fn flags() -> impl Iterator<Item = Arg> {
    keys().map(|key| {
        let arg = Arg::new(key).long(key).hide(true).action(ArgAction::Append);
        match key {
            "allow-direct-routing"
            | "cri-containerd"
            | "experimental"
            | "ip-forward"
            | "ip-forward-no-drop"
            | "ip6tables"
            | "iptables"
            | "live-restore"
            | "raw-logs"
            | "rootless"
            | "userland-proxy" => arg.value_parser(clap::value_parser!(bool)),
            "restart" => arg.short('r').value_parser(clap::value_parser!(bool)),
            "storage-driver" => arg.short('s'),
            "containerd-plugin-namespace" => arg.long("containerd-plugins-namespace"),
            "exec-opts" | "storage-opts" => arg.long(key.trim_end_matches('s')),
            _ => arg,
        }
    })
}

/// Returns the keys and values of the [`flags`] that were given.
pub(super) fn values(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    let values =
        |key| matches.get_raw(key).into_iter().flatten().map(move |it| (key, it.display().to_string()));
    keys().flat_map(values).collect()
}

/// Gantry has `bridge` and `features` too, with fewer values.
fn keys() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|row| row.0).filter(|key| !["bridge", "features"].contains(key))
}
