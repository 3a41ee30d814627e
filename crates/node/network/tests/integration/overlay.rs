//! Overlay networks, virtual addresses and the routing mesh on several nodes. Needs root.

mod mesh;

use crate::world::*;
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_model::id::{NetworkId, NodeId, ServiceId};
use gantry_model::network::NetworkSpec;
use gantry_model::overlay::*;
use gantry_network::{Attachment, Sandbox, SandboxSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

const NETWORK: &str = "overlaynet1";
const RESOLVER: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 11), 53);
const VIP: Ipv4Addr = Ipv4Addr::new(10, 9, 1, 2);

const VIP_6: Ipv6Addr = Ipv6Addr::new(0xfd09, 0, 0, 1, 0, 0, 0, 2);

fn ip(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 1, last)
}

fn six(last: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd09, 0, 0, 1, 0, 0, 0, last.into())
}

/// Returns a container's IPv4 and IPv6 addresses.
fn ips(last: u8) -> Vec<IpAddr> {
    vec![ip(last).into(), six(last).into()]
}

/// The cluster's state as a planner would send it. Containers are named by the last byte of their address,
/// and map to their node.
struct Cluster {
    members: BTreeMap<u8, usize>,
    backends: Vec<u8>,
    ports: Vec<IngressPort>,
    nodes: usize,
    /// The index of each real node, followed by those of simulated nodes.
    indexes: Vec<u16>,
    /// The family of the addresses at which the nodes reach one another.
    underlay: IpFamily,
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let indexes = (1..).take(nodes).collect();
        Self {
            members: BTreeMap::new(),
            backends: vec![],
            ports: vec![],
            nodes,
            indexes,
            underlay: IpFamily::V4,
        }
    }

    fn node_id(n: usize) -> NodeId {
        NodeId::parse(&format!("node{n}")).expect("id")
    }

    fn node_address(&self, n: usize) -> IpAddr {
        match self.underlay {
            IpFamily::V4 => node_address(n).into(),
            IpFamily::V6 => node_address_6(n).into(),
        }
    }

    fn state(&self, n: usize) -> OverlayState {
        let endpoint = |(last, node): (&u8, &usize)| OverlayEndpoint {
            addresses: ips(*last),
            node_address: self.node_address(*node),
            names: vec![format!("c{last}")],
            is_lost: None,
        };
        let service = ServiceVip {
            service_id: ServiceId::parse("s1").expect("id"),
            name: "web".into(),
            aliases: vec!["www".into()],
            vips: vec![VIP.into(), VIP_6.into()],
            backends: self.backends.iter().flat_map(|last| ips(*last)).collect(),
            leaving: vec![],
            hides_name: false,
            wakes: false,
        };
        let node = |(position, index): (usize, &u16)| {
            let n = position + 1;
            // Simulated nodes have addresses that nothing answers on.
            let [high, low] = index.to_be_bytes();
            let address = if n <= self.nodes { self.node_address(n) } else { [100, 64, high, low].into() };
            MeshNode::new(Self::node_id(n), format!("host{n}"), *index, address)
        };
        let mut nodes: Vec<MeshNode> = self.indexes.iter().enumerate().map(node).collect();
        nodes.sort_by_key(|node| node.index);
        OverlayState {
            node_id: Self::node_id(n),
            node_address: self.node_address(n),
            networks: vec![
                OverlayNetwork {
                    id: NetworkId::parse(NETWORK).expect("id"),
                    name: "my".into(),
                    team: None,
                    vni: 4097,
                    subnets: vec![Subnet::new(ip(0), 24), Subnet::new(six(0), 64)],
                    gateways: ips(1),
                    mtu: None,
                    internal: false,
                    encrypted: false,
                    ingress: false,
                    endpoints: self.members.iter().map(|member| endpoint(member).into()).collect(),
                    services: vec![service.into()],
                }
                .into(),
            ],
            ingress: Some(
                IngressState {
                    vni: 4096,
                    nodes: nodes.into_iter().map(Into::into).collect(),
                    ports: self.ports.clone(),
                    ..IngressState::default()
                }
                .into(),
            ),
        }
    }

    fn apply(&self, world: &World) {
        for n in 1..=self.nodes {
            world.node(n).networks().apply_overlay(self.state(n)).expect("apply");
        }
    }

    fn publish(&mut self, protocols: &[Transport]) {
        let tasks: Vec<IngressTask> = self
            .backends
            .iter()
            .map(|last| IngressTask { node: Self::node_id(self.members[last]), addresses: ips(*last) })
            .collect();
        self.ports = protocols
            .iter()
            .map(|protocol| IngressPort {
                published: 8080,
                protocol: *protocol,
                target: 80,
                host_ip: None,
                tasks: tasks.clone(),
                leaving: vec![],
                wakes: false,
            })
            .collect();
    }
}

