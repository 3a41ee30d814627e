//! Checks that containers stay reachable while other containers are created and removed. Needs root.

use crate::world::*;
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_model::network::{IpamConfig, NetworkSpec};
use gantry_model::overlay::Transport;
use gantry_network::{Attachment, PortSpec, SandboxSpec};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

/// Waits until only `count` containers have a link. Links are deleted shortly after their sandboxes.
fn await_containers(node: &Node, count: usize) {
    let mut socket = inside(&node.netns, Socket::route).expect("socket");
    until("the links of the others are gone", Duration::from_secs(5), || {
        let links = socket.links().expect("links");
        (links.iter().filter(|link| link.kind == "veth" && link.name != "eth0").count() == count)
            .then_some(())
    });
}

#[test]
fn a_container_is_reached_at_once_by_an_address_that_did_not_answer() {
    let world = World::open(1);
    let node = world.node(1);
    let gone = address(&node.container(1, "gone", "bridge"));
    let _other = node.container(2, "other", "bridge");
    node.networks().remove_sandbox(&id(1)).expect("removed");
    await_containers(node, 1);
    let asked = Instant::now();
    // Trigger ARP resolution. The kernel retries after a second and queues packets in the meantime.
    inside(&node.netns, || {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("socket");
        socket.send_to(b"anybody?", (gone, 9)).expect("sent");
    });
    let mut spec = spec(3, "new", "bridge");
    spec.networks[0].last = vec![gone.into()];
    let new = node.networks().create_sandbox(spec).expect("a sandbox");
    assert_eq!(address(&new), gone);
    let _server = serve(&new.netns, 80, "new");
    let answer = inside(&node.netns, || ask_tcp((gone, 80))).expect("the new container answers");
    assert!(answer.starts_with("new "), "{answer}");
    let took = asked.elapsed();
    assert!(
        took < Duration::from_millis(900),
        "the connection waited for the kernel's next question: {took:?}"
    );
}

#[test]
fn the_gateway_stays_the_same_while_others_leave() {
    let world = World::open(1);
    let node = world.node(1);
    let _outside = serve_in(&world.client, 80, "outside");
    let stays = node.container(1, "stays", "bridge");
    let others: Vec<u32> = (2..8).collect();
    for n in &others {
        node.container(*n, &format!("other-{n}"), "bridge");
    }
    // Populate the container's ARP cache with the gateway's MAC address.
    within(&stays, || ask_tcp((CLIENT, 80))).expect("the outside answers");
    for n in others {
        node.networks().remove_sandbox(&id(n)).expect("removed");
    }
    await_containers(node, 1);
    within(&stays, || ask_tcp((CLIENT, 80))).expect("the outside answers still");
}

/// Builds a spec for a container that prefers the address `last`.
fn successor(n: u32, name: &str, network: &str, last: IpAddr) -> SandboxSpec {
    let mut spec = spec(n, name, network);
    spec.networks[0].last = vec![last];
    spec
}

/// Replaces a container whose namespace is kept alive, as it would be by another container's process.
fn replace_while_held(world: &mut World, network: &str) {
    let node = world.node(1);
    let old = node.container(1, "old", network);
    let held = NetNs::open(&old.netns).expect("open");
    let _old_server = serve_in(&held, 80, "old");
    let neighbour = node.container(2, "neighbour", network);
    let ask = || within(&neighbour, || ask_tcp((address(&old), 80))).expect("it is reached");
    assert!(ask().starts_with("old "));
    node.networks().remove_sandbox(&id(1)).expect("removed");
    // A restarted daemon does not know the address's previous owner either.
    world.nodes[0].open();
    let node = world.node(1);
    let spec = successor(3, "new", network, address(&old).into());
    let new = node.networks().create_sandbox(spec).expect("a successor");
    assert_eq!(address(&new), address(&old));
    let _server = serve(&new.netns, 80, "new");
    for _ in 0..5 {
        assert!(ask().starts_with("new "));
    }
}

#[test]
fn a_removed_container_answers_no_more() {
    replace_while_held(&mut World::open(1), "bridge");
}

#[test]
fn a_removed_container_leaves_its_place_at_a_parent_link() {
    let mut world = World::open(1);
    let mut lan = NetworkSpec { name: "lan".into(), driver: "macvlan".into(), ..NetworkSpec::default() };
    lan.options.insert("parent".into(), "eth0".into());
    lan.ipam.config.push(IpamConfig { subnet: "192.168.77.0/24".into(), ..IpamConfig::default() });
    world.node(1).networks().create(lan).expect("create");
    replace_while_held(&mut world, "lan");
}

/// UDP replies use the source address of the default route.
#[test]
fn datagrams_reach_a_container_in_several_networks() {
    let world = World::open(1);
    let node = world.node(1);
    for name in ["a", "m", "z"] {
        let spec = NetworkSpec { name: name.into(), ..NetworkSpec::default() };
        node.networks().create(spec).expect("create");
    }
    for (n, networks) in [["m", "z"], ["z", "m"]].into_iter().enumerate() {
        let n = u32::try_from(n).expect("a small number") + 1;
        let host_port = 7000 + u16::try_from(n).expect("a small number");
        let mut spec = spec(n, "echo", networks[0]);
        spec.networks.push(Attachment { network: networks[1].into(), ..Attachment::default() });
        let protocol = Transport::Udp;
        spec.publish = vec![PortSpec {
            host_ip: None,
            host_ports: (host_port, host_port),
            container_port: 80,
            protocol,
        }];
        let echo = node.networks().create_sandbox(spec).expect("create");
        let _server = serve(&echo.netns, 80, "echo");
        let ask = || inside(&world.client, || ask_udp((node.address, host_port)));
        assert!(ask().is_ok(), "{networks:?}");
        // The network that sorts first by name now provides the default route.
        let first = Attachment { network: "a".into(), ..Attachment::default() };
        node.networks().connect(&id(n), &first).expect("connect");
        assert!(ask().is_ok(), "{networks:?}, and later another one");
        node.networks().disconnect(&id(n), "a").expect("disconnect");
        assert!(ask().is_ok(), "{networks:?}, and without it again");
    }
}
