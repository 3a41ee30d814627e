//! Encrypted overlay networks and clusters. They use wireguard-go if the kernel lacks WireGuard.

use super::networks::{assert_data_path, put_behind_nat};
use super::{await_answer, await_output, connects, eventually, join, service_on, standalone, with_image};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full, require};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

pub const CASES: &[Case<()>] = &[
    case("an encrypted network sends no plaintext and accepts none", encrypted_network),
    full("an encrypted cluster fails closed and recovers within two seconds", encrypted_cluster)
        .serial()
        .requires(uses_wireguard_go),
    full("connections survive the rotation of WireGuard keys", key_rotation),
    full("workers behind outbound-only NAT join an encrypted cluster", outbound_only_nat),
    full("a node without WireGuard reports the cause", missing_wireguard).requires(uses_wireguard_go),
    full("an encrypted cluster works across 80 ms", two_sites),
];

/// The sample server repeats this in its responses.
const PLAINTEXT: &str = "client=";

fn uses_wireguard_go() -> Result<(), &'static str> {
    let created = Command::new("unshare").args("--net ip link add wg type wireguard".split(' ')).output();
    require(created.is_ok_and(|output| !output.status.success()), "needs a kernel without WireGuard")
}

/// A capture of the packets between node 1 and node 2.
struct Capture(Child, std::path::PathBuf);

impl Capture {
    fn start(nodes: &Nodes) -> Self {
        let (mut tcpdump, file) = (Command::new("tcpdump"), nodes.path("capture"));
        tcpdump.args(["-i", "eth0", "-Z", "root", "-U", "--immediate-mode", "-w"]).arg(&file);
        tcpdump.arg(format!("ip and not host {}", nodes.outside_address())).stderr(Stdio::piped());
        let mut child = nodes.spawn_on(2, tcpdump);
        let mut line = String::new();
        BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(line.contains("listening on"), "{line}");
        Self(child, file)
    }

    fn contains(&self, text: &str) -> bool {
        std::fs::read(&self.1).unwrap().windows(text.len()).any(|bytes| bytes == text.as_bytes())
    }