fn container(world: &World, node: usize, last: u8) -> Sandbox {
    let name = format!("c{last}");
    let attachment = Attachment { network: "my".into(), addresses: ips(last), ..Attachment::default() };
    let spec = SandboxSpec {
        id: id(u32::from(last)),
        name: name.clone(),
        hostname: name,
        networks: vec![attachment],
        ..SandboxSpec::default()
    };
    world.node(node).networks().create_sandbox(spec).expect("create")
}

/// Creates three nodes, with containers 11, 12 and 13 on nodes 1, 2 and 3.
fn three() -> (World, Cluster, Vec<Sandbox>) {
    three_with(&[])
}

/// Creates the same cluster as [`three`], with the given sysctls on each node.
fn three_with(settings: &[(&str, &str)]) -> (World, Cluster, Vec<Sandbox>) {
    let world = World::open_with(3, settings);
    let mut cluster = Cluster::new(3);
    cluster.members = [(11, 1), (12, 2), (13, 3)].into();
    cluster.apply(&world);
    let sandboxes = [(1, 11), (2, 12), (3, 13)].map(|(node, last)| container(&world, node, last)).into();
    (world, cluster, sandboxes)
}

#[test]
fn nodes_that_know_each_other_by_ipv6_carry_both_families() {
    let world = World::open(3);
    let mut cluster = Cluster { underlay: IpFamily::V6, ..Cluster::new(3) };
    cluster.members = [(11, 1), (12, 2)].into();
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp]);
    cluster.apply(&world);
    let (asker, server) = (container(&world, 1, 11), container(&world, 2, 12));
    let _server = serve(&server.netns, 80, "c12");
    for to in ips(12).into_iter().chain([VIP.into(), VIP_6.into()]) {
        let from = if to.is_ipv4() { IpAddr::from(ip(11)) } else { six(11).into() };
        assert_eq!(within(&asker, || ask_tcp((to, 80))).expect("an answer"), format!("c12 {from}"));
    }
    // The tunnel's own headers are 20 bytes longer.
    let link = within(&asker, || Socket::route().and_then(|mut socket| socket.link("eth0")));
    assert_eq!(link.expect("look").expect("eth0").mtu, 1430);
    // Nodes 1 and 3 have no task.
    for n in [1, 3] {
        let answer = inside(&world.client, || ask_tcp((node_address(n), 8080)));
        assert_eq!(answer.expect("by IPv4"), format!("c12 {CLIENT}"));
        let answer = inside(&world.client, || ask_tcp((node_address_6(n), 8080)));
        assert_eq!(answer.expect("by IPv6"), format!("c12 {CLIENT_6}"));
    }
}

/// Sends requests until `expected` distinct responses have been seen, and returns them.
#[test]
fn the_mesh_works_among_ten_thousand_nodes() {
    let world = World::open(3);
    let real = [7, 5_000, 10_000];
    let indexes = real.into_iter().chain((1..10_000).filter(|index| !real.contains(index))).collect();
    let mut cluster = Cluster { indexes, members: [(11, 1), (13, 3)].into(), ..Cluster::new(3) };
    cluster.apply(&world);
    let _servers = [(1, 11), (3, 13)]
        .map(|(node, last)| serve(&container(&world, node, last).netns, 80, &format!("c{last}")));
    for task in [11, 13] {
        cluster.backends = vec![task];
        cluster.publish(&[Transport::Tcp]);
        // IPv6 would double the time that the test needs to create the routes.
        cluster.ports[0].tasks[0].addresses.truncate(1);
        cluster.apply(&world);
        for entry in 1..=3 {
            let answer = inside(&world.client, || ask_tcp((node_address(entry), 8080)));
            assert_eq!(answer.expect("an answer"), format!("c{task} {CLIENT}"), "through node {entry}");
        }
    }
    let probed = until("probes start", Duration::from_secs(10), || {
        Some(world.node(2).networks().probe_reports()).filter(|reports| !reports.is_empty())
    });
    assert_eq!(probed.len(), 2 * 32);
}

fn collect(
    what: &str,
    expected: usize,
    mut ask: impl FnMut() -> std::io::Result<String>,
) -> BTreeSet<String> {
    let mut answers = BTreeSet::new();
    for _ in 0..200 {
        answers.insert(ask().unwrap_or_else(|error| panic!("{what}: {error}")));
        if answers.len() == expected {
            return answers;
        }
    }
    panic!("{what}: only {answers:?}")
}

