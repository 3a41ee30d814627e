//! Settings of dockerd (28.5) that Gantry does not have, so that an existing daemon.json can be used
//! unchanged. A value is accepted if it requests what Gantry does anyway. For others, a warning says what
//! Gantry does instead.

use super::flags::{option, switch};
use clap::Arg;

/// A key of daemon.json, the values that request what Gantry does anyway (`*` means all), and what Gantry
/// does instead of other values.
type Row = (&'static str, &'static [&'static str], &'static str);

const NO_CONTAINERD: &str = "there is no containerd";
const THROUGH_BRIDGE: &str = "containers leave the default network through its bridge";
const RAFT: &str = "elections go by --cluster-heartbeat-ms";
const REALTIME: &str = "real-time slices are for containers (--cpu-rt-runtime), the parent cgroup has none";

const ROWS: &[Row] = &[
    ("allow-direct-routing", &["false"], "containers' own addresses are reached from this machine only"),
    ("allow-nondistributable-artifacts", &["*"], ""),
    ("api-cors-header", &[], "the API sends no CORS headers: put a reverse proxy before it"),
    ("bridge", &[], "the default network keeps its own bridge"),
    ("builder", &[], "the build cache is collected by age and size, as the key gc says"),
    ("containerd", &[], NO_CONTAINERD),
    ("containerd-namespace", &["moby"], NO_CONTAINERD),
    ("containerd-plugin-namespace", &["plugins.moby"], NO_CONTAINERD),
    ("cpu-rt-period", &["0"], REALTIME),
    ("cpu-rt-runtime", &["0"], REALTIME),
    ("cri-containerd", &["false"], NO_CONTAINERD),
    ("default-gateway", &[], THROUGH_BRIDGE),
    ("default-gateway-v6", &[], THROUGH_BRIDGE),
    ("default-init", &["docker-init"], "name the init by its whole path with init-path"),
    ("deprecated-key-path", &["*"], ""),
    (
        "exec-opts",
        &["native.cgroupdriver=cgroupfs"],
        "Gantry makes containers' cgroups itself, beneath cgroup-parent",
    ),
    ("experimental", &["false"], "there are no experimental features"),
    ("ip-forward", &["true"], "forwarding is switched on: containers' networks need it"),
    ("ip-forward-no-drop", &["*"], ""),
    ("ip6tables", &["*"], ""),
    ("iptables", &["true"], "containers' networks need their rules, which are made in a table of their own"),
    ("live-restore", &["true"], "containers always live on while the daemon is away"),
    ("max-concurrent-downloads", &["3"], "Gantry decides how many layers are loaded at a time"),
    ("max-concurrent-uploads", &["5"], "Gantry decides how many layers are sent at a time"),
    (
        "max-download-attempts",
        &["5"],
        "a download is tried again as long as the registry's answers give hope",
    ),
    ("network-control-plane-mtu", &["0", "1500"], "managers speak over TCP, whose packets fit by themselves"),
    ("network-diagnostic-port", &["0"], "there is no such server: `gantry doctor` looks at networks"),
    ("raw-logs", &["*"], ""),
    ("resolv-conf", &["/etc/resolv.conf"], "containers follow the node's /etc/resolv.conf"),
    ("restart", &["*"], ""),
    ("rootless", &["false"], "the daemon does without root when an ordinary user starts it"),
    ("shutdown-timeout", &[], "containers are not stopped with the daemon"),
    ("storage-driver", &["overlay2", "overlayfs"], "layers are folders that overlayfs joins"),
    (
        "storage-opts",
        &["overlay2.override_kernel_check=true"],
        "each container gets its own size, by --storage-opt",
    ),
    ("swarm-raft-election-tick", &["0", "10"], RAFT),
    ("swarm-raft-heartbeat-tick", &["0", "1"], RAFT),
    ("userland-proxy", &["*"], ""),
    ("userland-proxy-path", &["*"], ""),
    ("features", &["containerd-snapshotter=true"], "there is no such feature to switch on"),
];

/// The warning for a setting, if there is one. The outer `None` means that dockerd has no such setting, or
/// that Gantry itself has it.
pub(super) fn otherwise(name: &str, value: &str) -> Option<Option<String>> {
    let (_, fine, instead) = ROWS.iter().find(|(key, ..)| *key == name)?;
    let asks_for_nothing = value.is_empty() || (name == "features" && value.ends_with("=false"));
    let served = asks_for_nothing || fine.iter().any(|known| *known == "*" || *known == value);
    Some((!served).then(|| format!("{name}={value} has no effect: {instead}")))
}

/// Returns dockerd's flags for these settings. They are accepted, but not listed in the help.
pub(super) fn flags() -> impl Iterator<Item = Arg> {
    let flag = |key: &'static str| match key {
        // The first two are among Gantry's own flags. The third exists only in daemon.json.
        "bridge" | "features" | "builder" => None,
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
        | "userland-proxy" => Some(switch(key, "")),
        "restart" => Some(switch(key, "").short('r')),
        "storage-driver" => Some(option(key, "VALUE", "").short('s')),
        "containerd-plugin-namespace" => Some(option("containerd-plugins-namespace", "VALUE", "").id(key)),
        "exec-opts" | "storage-opts" => Some(option(key.trim_end_matches('s'), "VALUE", "").id(key)),
        _ => Some(option(key, "VALUE", "")),
    };
    ROWS.iter().filter_map(move |(key, ..)| Some(flag(key)?.hide(true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_for_what_happens_anyway_hears_nothing() {
        assert_eq!(otherwise("exec-opts", "native.cgroupdriver=cgroupfs"), Some(None));
        assert_eq!(otherwise("features", "windows-dns-proxy=false"), Some(None));
        assert_eq!(otherwise("userland-proxy", "false"), Some(None));
        assert_eq!(otherwise("data-root", "/x"), None);
        let told = otherwise("default-gateway", "10.0.0.1").unwrap().unwrap();
        assert_eq!(told, format!("default-gateway=10.0.0.1 has no effect: {THROUGH_BRIDGE}"));
    }
}