    /// Describes the packets that match a tcpdump filter.
    fn packets(&self, filter: &str) -> Vec<String> {
        let output =
            Command::new("tcpdump").args(["-nq", "-Z", "root", "-r"]).arg(&self.1).arg(filter).output();
        output.unwrap().stdout.lines().map(Result::unwrap).collect()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn encrypted_network(_: &()) {
    let nodes = with_image(Nodes::up(2));
    nodes.isolate_wireguard_sockets();
    let docker = nodes.docker(1);
    let capture = Capture::start(&nodes);
    for (network, flags, is_encrypted) in [("private", "--opt encrypted", true), ("plain", "", false)] {
        docker.ok(&format!("network create -d overlay --attachable {flags} {network}"));
        service_on(&nodes, 2, network, &format!("--network {network}"));
        docker.ok(&format!("run -d --name client-{network} --network {network} {IMAGE}"));
        let client = format!("client-{network}");
        eventually(network, || connects(&nodes, 1, &client, &format!("{network}:80")));
        assert!(
            docker.ok(&format!("exec {client} /sample-server get http://{network}/")).contains(PLAINTEXT)
        );
        docker.ok(&format!("exec {client} ping -c 1 -s 4000 tasks.{network}"));
        if is_encrypted {
            eventually("the capture has WireGuard packets", || {
                capture.packets("udp port 7947 and greater 1000").len() >= 4
            });
            assert!(!capture.contains(PLAINTEXT));
        } else {
            eventually("the capture shows unencrypted traffic", || capture.contains(PLAINTEXT));
        }

        // Send VXLAN packets with the network's ID from outside Gantry, and count what the task receives.
        let task = nodes.container_of(network).1;
        let inspect = |field| {
            nodes
                .docker(2)
                .ok(&format!("inspect -f {{{{.NetworkSettings.Networks.{network}.{field}}}}} {task}"))
        };
        let (address, mac) = (inspect("IPAddress"), inspect("MacAddress"));
        let vni = nodes.sh(2, &format!("ip -o route get {address} | sed 's/.* dev gov\\([0-9]*\\).*/\\1/'"));
        let datagrams = || {
            let counters = nodes.docker(2).ok(&format!("exec {task} cat /proc/net/snmp"));
            counters
                .lines()
                .rfind(|line| line.starts_with("Udp: "))
                .unwrap()
                .split(' ')
                .nth(2)
                .unwrap()
                .to_owned()
        };
        let before = datagrams();
        let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
        socket
            .send_to(&vxlan_datagram(vni.parse().unwrap(), &mac, &address), (nodes.address(2), 4789))
            .unwrap();
        if is_encrypted {
            assert_eq!(datagrams(), before);
        } else {
            eventually("the same packet reaches an unencrypted network", || datagrams() != before);
        }
    }
    nodes.sh(
        2,
        "nft 'table ip block { chain in { type filter hook input priority 0; udp dport 7947 drop; }; }'",
    );
    await_output(&nodes, 1, "node ls", "Open UDP port 7947");
}

/// Builds a VXLAN packet (RFC 7348) with an empty UDP datagram for a closed port of `address`.
fn vxlan_datagram(vni: u32, mac: &str, address: &str) -> Vec<u8> {
    let mac: Vec<u8> = mac.split(':').map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    let [a, b, c, d] = address.parse::<std::net::Ipv4Addr>().unwrap().octets();
    let mut ip = [0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0, a, b, c, 250, a, b, c, d];
    let sum: u32 = ip.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1])).sum();
    ip[10..12].copy_from_slice(&(!((sum + (sum >> 16)) as u16)).to_be_bytes());
    let (header, udp) = ([[8, 0, 0, 0], (vni << 8).to_be_bytes()].concat(), [0, 9, 0, 9, 0, 8, 0, 0]);
    [&header[..], &mac, &[2, 0, 0, 0, 0, 1, 8, 0], &ip, &udp].concat()
}

fn cluster(count: usize) -> Nodes {
    let nodes = standalone(count);
    nodes.isolate_wireguard_sockets();
    nodes.cli(1).ok("swarm init --encrypt");
    nodes
}

/// Kills the process that listens on the WireGuard port of a node.
fn kill_wireguard(nodes: &Nodes, number: usize) {
    nodes.sh(number, "kill -9 $(ss -Hlunp sport 7947 | sed -n '1s/.*pid=\\([0-9]*\\).*/\\1/p')");
}

fn encrypted_cluster(_: &()) {
    let nodes = cluster(2);
    let capture = Capture::start(&nodes);
    join(&nodes, 2, "worker", "");
    assert_data_path(&nodes, 2);
    let address = format!("{}:8080", nodes.address(1));
    let answers =
        || acceptance::request::get_within(Duration::from_millis(100), &address, "web", "/").is_ok();
    for number in [2, 1] {
        kill_wireguard(&nodes, number);
        let start = Instant::now();
        eventually("traffic resumes", answers);
        assert!(start.elapsed() < Duration::from_secs(2), "{:?}", start.elapsed());
    }

    nodes.kill_daemon(1);
    await_answer(&nodes, 1, 8080, "web");
    kill_wireguard(&nodes, 1);
    nodes.sh(1, "nft flush chain inet gantry forward");
    assert!(!answers());
    nodes.start_daemon(1);
    await_answer(&nodes, 1, 8080, "web");
    await_answer(&nodes, 1, 80, "web.test");
    assert!(!capture.packets("udp port 7947").is_empty());
    assert_eq!(capture.packets("not (udp port 7947 or tcp port 2377 or icmp)"), [""; 0]);
    assert!(!capture.contains(PLAINTEXT));
}