#[test]
fn containers_on_different_nodes_reach_each_other() {
    let (world, _cluster, c) = three();
    let _server = serve(&c[1].netns, 80, "c12");
    assert_eq!(within(&c[0], || ask_tcp((ip(12), 80))).expect("answer"), "c12 10.9.1.11");
    assert_eq!(within(&c[2], || ask_udp((ip(12), 80))).expect("answer"), "c12 10.9.1.13");
    let look = |name: &str| within(&c[0], || resolve(RESOLVER, name, 1)).expect("an answer");
    assert_eq!(look("c12"), (0, vec![vec![10, 9, 1, 12]]));
    let _outside = serve_in(&world.client, 80, "outside");
    assert_eq!(
        within(&c[0], || ask_tcp((CLIENT, 80))).expect("outside"),
        format!("outside {}", node_address(1))
    );
    let mtu =
        within(&c[0], || Socket::route().and_then(|mut s| s.link("eth0"))).expect("link").expect("eth0").mtu;
    assert_eq!(mtu, 1450);
    let large = vec![7; 1450 - 28];
    let server = within(&c[1], || UdpSocket::bind("0.0.0.0:99").expect("bind"));
    server.set_read_timeout(Some(Duration::from_secs(2))).expect("timeout");
    within(&c[0], || {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("bind");
        rustix::net::sockopt::set_ip_mtu_discover(&socket, rustix::net::sockopt::Ipv4PathMtuDiscovery::DO)
            .expect("DF");
        socket.send_to(&large, (ip(12), 99)).expect("send");
    });
    let mut buffer = [0; 2048];
    assert_eq!(server.recv(&mut buffer).expect("the largest packet arrives whole"), large.len());
}

#[test]
fn a_virtual_address_spreads_and_keeps_the_client() {
    virtual_address(&[]);
}

#[test]
fn a_virtual_address_needs_no_filter_in_bridges() {
    virtual_address(&[("net/bridge/bridge-nf-call-iptables", "0")]);
}

fn virtual_address(settings: &[(&str, &str)]) {
    let (world, mut cluster, c) = three_with(settings);
    cluster.backends = vec![11, 12, 13];
    cluster.apply(&world);
    let servers: Vec<Server> =
        (11..=13).map(|last| serve(&c[last - 11].netns, 80, &format!("c{last}"))).collect();
    for (client, from) in c.iter().zip(11..) {
        let expected: BTreeSet<String> = (11..=13).map(|last| format!("c{last} 10.9.1.{from}")).collect();
        assert_eq!(collect("TCP", 3, || within(client, || ask_tcp((VIP, 80)))), expected);
        assert_eq!(collect("UDP", 3, || within(client, || ask_udp((VIP, 80)))), expected);
    }
    for (client, from) in c.iter().zip(11..) {
        let expected: BTreeSet<String> = (11..=13).map(|last| format!("c{last} {}", six(from))).collect();
        assert_eq!(collect("TCP of IPv6", 3, || within(client, || ask_tcp((VIP_6, 80)))), expected);
        assert_eq!(collect("UDP of IPv6", 3, || within(client, || ask_udp((VIP_6, 80)))), expected);
    }
    let table = ruleset(&NetNs::open(&c[0].netns).expect("open"));
    assert!(table.contains("table ip gantry {") && table.contains("table ip6 gantry {"), "{table}");
    let look = |name: &str, kind| {
        let mut answer = within(&c[0], || resolve(RESOLVER, name, kind)).expect("an answer").1;
        answer.sort();
        answer
    };
    for name in ["web", "www"] {
        assert_eq!(look(name, 1), [VIP.octets().to_vec()]);
        assert_eq!(look(name, 28), [VIP_6.octets().to_vec()]);
    }
    for name in ["tasks.web", "tasks.www"] {
        assert_eq!(look(name, 1), [11, 12, 13].map(|last| vec![10, 9, 1, last]));
        assert_eq!(look(name, 28), [11, 12, 13].map(|last| six(last).octets().to_vec()));
    }
    let ping = within(&c[0], || std::process::Command::new("ping").args(["-c1", "-W2", "10.9.1.2"]).output());
    if let Ok(output) = ping {
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
    drop(servers);
}

#[test]
fn a_backend_that_goes_takes_its_connections_along() {
    let (world, mut cluster, c) = three();
    cluster.backends = vec![12, 13];
    cluster.apply(&world);
    let first = serve(&c[1].netns, 80, "c12");
    let _second = serve(&c[2].netns, 80, "c13");
    // A UDP client with one socket always reaches the same backend.
    let socket = within(&c[0], || UdpSocket::bind("0.0.0.0:0").expect("bind"));
    socket.connect((VIP, 80)).expect("connect");
    socket.set_read_timeout(Some(Duration::from_secs(2))).expect("timeout");
    let ask = || {
        socket.send(b"?").expect("send");
        let mut buffer = [0; 64];
        let len = socket.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..len]).into_owned())
    };
    let pinned = ask().expect("an answer");
    assert!((0..5).all(|_| ask().as_ref() == Some(&pinned)));
    drop(first);
    let (gone, other) = if pinned.starts_with("c12") { (12, 13) } else { (13, 12) };
    let _server = (gone == 13).then(|| serve(&c[1].netns, 80, "c12"));
    cluster.backends.retain(|last| *last != gone);
    cluster.apply(&world);
    assert_eq!(ask().expect("the other backend answers"), format!("c{other} 10.9.1.11"));
    cluster.backends.clear();
    cluster.apply(&world);
    let error = within(&c[0], || ask_tcp((VIP, 80))).expect_err("no backend");
    // The rejection is a TCP reset, which also terminates connections whose backend is gone.
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "refused at once: {error}");
    assert_eq!(within(&c[0], || resolve(RESOLVER, "tasks.web", 1)), Some((0, vec![])));
}

