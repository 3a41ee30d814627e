//! Bridge networks with IPv6 addresses, with and without IPv4. Needs root.

use crate::world::*;
use gantry_linux::netlink::Socket;
use gantry_linux::netlink::route::Route;
use gantry_linux::sysctl;
use gantry_model::network::{IpamConfig, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet, Transport};
use gantry_network::{Attachment, PortSpec, Sandbox};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const RESOLVER: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 11), 53);
/// Whether the kernel filters bridged IPv6 packets.
const BRIDGE_FILTER: &str = "net/bridge/bridge-nf-call-ip6tables";

fn both(name: &str) -> NetworkSpec {
    NetworkSpec { name: name.into(), enable_ipv6: Some(true), ..NetworkSpec::default() }
}

fn alone(name: &str, subnet: &str) -> NetworkSpec {
    let mut spec = NetworkSpec { enable_ipv4: Some(false), ..both(name) };
    spec.ipam.config.push(IpamConfig { subnet: subnet.into(), ..IpamConfig::default() });
    spec
}

fn six(sandbox: &Sandbox) -> IpAddr {
    address_of(sandbox, IpFamily::V6)
}

fn port(host_ip: Option<IpAddr>, host: u16) -> PortSpec {
    PortSpec { host_ip, host_ports: (host, host), container_port: 80, protocol: Transport::Tcp }
}

#[test]
fn containers_reach_each_other_and_the_outside_by_both_families() {
    for filter in ["0", "1"] {
        let world = World::open_with(1, &[(BRIDGE_FILTER, filter)]);
        let node = world.node(1);
        let made = node.networks().create(both("one")).expect("create");
        let subnets: Vec<Subnet> = made.spec.subnets().map(|(subnet, _)| subnet).collect();
        assert_eq!(
            subnets.iter().map(|subnet| subnet.family()).collect::<Vec<_>>(),
            [IpFamily::V4, IpFamily::V6]
        );
        assert!(subnets[1].to_string().starts_with("fd") && subnets[1].prefix() == 64, "{}", subnets[1]);
        node.networks().create(both("other")).expect("create");
        let (a, b) = (node.container(1, "a", "one"), node.container(2, "b", "one"));
        assert!(subnets[1].contains(six(&a)) && six(&a) != six(&b));
        let _server = serve(&b.netns, 80, "b");
        // This works at once, because no address waits for duplicate address detection.
        let answer = within(&a, || ask_tcp((six(&b), 80))).expect("b answers");
        assert_eq!(answer, format!("b {}", six(&a)));
        assert!(within(&a, || ask_tcp((address(&b), 80))).is_ok());
        let _outside = serve_in(&world.client, 80, "outside");
        let answer = within(&a, || ask_tcp((CLIENT_6, 80))).expect("the outside answers");
        assert_eq!(answer, format!("outside {}", node_address_6(1)), "outside, the node's address is seen");
        let stranger = node.container(3, "s", "other");
        assert!(within(&stranger, || ask_tcp((six(&b), 80))).is_err(), "another network is not reached");
        let direct = inside(&world.client, || {
            let mut socket = Socket::route().expect("socket");
            let via = Some(node_address_6(1).into());
            let route = Route { gateway: via, ..Route::on_link(six(&b), 128, 0) };
            socket.request(route.add()).expect("route");
            ask_tcp((six(&b), 80))
        });
        assert!(direct.is_err(), "a port that is not published is not reached from outside: {direct:?}");
    }
}

#[test]
fn only_interfaces_in_networks_with_ipv6_have_it() {
    let world = World::open(1);
    let node = world.node(1);
    let is_off = |link: &str| sysctl::read(&format!("net/ipv6/conf/{link}/disable_ipv6")).expect(link) == "1";
    let sandbox = node.container(1, "a", "bridge");
    node.networks().create(both("both")).expect("create");
    node.networks().create(NetworkSpec { enable_ipv6: None, ..both("four") }).expect("create");
    for network in ["both", "four"] {
        let wanted = Attachment { network: network.into(), ..Attachment::default() };
        node.networks().connect(&sandbox.id, &wanted).expect("connect");
    }
    assert_eq!(within(&sandbox, || ["lo", "eth0", "eth1", "eth2"].map(is_off)), [false, true, false, true]);
    let ports: Vec<bool> = inside(&node.netns, || {
        let links = Socket::route().expect("socket").links().expect("links");
        links.iter().filter(|link| link.name.starts_with("veth")).map(|link| is_off(&link.name)).collect()
    });
    assert_eq!(ports, [true; 3]);

    let mut asking = spec(2, "b", "four");
    asking.sysctls.insert("net.ipv6.conf.eth0.disable_ipv6".into(), "0".into());
    let asking = node.networks().create_sandbox(asking).expect("sandbox");
    assert!(!within(&asking, || is_off("eth0")), "the user's own setting counts");
}