fn missing_wireguard(_: &()) {
    let nodes = cluster(2);
    assert!(nodes.cli(1).ok("info").contains("Data Path Encryption: WireGuard"));
    nodes.sh(2, "mount --bind /dev/null /usr/bin/wireguard-go");
    join(&nodes, 2, "worker", "");
    await_output(
        &nodes,
        1,
        "node ls",
        &format!(
            "node {} gets no new tasks on encrypted networks: WireGuard: failed to start",
            nodes.hostname(2)
        ),
    );
    await_output(&nodes, 2, "doctor", "FAIL  traffic WireGuard");
    nodes.sh(2, "umount /usr/bin/wireguard-go");
    eventually("the warnings are gone", || nodes.gantry(1, &["node", "ls"]).err.is_empty());
    assert_data_path(&nodes, 2);
}

fn key_rotation(_: &()) {
    let nodes = cluster(2);
    join(&nodes, 2, "worker", "");
    let place = format!("--constraint node.hostname=={}", nodes.hostname(2));
    let create = format!(
        "service create -d --no-resolve-image --name echo -p 7000:7000 {place} {IMAGE} nc -ll -p 7000 -e cat"
    );
    nodes.docker(1).ok(&create);
    acceptance::cluster::running(&nodes, 1, "echo", 1);
    eventually("the port opens", || super::is_open(&nodes, 1, 7000));
    let mut stream = std::net::TcpStream::connect((nodes.address(1), 7000)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
    let mut echo = || stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])).expect("an echo");
    let keys = || {
        let nodes = nodes.docker(1).list("nodes").unwrap();
        nodes
            .iter()
            .map(|node| node["Description"]["Engine"]["GantryWireGuardKey"].to_string())
            .collect::<Vec<_>>()
    };
    let before = keys();
    // A node whose daemon is stopped cannot learn new keys, so its peers must keep theirs.
    nodes.kill_daemon(2);
    nodes.cli(1).ok("swarm ca --rotate --detach");
    await_output(&nodes, 1, "node ls --format {{.TLSStatus}}", "Ready");
    assert_eq!(keys(), before);
    echo();
    nodes.start_daemon(2);
    eventually("all keys are replaced", || {
        echo();
        keys().iter().all(|key| !before.contains(key))
    });
    await_output(&nodes, 1, "doctor", "carries packets");
    echo();

    let before = keys();
    nodes.docker(2).ok("swarm leave");
    join(&nodes, 2, "worker", "");
    assert_eq!(keys().iter().filter(|key| !before.contains(key)).count(), 1, "a node joins with a new key");
}

fn outbound_only_nat(_: &()) {
    let nodes = cluster(4);
    super::stop_node(&nodes, 4);
    for number in [2, 3] {
        put_behind_nat(&nodes, number, 4, false);
        join(&nodes, number, "worker", "");
    }
    assert_data_path(&nodes, 2);
    await_output(&nodes, 1, "doctor", "both nodes are behind NAT");
    service_on(&nodes, 3, "other", "-p 8081:80");
    await_answer(&nodes, 1, 8081, "other");
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    await_answer(&nodes, 1, 8080, "web");
}

fn two_sites(_: &()) {
    let nodes = cluster(3);
    for number in [2, 3] {
        join(&nodes, number, "manager", "");
    }
    let far = nodes.hostname(3);
    nodes.cli(1).ok(&format!("fault create distance --target node={far} --latency 80ms --for 10m"));
    eventually("the round trip takes 80 ms", || {
        let ping =
            nodes.sh(1, &format!("ping -c 1 {} | sed -n 's/.*time=\\([0-9]*\\).*/\\1/p'", nodes.address(3)));
        ping.parse().is_ok_and(|milliseconds: u32| milliseconds >= 80)
    });
    assert_data_path(&nodes, 3);
    nodes.docker(3).ok("swarm ca --rotate --quiet");
    await_answer(&nodes, 2, 8080, "web");
    assert_eq!(nodes.docker(3).ok("node ls --format {{.Status}}"), "Ready\nReady\nReady");
}