#[test]
fn a_container_that_moves_is_found_on_its_new_node() {
    let (world, mut cluster, c) = three();
    let server = serve(&c[1].netns, 80, "c12");
    assert!(within(&c[0], || ask_tcp((ip(12), 80))).is_ok());
    drop(server);
    world.node(2).networks().remove_sandbox(&c[1].id).expect("remove");
    cluster.members.insert(12, 3);
    cluster.apply(&world);
    let moved = container(&world, 3, 12);
    let _server = serve(&moved.netns, 80, "moved");
    assert_eq!(within(&c[0], || ask_tcp((ip(12), 80))).expect("answer"), "moved 10.9.1.11");
    assert_eq!(within(&c[2], || ask_tcp((ip(12), 80))).expect("answer"), "moved 10.9.1.13");
}

#[test]
fn cluster_networks_survive_the_daemon() {
    let (mut world, mut cluster, c) = three();
    cluster.backends = vec![12, 13];
    cluster.publish(&[Transport::Tcp]);
    cluster.apply(&world);
    let _servers = [serve(&c[1].netns, 80, "c12"), serve(&c[2].netns, 80, "c13")];
    let config = world.node(1).config();
    drop(world.nodes[0].networks.take());
    let all_works = |world: &World| {
        collect("VIP", 2, || within(&c[0], || ask_tcp((VIP, 80))));
        collect("mesh", 2, || inside(&world.client, || ask_tcp((node_address(1), 8080))));
        assert_eq!(within(&c[0], || resolve(RESOLVER, "web", 1)), Some((0, vec![VIP.octets().to_vec()])));
    };
    all_works(&world);
    let before = ruleset(&world.node(1).netns);
    world.nodes[0].open_with(config);
    all_works(&world);
    assert_eq!(ruleset(&world.node(1).netns), before, "the same table is written again");
    // Applying the same state again changes nothing.
    cluster.apply(&world);
    all_works(&world);
}

#[test]
fn a_node_starts_again_with_the_last_of_its_changes() {
    let (mut world, mut cluster, c) = three();
    for backends in [vec![12], vec![12, 13], vec![13]] {
        cluster.backends = backends;
        cluster.apply(&world);
    }
    let _servers = [serve(&c[1].netns, 80, "c12"), serve(&c[2].netns, 80, "c13")];
    let config = world.node(1).config();
    drop(world.nodes[0].networks.take());
    world.nodes[0].open_with(config);
    for _ in 0..10 {
        assert_eq!(within(&c[0], || ask_tcp((VIP, 80))).expect("answer"), "c13 10.9.1.11");
    }
}

#[test]
fn a_tunnel_that_somebody_deleted_is_made_again_after_the_next_change() {
    let (world, mut cluster, c) = three();
    let _server = serve(&c[1].netns, 80, "c12");
    let mut socket = inside(&world.node(1).netns, Socket::route).expect("socket");
    socket.delete_links(&["gvx4097".to_owned()]).expect("delete");
    cluster.backends = vec![12];
    cluster.apply(&world);
    until("the tunnel carries packets", Duration::from_secs(30), || {
        within(&c[0], || ask_tcp((ip(12), 80))).ok()
    });
}