#[test]
fn a_container_that_turns_ipv6_off_has_no_address_and_no_name_there() {
    let world = World::open(1);
    let node = world.node(1);
    node.networks().create(both("both")).expect("create");
    let other = node.container(1, "other", "both");
    for (n, interface) in [(2, "all"), (3, "eth0")] {
        let mut wanted = spec(n, interface, "both");
        wanted.sysctls.insert(format!("net.ipv6.conf.{interface}.disable_ipv6"), "1".into());
        let sandbox = node.networks().create_sandbox(wanted).expect("sandbox");
        assert_eq!(Vec::from_iter(sandbox.endpoints[0].ips()), [IpAddr::from(address(&sandbox))]);
        assert_eq!(sandbox.hosts.contains("::1"), interface != "all", "{}", sandbox.hosts);
        assert_eq!(within(&other, || resolve(RESOLVER, interface, 28)), Some((0, vec![])), "AAAA");
    }
}

#[test]
fn a_network_of_ipv6_alone_has_no_address_of_ipv4() {
    let world = World::open(1);
    let node = world.node(1);
    let made = node.networks().create(alone("six", "fd00:6::/64")).expect("create");
    assert_eq!(made.spec.ipam.config.len(), 1);
    assert_eq!(made.spec.ipam.config[0].gateway, "fd00:6::1");
    let mut wanted = spec(1, "a", "six");
    wanted.networks[0].addresses = vec!["fd00:6::50".parse().expect("an address")];
    let (a, b) = (node.networks().create_sandbox(wanted).expect("create"), node.container(2, "b", "six"));
    assert_eq!(
        a.endpoints[0].ips().collect::<Vec<_>>(),
        a.endpoints[0].ips().filter(IpAddr::is_ipv6).collect::<Vec<_>>()
    );
    assert_eq!(six(&a).to_string(), "fd00:6::50");
    assert!(a.hosts.contains("fd00:6::50\ta\n"), "{}", a.hosts);
    let _server = serve(&b.netns, 80, "b");
    assert!(within(&a, || ask_tcp((six(&b), 80))).is_ok());
    let _outside = serve_in(&world.client, 80, "outside");
    assert!(within(&a, || ask_tcp((CLIENT_6, 80))).is_ok());
    assert!(within(&a, || ask_tcp((CLIENT, 80))).is_err(), "there is no way by IPv4");
    // DNS queries use the loopback link, which always has IPv4.
    let bytes = |ip: IpAddr| gantry_linux::netlink::ip_bytes(ip);
    assert_eq!(within(&a, || resolve(RESOLVER, "b", 28)), Some((0, vec![bytes(six(&b))])));
    assert_eq!(within(&a, || resolve(RESOLVER, "b", 1)), Some((0, vec![])), "the name exists");
    let IpAddr::V6(ip) = six(&b) else { panic!("no IPv6 address") };
    let digits: Vec<String> = format!("{:032x}", ip.to_bits()).chars().rev().map(String::from).collect();
    let (code, names) =
        within(&a, || resolve(RESOLVER, &format!("{}.ip6.arpa", digits.join(".")), 12)).expect("an answer");
    assert_eq!((code, names), (0, vec![b"\x01b\x03six\x00".to_vec()]));
}

#[test]
fn a_published_port_is_reached_by_both_families() {
    let world = World::open_with(1, &[(BRIDGE_FILTER, "0")]);
    let node = world.node(1);
    node.networks().create(both("one")).expect("create");
    let mut wanted = spec(1, "web", "one");
    wanted.publish = vec![port(None, 8080), port(None, 0), port(Some(Ipv6Addr::LOCALHOST.into()), 9090)];
    let web = node.networks().create_sandbox(wanted).expect("create");
    let bound: Vec<(String, u16)> = web.ports.iter().map(|p| (p.host_ip.to_string(), p.host_port)).collect();
    let drawn = bound[2].1;
    let expected = [("0.0.0.0", 8080), ("::", 8080), ("0.0.0.0", drawn), ("::", drawn), ("::1", 9090)];
    assert_eq!(bound, expected.map(|(ip, port)| (ip.to_owned(), port)));
    let _server = serve(&web.netns, 80, "web");
    let ask = |from: &gantry_linux::netns::NetNs, to: IpAddr, port| inside(from, || ask_tcp((to, port)));
    let node_6 = IpAddr::from(node_address_6(1));
    assert_eq!(
        ask(&world.client, node_6, 8080).expect("IPv6"),
        format!("web {CLIENT_6}"),
        "the client's address is kept"
    );
    assert_eq!(ask(&world.client, node.address.into(), 8080).expect("IPv4"), format!("web {CLIENT}"));
    assert!(ask(&world.client, node_6, drawn).is_ok(), "a port that was chosen");
    assert!(ask(&world.client, node_6, 9090).is_err(), "published for the node itself");
    for port in [8080, 9090] {
        let answer = ask(&node.netns, Ipv6Addr::LOCALHOST.into(), port);
        assert!(answer.is_ok(), "the node itself at [::1]:{port}: {answer:?}");
    }
    assert!(ask(&node.netns, node_6, 8080).is_ok());
    let neighbour = node.container(2, "n", "one");
    assert!(within(&neighbour, || ask_tcp((node_6, 8080))).is_ok(), "a neighbour through the node's address");
    assert!(within(&web, || ask_tcp((node_6, 8080))).is_ok(), "the container itself");
    node.networks().remove_sandbox(&web.id).expect("remove");
    assert!(ask(&world.client, node_6, 8080).is_err());
}

