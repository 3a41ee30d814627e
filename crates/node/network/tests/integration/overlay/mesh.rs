//! The routing mesh.

use super::*;

#[test]
fn every_node_answers_on_a_published_port_and_the_client_is_seen() {
    mesh_answers(&[("net/bridge/bridge-nf-call-iptables", "1")]);
}

#[test]
fn the_mesh_needs_no_filter_in_bridges_and_bears_strict_source_checks() {
    mesh_answers(&[("net/bridge/bridge-nf-call-iptables", "0"), ("net/ipv4/conf/all/rp_filter", "1")]);
}

fn mesh_answers(settings: &[(&str, &str)]) {
    let (world, mut cluster, c) = three_with(settings);
    // There are tasks only on nodes 2 and 3.
    cluster.backends = vec![12, 13];
    cluster.publish(&[Transport::Tcp, Transport::Udp]);
    cluster.apply(&world);
    let _servers = [serve(&c[1].netns, 80, "c12"), serve(&c[2].netns, 80, "c13")];
    let expected: BTreeSet<String> = [format!("c12 {CLIENT}"), format!("c13 {CLIENT}")].into();
    for n in 1..=3 {
        let entry = (node_address(n), 8080);
        let tcp = collect(&format!("TCP at node {n}"), 2, || inside(&world.client, || ask_tcp(entry)));
        assert_eq!(tcp, expected);
        let udp = collect(&format!("UDP at node {n}"), 2, || inside(&world.client, || ask_udp(entry)));
        assert_eq!(udp, expected);
    }
    let expected: BTreeSet<String> = [format!("c12 {CLIENT_6}"), format!("c13 {CLIENT_6}")].into();
    for n in 1..=3 {
        let entry = (node_address_6(n), 8080);
        let tcp = collect(&format!("IPv6 at node {n}"), 2, || inside(&world.client, || ask_tcp(entry)));
        assert_eq!(tcp, expected);
        let udp =
            collect(&format!("UDP of IPv6 at node {n}"), 2, || inside(&world.client, || ask_udp(entry)));
        assert_eq!(udp, expected);
        assert!(ruleset(&world.node(n).netns).contains("mesh-entry6"), "the table can be listed");
    }
    for n in 1..=3 {
        for address in [IpAddr::from(Ipv4Addr::LOCALHOST), node_address(n).into(), node_address_6(n).into()] {
            for _ in 0..8 {
                let answer = inside(&world.node(n).netns, || ask_tcp((address, 8080)));
                assert!(answer.is_ok(), "node {n} itself at {address}: {answer:?}");
            }
        }
    }
    // Containers can connect through their own node or any other.
    for n in 1..=3 {
        for _ in 0..8 {
            let answer = within(&c[0], || ask_tcp((node_address(n), 8080)));
            assert!(answer.is_ok(), "a container of node 1 at node {n}: {answer:?}");
        }
    }
    let local = world.node(1).container(90, "local", "bridge");
    assert!(within(&local, || ask_tcp((node_address(1), 8080))).is_ok(), "a container of a bridge network");
}

#[test]
fn no_container_sends_to_the_port_of_the_tunnels() {
    let (world, _cluster, c) = three();
    let _outside = [serve_in(&world.client, 4789, "tunnel"), serve_in(&world.client, 4790, "other")];
    nft(&world, 1, "add table inet seen; add chain inet seen late { type filter hook input priority 10; }");
    for port in [4789, 4790] {
        nft(&world, 1, &format!("add rule inet seen late ip daddr {} udp dport {port} counter", ip(1)));
    }
    within(&c[0], || {
        assert!(ask_udp((CLIENT, 4790)).is_ok());
        assert!(ask_udp((CLIENT, 4789)).is_err(), "it would have the node's address as its source");
        let socket = UdpSocket::bind("0.0.0.0:0").expect("bind");
        for port in [4789, 4790] {
            socket.send_to(b"hello", (ip(1), port)).expect("send");
        }
    });
    let rules = until("the second datagram has arrived", Duration::from_secs(10), || {
        Some(ruleset(&world.node(1).netns)).filter(|rules| rules.contains("4790 counter packets 1"))
    });
    assert!(rules.contains("4789 counter packets 0"), "{rules}");
}

#[test]
fn the_mesh_is_no_way_out_of_an_internal_network() {
    let (world, mut cluster, c) = three();
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp]);
    cluster.apply(&world);
    let _server = serve(&c[1].netns, 80, "c12");
    let node = world.node(1);
    for (n, name, internal) in [(90, "open", false), (91, "closed", true)] {
        node.networks()
            .create(NetworkSpec { name: name.into(), internal, ..NetworkSpec::default() })
            .expect("create");
        let sandbox = node.container(n, name, name);
        let [a, b, c, _] = address(&sandbox).octets();
        let answer = within(&sandbox, || ask_tcp((Ipv4Addr::new(a, b, c, 1), 8080)));
        assert_eq!(answer.is_err(), internal, "{name}: {answer:?}");
    }
}