#[test]
fn leaving_the_cluster_takes_all_of_it_away() {
    let (world, mut cluster, c) = three();
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp]);
    cluster.apply(&world);
    let networks = world.node(1).networks();
    networks.remove_sandbox(&c[0].id).expect("remove");
    networks.leave_overlay().expect("leave");
    let netns: &NetNs = &world.node(1).netns;
    let mut socket = inside(netns, Socket::route).expect("socket");
    let ours: Vec<String> = socket
        .links()
        .expect("links")
        .into_iter()
        .map(|link| link.name)
        .filter(|n| n.starts_with("gov") || n.starts_with("gvx") || n == "gmesh")
        .collect();
    assert!(ours.is_empty(), "{ours:?}");
    assert!(socket.mark_rules().expect("rules").is_empty());
    assert!(socket.routes().expect("routes").iter().all(|route| route.table & 0xffff_0000 == 0));
    assert!(!ruleset(netns).contains("8080"));
}

#[test]
fn a_container_of_an_overlay_publishes_ports_and_joins_a_bridge() {
    let (world, mut cluster, _c) = three();
    cluster.members.insert(20, 1);
    cluster.apply(&world);
    let node = world.node(1);
    let overlay = Attachment { network: NETWORK.into(), addresses: ips(20), ..Attachment::default() };
    let spec = SandboxSpec {
        id: id(20),
        name: "c20".into(),
        networks: vec![overlay],
        publish: vec![gantry_network::PortSpec {
            host_ip: None,
            host_ports: (9090, 9090),
            container_port: 80,
            protocol: Transport::Tcp,
        }],
        ..SandboxSpec::default()
    };
    let sandbox = node.networks().create_sandbox(spec).expect("create");
    let _server = serve(&sandbox.netns, 80, "c20");
    assert_eq!(
        inside(&world.client, || ask_tcp((node.address, 9090))).expect("published"),
        format!("c20 {CLIENT}")
    );
    let bridge = Attachment { network: "bridge".into(), ..Attachment::default() };
    let endpoint = node.networks().connect(&sandbox.id, &bridge).expect("connect");
    assert_eq!(endpoint.interface, "eth1");
    // The network "bridge" comes before "my" by name, so it gives the default route. The published port must
    // still work.
    let _outside = serve_in(&world.client, 80, "outside");
    assert!(within(&sandbox, || ask_tcp((CLIENT, 80))).is_ok());
    assert_eq!(
        inside(&world.client, || ask_tcp((node.address, 9090))).expect("published"),
        format!("c20 {CLIENT}")
    );
    let error = node.networks().create_sandbox(SandboxSpec {
        id: id(21),
        name: "twin".into(),
        networks: vec![Attachment { network: "my".into(), addresses: ips(20), ..Attachment::default() }],
        ..SandboxSpec::default()
    });
    assert!(error.expect_err("taken").to_string().contains("Address already in use"));
}

#[test]
fn a_task_in_two_networks_answers_the_mesh_on_either() {
    let (world, mut cluster, c) = three_with(&[("net/ipv4/conf/all/rp_filter", "1")]);
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp]);
    cluster.apply(&world);
    // The container's default route now uses a different bridge from the one that mesh traffic arrives on.
    let bridge = Attachment { network: "bridge".into(), priority: 10, ..Attachment::default() };
    world.node(2).networks().connect(&c[1].id, &bridge).expect("connect");
    let _server = serve(&c[1].netns, 80, "c12");
    for n in 1..=3 {
        let answer = inside(&world.client, || ask_tcp((node_address(n), 8080))).expect("answer");
        assert_eq!(answer, format!("c12 {CLIENT}"), "entry {n}");
    }
}

#[test]
fn nobody_is_refused_while_the_number_of_tasks_changes() {
    let world = World::open(1);
    let mut cluster = Cluster::new(1);
    cluster.members = [(11, 1), (12, 1)].into();
    let mut scale = |backends: &[u8]| {
        cluster.backends = backends.to_vec();
        cluster.publish(&[Transport::Udp]);
        cluster.apply(&world);
    };
    scale(&[11]);
    // Dropped datagrams create no conntrack entry, so each one is translated again.
    nft(&world, 1, "add rule inet gantry gantry-user udp dport 80 drop");
    let client = inside(&world.client, || UdpSocket::bind("0.0.0.0:0")).expect("bind");
    client.connect((node_address(1), 8080)).expect("connect");
    std::thread::scope(|scope| {
        let scaling = scope.spawn(|| {
            for _ in 0..150 {
                scale(&[11, 12]);
                scale(&[12]);
            }
        });
        while !scaling.is_finished() {
            client.send(b"?").expect("the port has a task all the time");
        }
    });
}
