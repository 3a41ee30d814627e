//! Detects leaks by comparing the containers, volumes, layers and networks on disk and in the kernel with
//! those that the daemon lists.

use acceptance::http;
use acceptance::nodes::Nodes;
use gantry_linux::netlink::Socket;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

type Names = BTreeSet<String>;

/// Returns the path at which the host sees the daemon's data directory.
pub fn data(nodes: &Nodes) -> PathBuf {
    format!("{}{}", nodes.root(1).display(), nodes.node(1).data.display()).into()
}

/// Lists a directory. A missing directory is treated as empty.
pub fn names(dir: &Path) -> Names {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Compares the daemon's state with the disk and kernel, and reports the first mismatch.
pub fn compare(nodes: &Nodes) -> Result<(), String> {
    let known = ListedObjects::ask(nodes);
    let node = nodes.node(1);
    let (data, run) = (&data(nodes), &node.run);
    let short = |all: &Names| all.iter().map(|id| id[..32].to_owned()).collect::<Names>();
    same("folders of containers", names(&data.join("containers")), &known.containers)?;
    same("root file systems", names(&data.join("images/containers")), &known.containers)?;
    same("folders of volumes", names(&data.join("volumes")), &known.volumes)?;
    // Extra layers are allowed: layers completed by an interrupted load or pull are kept for a retry until
    // pruned.
    let lost = known.layers.difference(&names(&data.join("images/layers"))).cloned().collect();
    same("lost layers", lost, &Names::new())?;
    for empty in ["leaving", "trash", "images/tmp", "images/trash"] {
        same(empty, names(&data.join(empty)), &Names::new())?;
    }
    same("trash of the run folder", names(&run.join("trash")), &Names::new())?;
    same("network namespaces", names(&run.join("network/netns")), &known.running)?;
    let sandboxes = known.running.iter().map(|id| format!("{id}.json")).collect();
    same("records of sandboxes", names(&run.join("network/sandboxes")), &sandboxes)?;
    let monitors = monitors(run);
    let of_containers = monitors.iter().filter_map(|dir| dir.strip_prefix("c/").map(str::to_owned)).collect();
    same("monitors", of_containers, &short(&known.running))?;
    let of_execs = monitors.iter().filter_map(|dir| dir.strip_prefix("x/").map(str::to_owned)).collect();
    same("folders of execs", names(&run.join("x")), &of_execs)?;
    let dirs: Names = names(&run.join("c")).difference(&short(&known.containers)).cloned().collect();
    same("run folders without a container", dirs, &Names::new())?;
    same("states of the runtime", names(&run.join("runtime/gantry-runtime")), &known.running)?;
    same("mounts", mounts(nodes, &node), &known.running)?;
    cgroups(&node.cgroup, &known.running)?;
    links(nodes, &known)
}

fn same(what: &str, found: Names, wanted: &Names) -> Result<(), String> {
    let more: Vec<_> = found.difference(wanted).collect();
    let less: Vec<_> = wanted.difference(&found).collect();
    if more.is_empty() && less.is_empty() {
        Ok(())
    } else {
        Err(format!("{what}: {more:?} belong to nothing, {less:?} are missing"))
    }
}

/// The objects that the daemon lists.
struct ListedObjects {
    containers: Names,
    /// Containers with a process, which therefore have a sandbox.
    running: Names,
    volumes: Names,
    /// Layer chain IDs.
    layers: Names,
    bridges: Names,
    endpoints: usize,
    ports: Names,
}

impl ListedObjects {
    fn ask(nodes: &Nodes) -> Self {
        let socket = nodes.docker(1).socket().to_owned();
        let get = |path: &str| http::request(&socket, "GET", path, "").json();
        let list = |value: Value| value.as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let all = list(get("/containers/json?all=1"));
        let running: Vec<&Value> = all.iter().filter(|c| c["State"] == "running").collect();
        let mut layers = Names::new();
        let images =
            list(get("/images/json?all=1")).into_iter().map(|i| format!("/images/{}/json", text(&i["Id"])));
        let roots = all.iter().map(|c| format!("/containers/{}/json", text(&c["Id"])));
        for path in images.chain(roots) {
            layers.extend(layers_in(&get(&path)["GraphDriver"]["Data"].to_string()));
        }
        let networks: Vec<Value> = list(get("/networks"))
            .iter()
            .filter(|network| network["Driver"] == "bridge")
            .map(|network| get(&format!("/networks/{}", text(&network["Id"]))))
            .collect();
        let bridge = |network: &Value| match network["Options"]["com.docker.network.bridge.name"].as_str() {
            Some(name) => name.to_owned(),
            None => format!("br-{}", &text(&network["Id"])[..12]),
        };
        let ports = running.iter().flat_map(|c| list(c["Ports"].clone()));
        Self {
            running: running.iter().map(|c| text(&c["Id"])).collect(),
            containers: all.iter().map(|c| text(&c["Id"])).collect(),
            volumes: list(get("/volumes")["Volumes"].clone()).iter().map(|v| text(&v["Name"])).collect(),
            layers,
            bridges: networks.iter().map(bridge).collect(),
            endpoints: networks
                .iter()
                .filter_map(|n| n["Containers"].as_object())
                .map(serde_json::Map::len)
                .sum(),
            ports: ports.filter_map(|port| Some(port["PublicPort"].as_u64()?.to_string())).collect(),
        }
    }
}

/// Extracts chain IDs from paths like `…/layers/0123…/diff`.
fn layers_in(text: &str) -> Names {
    text.split("/layers/").skip(1).filter_map(|rest| rest.get(..64)).map(str::to_owned).collect()
}

/// Returns the directories under `run` that have a running monitor.
fn monitors(run: &Path) -> Names {
    let processes = names(Path::new("/proc")).into_iter().filter(|name| name.parse::<u32>().is_ok());
    let directory = |pid: String| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        let words: Vec<&str> = line.split('\0').collect();
        let at = words.iter().position(|word| *word == "monitor")?;
        let dir = words[at + 1..].iter().find(|word| !word.starts_with("--"))?;
        let dir = Path::new(*dir).strip_prefix(run).ok()?.to_owned();
        Some(dir.to_string_lossy().into_owned())
    };
    processes.filter_map(directory).collect()
}