#[test]
fn one_client_port_towards_two_entries_is_answered_by_each() {
    let (world, mut cluster, c) = three();
    cluster.backends = vec![13];
    cluster.publish(&[Transport::Udp]);
    cluster.apply(&world);
    let _server = serve(&c[2].netns, 80, "c13");
    let socket = inside(&world.client, || UdpSocket::bind("0.0.0.0:45000").expect("bind"));
    socket.set_read_timeout(Some(Duration::from_secs(2))).expect("timeout");
    for _ in 0..5 {
        for n in 1..=3 {
            socket.send_to(b"?", (node_address(n), 8080)).expect("send");
            let mut buffer = [0; 64];
            let (_, from) = socket.recv_from(&mut buffer).expect("an answer");
            assert_eq!(from.ip(), node_address(n), "the asked node answers");
        }
    }
}

#[test]
fn the_mesh_follows_its_tasks() {
    let (world, mut cluster, c) = three();
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp, Transport::Udp]);
    cluster.apply(&world);
    let _servers = [serve(&c[1].netns, 80, "c12"), serve(&c[2].netns, 80, "c13")];
    let socket = inside(&world.client, || UdpSocket::bind("0.0.0.0:0").expect("bind"));
    socket.connect((node_address(1), 8080)).expect("connect");
    socket.set_read_timeout(Some(Duration::from_secs(2))).expect("timeout");
    let ask = || {
        socket.send(b"?").expect("send");
        let mut buffer = [0; 64];
        let len = socket.recv(&mut buffer).expect("an answer");
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    assert_eq!(ask(), format!("c12 {CLIENT}"));
    cluster.backends = vec![13];
    cluster.publish(&[Transport::Tcp, Transport::Udp]);
    cluster.apply(&world);
    assert_eq!(ask(), format!("c13 {CLIENT}"), "the same UDP socket now reaches the other task");
    cluster.backends.clear();
    cluster.publish(&[Transport::Tcp, Transport::Udp]);
    cluster.apply(&world);
    let error = inside(&world.client, || ask_tcp((node_address(1), 8080))).expect_err("no task");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "refused at once: {error}");
    let error = inside(&world.client, || ask_udp((node_address(1), 8080))).expect_err("no task");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "refused at once: {error}");
    cluster.ports.clear();
    cluster.apply(&world);
    assert!(inside(&world.client, || ask_tcp((node_address(1), 8080))).is_err());
}

#[test]
fn datagrams_go_on_to_the_same_task_when_the_daemon_restarts() {
    let (mut world, mut cluster, c) = three();
    cluster.backends = vec![12, 13];
    cluster.publish(&[Transport::Udp]);
    cluster.apply(&world);
    let _servers = [serve(&c[1].netns, 80, "c12"), serve(&c[2].netns, 80, "c13")];
    let client = || {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("bind");
        socket.connect((node_address(1), 8080)).expect("connect");
        socket.set_read_timeout(Some(Duration::from_secs(2))).expect("timeout");
        socket
    };
    let sockets: Vec<_> = (0..16).map(|_| inside(&world.client, client)).collect();
    let ask = || -> Vec<String> {
        let answer = |socket: &UdpSocket| {
            socket.send(b"?").expect("send");
            let mut buffer = [0; 64];
            let len = socket.recv(&mut buffer).expect("an answer");
            String::from_utf8_lossy(&buffer[..len]).into_owned()
        };
        sockets.iter().map(answer).collect()
    };
    let before = ask();
    world.nodes[0].open();
    cluster.apply(&world);
    // Old connections are deleted in the background, if at all.
    for _ in 0..20 {
        assert_eq!(ask(), before);
    }
}

#[test]
fn who_sends_datagrams_before_a_port_is_published_is_heard_later() {
    let (world, mut cluster, c) = three();
    cluster.apply(&world);
    let _server = serve(&c[1].netns, 80, "c12");
    let socket = inside(&world.client, || UdpSocket::bind("0.0.0.0:0").expect("bind"));
    socket.connect((node_address(1), 8080)).expect("connect");
    socket.set_read_timeout(Some(Duration::from_millis(200))).expect("timeout");
    let ask = || {
        socket.send(b"?").ok()?;
        socket.recv(&mut [0; 64]).ok()
    };
    assert_eq!(ask(), None, "nobody listens yet");
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Udp]);
    cluster.apply(&world);
    until("the same socket is answered", Duration::from_secs(5), ask);
}