#[test]
fn a_container_without_ipv6_publishes_nothing_there() {
    let world = World::open(1);
    let node = world.node(1);
    let mut wanted = spec(1, "web", "bridge");
    wanted.publish = vec![port(None, 8080)];
    let web = node.networks().create_sandbox(wanted.clone()).expect("create");
    assert_eq!(web.ports.iter().map(|port| port.host_ip.to_string()).collect::<Vec<_>>(), ["0.0.0.0"]);
    node.networks().remove_sandbox(&web.id).expect("remove");
    wanted.publish = vec![port(Some(Ipv6Addr::LOCALHOST.into()), 8080)];
    let error = node.networks().create_sandbox(wanted).expect_err("nothing could answer").to_string();
    assert!(
        error.contains("cannot publish port") && error.contains("on ::1: the container has no IPv6 address"),
        "{error}"
    );
    // In another network the container has an address, and the port moves there.
    node.networks().create(both("one")).expect("create");
    let mut wanted = spec(2, "web", "one");
    wanted.publish = vec![port(None, 8080)];
    let web = node.networks().create_sandbox(wanted).expect("create");
    node.networks()
        .connect(&web.id, &Attachment { network: "bridge".into(), ..Attachment::default() })
        .expect("connect");
    node.networks().disconnect(&web.id, "one").expect("disconnect");
    let left = node.networks().sandbox(&web.id).expect("there").ports;
    assert_eq!(left.iter().map(|port| port.host_ip.to_string()).collect::<Vec<_>>(), ["0.0.0.0"]);
}

/// The setting can change on any restart, and running containers keep their addresses.
#[test]
fn the_default_bridge_gets_ipv6_and_loses_it_by_a_setting() {
    let mut world = World::open(1);
    let node = &mut world.nodes[0];
    let old = node.container(1, "old", "bridge");
    let four = node.networks().inspect("bridge").expect("bridge").spec.ipam.config;
    assert_eq!(four.len(), 1);
    let mut config = node.config();
    config.default_bridge.ipv6 = true;
    config.default_bridge.ranges = vec![Subnet::parse("fd00:17::8000/113").expect("a subnet")];
    config.default_bridge.addresses = vec![Subnet::parse("fd00:17::5/64").expect("an address")];
    node.open_with(config.clone());
    let made = node.networks().inspect("bridge").expect("bridge").spec;
    assert_eq!(made.ipam.config[0], four[0], "the IPv4 subnet stays");
    let subnets: Vec<String> = made.subnets().map(|(subnet, _)| subnet.to_string()).collect();
    assert_eq!((subnets[1].as_str(), made.ipam.config[1].gateway.as_str()), ("fd00:17::/64", "fd00:17::5"));
    let new = node.container(2, "new", "bridge");
    assert!(six(&new).to_string().starts_with("fd00:17::8"), "{}", six(&new));
    let _server = serve(&new.netns, 80, "new");
    assert!(within(&old, || ask_tcp((address(&new), 80))).is_ok());
    let other = node.container(3, "other", "bridge");
    let answer = within(&other, || ask_tcp((six(&new), 80))).expect("new answers");
    assert_eq!(answer, format!("new {}", six(&other)));
    config.default_bridge.ipv6 = false;
    node.open_with(config.clone());
    let last = node.container(4, "last", "bridge");
    assert_eq!(last.endpoints[0].addresses.len(), 1);
    assert!(within(&last, || ask_tcp((address(&new), 80))).is_ok());
    // Another network gets the subnet meanwhile.
    node.networks().create(alone("heir", "fd00:17::/64")).expect("create");
    config.default_bridge.ipv6 = true;
    node.open_with(config);
    let made = node.networks().inspect("bridge").expect("bridge").spec;
    assert!(made.subnets().all(|(subnet, _)| subnet.to_string() != "fd00:17::/64"), "{made:?}");
}