/// Returns the containers that have mounts under the node's directories in the daemon's mount namespace.
fn mounts(nodes: &Nodes, node: &gantry_cli::playground::Node) -> Names {
    let name = nodes.playground().name.clone();
    let status = gantry_cli::playground::status(&name).unwrap_or_else(|e| panic!("{e}"));
    let pid = status.first().and_then(|report| report.pid).unwrap_or_default();
    let text = std::fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap_or_default();
    let places = text.lines().filter_map(|line| line.split(' ').nth(4)).map(Path::new);
    let ours = places.filter(|place| place.starts_with(&node.data) || place.starts_with(&node.run));
    let ours = ours.filter(|place| *place != node.data);
    ours.map(|place| place.file_name().unwrap_or_default().to_string_lossy().into_owned()).collect()
}

fn cgroups(parent: &str, running: &Names) -> Result<(), String> {
    let hierarchies = gantry_linux::cgroup::Hierarchies::detect().map_err(|e| e.to_string())?;
    for hierarchy in hierarchies.iter() {
        let dir = hierarchy.mount.join(parent);
        let entries = std::fs::read_dir(&dir).into_iter().flatten().flatten();
        let found = entries.filter(|entry| entry.path().is_dir());
        let found: Names = found.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        let strays: Names = found.difference(running).cloned().collect();
        same(&format!("cgroups in {}", dir.display()), strays, &Names::new())?;
    }
    Ok(())
}

/// Compares the network interfaces and the packet filter of the node's network namespace.
fn links(nodes: &Nodes, known: &ListedObjects) -> Result<(), String> {
    let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let links = netns.run(|| Socket::route().and_then(|mut socket| socket.links()));
    let links = links.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    let bridges = links.iter().filter(|link| link.kind == "bridge").map(|link| link.name.clone()).collect();
    same("bridges", bridges, &known.bridges)?;
    let ends = links.iter().filter(|link| link.name.starts_with("veth")).count();
    if ends != known.endpoints {
        return Err(format!("{ends} links of containers for {} places in networks", known.endpoints));
    }
    let table = netns
        .run(|| std::process::Command::new("nft").args(["list", "map", "inet", "gantry", "ports"]).output());
    let table = table.map_err(|e| e.to_string())?.map_err(|e| format!("run nft (package nftables): {e}"))?;
    let table = String::from_utf8_lossy(&table.stdout).into_owned();
    let ports = table.split("tcp . ").skip(1).filter_map(|rest| rest.split(' ').next()).map(str::to_owned);
    same("published ports", ports.collect(), &known.ports)
}