#[test]
fn what_an_entry_node_still_sends_to_a_node_without_tasks_is_served_elsewhere() {
    let (world, mut cluster, c) = three();
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp, Transport::Udp]);
    cluster.apply(&world);
    // The task on node 2 starts draining and one on node 3 takes over, but node 1 does not know yet.
    let told = |cluster: &mut Cluster, serving: &[u8], leaving: &[u8]| {
        cluster.backends = serving.to_vec();
        cluster.publish(&[Transport::Tcp, Transport::Udp]);
        for port in &mut cluster.ports {
            let task = |last: &u8| IngressTask {
                node: Cluster::node_id(cluster.members[last]),
                addresses: ips(*last),
            };
            port.leaving = leaving.iter().map(task).collect();
        }
        for n in 2..=3 {
            world.node(n).networks().apply_overlay(cluster.state(n)).expect("apply");
        }
    };
    let entry = (node_address(1), 8080);
    let ask = || inside(&world.client, || (ask_tcp(entry), ask_udp(entry)));
    {
        let _server = serve(&c[2].netns, 80, "c13");
        told(&mut cluster, &[13], &[12]);
        world.node(2).networks().close_in_mesh(&ips(12)).expect("closed");
        for _ in 0..10 {
            let (tcp, udp) = ask();
            assert_eq!(tcp.expect("TCP"), format!("c13 {CLIENT}"));
            assert_eq!(udp.expect("UDP"), format!("c13 {CLIENT}"));
        }
    }
    // No replacement is running yet, so the draining task responds.
    {
        let _server = serve(&c[1].netns, 80, "c12");
        told(&mut cluster, &[], &[12]);
        let (tcp, udp) = ask();
        assert_eq!(tcp.expect("TCP"), format!("c12 {CLIENT}"));
        assert_eq!(udp.expect("UDP"), format!("c12 {CLIENT}"));
    }
    // With no tasks, the request is rejected immediately by the address it was sent to.
    told(&mut cluster, &[], &[]);
    let (tcp, udp) = ask();
    for error in [tcp.expect_err("TCP"), udp.expect_err("UDP")] {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "{error}");
    }
}

#[test]
fn nodes_that_disagree_about_a_task_pass_nothing_in_a_circle() {
    let (world, mut cluster, c) = three();
    let _servers = [serve(&c[1].netns, 80, "c12"), serve(&c[2].netns, 80, "c13")];
    cluster.backends = vec![12];
    cluster.publish(&[Transport::Tcp]);
    cluster.apply(&world);
    // A task on node 3 takes over from the one on node 2. Node 3 itself is the last to learn it.
    cluster.backends = vec![13];
    cluster.publish(&[Transport::Tcp]);
    cluster.ports[0].leaving = vec![IngressTask { node: Cluster::node_id(2), addresses: ips(12) }];
    let all_answer = |task: &str| {
        for n in 1..=3 {
            let answer = inside(&world.client, || ask_tcp((node_address(n), 8080)));
            assert_eq!(answer.expect("an answer"), format!("{task} {CLIENT}"), "at node {n}");
        }
    };
    for n in 1..=2 {
        world.node(n).networks().apply_overlay(cluster.state(n)).expect("apply");
    }
    all_answer("c12");
    cluster.apply(&world);
    all_answer("c13");
}

/// Returns a cluster of one node that publishes TCP port 8080 on each of `addresses`, for the container 11.
fn published_on(addresses: &[Ipv4Addr]) -> Cluster {
    let mut cluster = Cluster { members: [(11, 1)].into(), backends: vec![11], ..Cluster::new(1) };
    cluster.publish(&[Transport::Tcp]);
    let on = |ip: &Ipv4Addr| IngressPort { host_ip: Some((*ip).into()), ..cluster.ports[0].clone() };
    cluster.ports = addresses.iter().map(on).collect();
    cluster
}

const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

#[test]
fn a_mesh_port_on_one_address_leaves_the_other_addresses_to_the_host() {
    let world = World::open(1);
    let node = world.node(1);
    published_on(&[ELSEWHERE]).apply(&world);
    let _process = serve_in(&node.netns, 8080, "host");
    let answer = inside(&world.client, || ask_tcp((node.address, 8080)));
    assert_eq!(answer.expect("the host answers"), format!("host {CLIENT}"));
}

#[test]
fn a_host_process_keeps_its_port_on_an_address_that_the_node_gets_later() {
    let world = World::open(1);
    let (node, floating) = (world.node(1), node_address(50));
    let _process = serve_in(&node.netns, 8080, "host");
    published_on(&[floating]).apply(&world);
    let _server = serve(&container(&world, 1, 11).netns, 80, "c11");
    node.add_address(floating, 24);
    let answer = inside(&world.client, || ask_tcp((floating, 8080)));
    assert_eq!(answer.expect("the host answers"), format!("host {CLIENT}"));
}

#[test]
fn a_host_process_keeps_its_port_if_it_starts_later_than_the_daemon() {
    let mut world = World::open(1);
    let process = serve_in(&world.node(1).netns, 8080, "host");
    published_on(&[node_address(1)]).apply(&world);
    world.node(1).networks().take_down().expect("shut down");
    drop(process);
    world.nodes[0].open();
    let _process = serve_in(&world.node(1).netns, 8080, "host");
    let answer = inside(&world.client, || ask_tcp((node_address(1), 8080)));
    assert_eq!(answer.expect("the host answers"), format!("host {CLIENT}"));
}

#[test]
fn a_mesh_port_that_loses_one_of_its_addresses_keeps_the_other() {
    let world = World::open(1);
    published_on(&[ELSEWHERE, node_address(1)]).apply(&world);
    let _server = serve(&container(&world, 1, 11).netns, 80, "c11");
    published_on(&[node_address(1)]).apply(&world);
    let answer = inside(&world.client, || ask_tcp((node_address(1), 8080)));
    assert_eq!(answer.expect("the task answers"), format!("c11 {CLIENT}"));
}
