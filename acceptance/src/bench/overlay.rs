//! Compares the throughput of an encrypted overlay network with a hand-made VXLAN over the same WireGuard
//! implementation, and that of an unencrypted one with the older `gantry` binary at `GANTRY_BEFORE`, if set.

use super::table;
use crate::cluster::{WAIT_TIMEOUT, running};
use crate::nodes::{IMAGE, Nodes, Setup};
use crate::wait;

const ROUNDS: usize = 15;

/// A sender container on node 1, and the address of a receiver on node 2.
struct Path<'n> {
    nodes: &'n Nodes,
    sender: String,
    receiver: String,
}

impl<'n> Path<'n> {
    fn new(nodes: &'n Nodes, network: &str, receiver: &str) -> Self {
        let (docker, sender) = (nodes.docker(1), format!("from-{network}"));
        let place = format!("--network {network} --constraint node.hostname=={}", nodes.hostname(2));
        let sink = format!("{IMAGE} /sample-server sink 9000");
        docker.ok(&format!("service create -d --no-resolve-image --name to-{network} {place} {sink}"));
        running(nodes, 1, &format!("to-{network}"), 1);
        docker.ok(&format!("run -d --name {sender} --network {network} {IMAGE} sleep 3600"));
        let receiver = format!("{receiver}:9000");
        wait::until(&format!("{receiver} accepts connections"), WAIT_TIMEOUT, || {
            let answer = docker.try_run(["exec", &sender, "/sample-server", "connects", &receiver, "1"]);
            wait::that(answer.code == 0, answer.err)
        });
        Self { nodes, sender, receiver }
    }

    fn overlay(nodes: &'n Nodes, name: &str, flags: &str) -> Self {
        nodes.docker(1).ok(&format!("network create -d overlay --attachable {flags} {name}"));
        Self::new(nodes, name, &format!("tasks.to-{name}"))
    }

    /// Connects the nodes' own network namespaces, without bridges, veth pairs or firewall rules.
    fn hand_made(nodes: &'n Nodes) -> Self {
        let key = |number| nodes.path(&format!("key{number}")).display().to_string();
        for number in [1, 2] {
            nodes.sh(number, &format!("umask 077; wg genkey > {}", key(number)));
        }
        for (own, peer) in [(1, 2), (2, 1)] {
            let (private, other, endpoint) = (key(own), key(peer), nodes.address(peer));
            let script = format!(
                "ip link add wg0 type wireguard || wireguard-go wg0 > /dev/null 2>&1
                 wg set wg0 listen-port 51820 private-key {private} peer $(wg pubkey < {other}) \
                    endpoint {endpoint}:51820 allowed-ips 10.250.0.{peer}
                 ip address add 10.250.0.{own}/24 dev wg0; ip link set wg0 mtu 1440 up
                 ip link add vx0 mtu 1390 up type vxlan id 1 remote 10.250.0.{peer} dstport 4790
                 ip address add 10.251.0.{own}/24 dev vx0"
            );
            nodes.sh(own, &script);
        }
        Self::new(nodes, "host", "10.251.0.2")
    }

    fn gigabits_per_second(&self) -> Result<f64, String> {
        let command = format!("exec {} /sample-server blast {} 2", self.sender, self.receiver);
        let output = self.nodes.docker(1).ok(&command);
        output.parse().map_err(|error| format!("{command}: {error}: {output}"))
    }
}

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = prepared(Nodes::up(2));
    let encrypted = Path::overlay(&nodes, "private", "--opt encrypted");
    let mut rows = vec![compare("encrypted, against hand-made", [Path::hand_made(&nodes), encrypted])?];
    if let Some(before) = std::env::var_os("GANTRY_BEFORE") {
        let before = prepared(Setup::new(2).run_by(before.into()).up());
        let paths = [&before, &nodes].map(|nodes| Path::overlay(nodes, "plain", ""));
        rows.push(compare("unencrypted, against the older build", paths)?);
    }
    println!("one TCP connection between two nodes, {ROUNDS} rounds in turn, medians");
    table(&["overlay network", "baseline Gbit/s", "Gantry Gbit/s", "ratio"], &rows);
    Ok(())
}

fn prepared(nodes: Nodes) -> Nodes {
    nodes.isolate_wireguard_sockets();
    (1..=2).for_each(|number| nodes.import_quick_to_stop(number));
    nodes
}

fn compare(title: &str, paths: [Path; 2]) -> Result<Vec<String>, String> {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (path, rates) in paths.iter().zip(&mut rates) {
            rates.push(path.gigabits_per_second()?);
        }
    }
    let [baseline, own] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    });
    Ok(vec![
        title.to_owned(),
        format!("{baseline:.2}"),
        format!("{own:.2}"),
        format!("{:.2}", own / baseline),
    ])
}
