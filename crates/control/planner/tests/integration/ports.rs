//! Tests for the ports that services may publish.

use crate::world::{World, replicated};
use gantry_model::overlay::Transport::{self, Tcp, Udp};
use gantry_model::service::{LABEL_STACK, PortConfig, PublishMode, ServiceSpec};
use gantry_planner::write::{self, Target};
use gantry_planner::{Change, ClusterRecord, Object, validate};

const ADDRESSES: [&str; 5] = ["", "0.0.0.0", "192.0.2.1", "127.0.0.1", "::1"];
const MODES: [PublishMode; 2] = [PublishMode::Ingress, PublishMode::Host];

fn port(protocol: Transport, published_port: u16, address: &str) -> PortConfig {
    let host_ip = address.parse().ok();
    PortConfig { protocol, published_port, target_port: 80, host_ip, ..PortConfig::default() }
}

fn publishing(name: &str, ports: &[PortConfig]) -> ServiceSpec {
    let mut spec = replicated(name, 0);
    spec.endpoint_spec.get_or_insert_default().ports = ports.to_vec();
    spec
}

fn routed(name: &str) -> ServiceSpec {
    let mut spec = replicated(name, 0);
    spec.labels.insert("gantry.http.host".into(), format!("{name}.example"));
    spec
}

fn in_application(name: &str, mut spec: ServiceSpec) -> ServiceSpec {
    spec.labels.insert(LABEL_STACK.into(), name.into());
    spec
}

/// Returns why a new service is refused, or an empty string.
fn refusal(world: &World, spec: ServiceSpec) -> String {
    validate::service_spec(&world.state, spec, None).err().map(|error| error.to_string()).unwrap_or_default()
}

#[track_caller]
fn assert_reserved(world: &World, protocol: Transport, number: u16, reason: &str) {
    for (address, publish_mode) in ADDRESSES.into_iter().flat_map(|it| MODES.map(|mode| (it, mode))) {
        let port = PortConfig { publish_mode, ..port(protocol, number, address) };
        let refusal = refusal(world, publishing("new", &[port]));
        assert!(
            refusal.contains(reason),
            "{address}:{number}/{protocol} in mode {publish_mode:?}: {refusal}"
        );
    }
}

/// Returns a cluster whose second node has these listeners.
fn listening(daemon: &[&str]) -> World {
    let parse = |all: &[&str]| all.iter().map(|text| text.parse().expect("an address")).collect();
    let mut world = World::new(2);
    world.change_node(2, |node| {
        node.description.engine.listeners = parse(daemon);
        node.description.engine.http_ingress_listeners = parse(&["[::]:80", "[::]:443"]);
    });
    world
}

#[test]
fn the_ports_of_the_cluster_are_reserved_on_every_address() {
    let mut world = World::new(1);
    for (protocol, numbers) in [(Tcp, &[2377, 2378, 4789, 7946][..]), (Udp, &[4789, 7946, 7947])] {
        for number in numbers {
            assert_reserved(&world, protocol, *number, "the cluster uses it");
        }
    }
    assert_eq!(refusal(&world, publishing("new", &[port(Udp, 2377, ""), port(Tcp, 7947, "")])), "");
    let mut record = ClusterRecord::clone(world.state.cluster().expect("a cluster"));
    record.cluster.data_path_port = 7777;
    world.apply(&[Change::replace(Object::Cluster(Box::new(record)))]);
    assert_reserved(&world, Udp, 7777, "VXLAN");
}

#[test]
fn the_listeners_of_every_daemon_are_reserved() {
    let mut world = listening(&["0.0.0.0:2376", "127.0.0.1:9323", "0.0.0.0:30000"]);
    assert_reserved(&world, Tcp, 2376, "the daemon of node host2 listens on it");
    for (address, is_free) in [("", false), ("::", false), ("::ffff:127.0.0.1", false), ("192.0.2.1", true)] {
        let refusal = refusal(&world, publishing("new", &[port(Tcp, 9323, address)]));
        assert_eq!(refusal.is_empty(), is_free, "{address}: {refusal}");
    }
    for (publish_mode, is_free) in MODES.into_iter().zip([false, true]) {
        let mut spec = publishing("new", &[PortConfig { publish_mode, ..port(Tcp, 2376, "") }]);
        spec.task_template.placement.constraints.push("node.hostname==host1".into());
        assert_eq!(refusal(&world, spec).is_empty(), is_free, "{publish_mode:?} on another node");
    }
    let dynamic = world.create(publishing("dynamic", &[port(Tcp, 0, "")]));
    world.settle();
    assert_eq!(world.service(&dynamic).endpoint.ports[0].published_port, 30001);
}

#[test]
fn the_ports_of_http_ingress_are_reserved_while_other_applications_have_routes() {
    let mut world = listening(&[]);
    let proxy = publishing("proxy", &[port(Tcp, 80, ""), port(Tcp, 443, "")]);
    assert_eq!(refusal(&world, proxy.clone()), "");
    world.create(in_application("shop", routed("web")));
    for number in [80, 443] {
        assert_reserved(&world, Tcp, number, "HTTP ingress listens on it");
    }
    assert_eq!(refusal(&world, publishing("quic", &[port(Udp, 443, "")])), "");
    assert_eq!(refusal(&world, in_application("shop", proxy.clone())), "");
    assert_ne!(refusal(&world, in_application("other", proxy)), "");
}

#[test]
fn a_proxy_keeps_its_port_but_neither_widens_it_nor_gets_it_back() {
    let mut world = listening(&[]);
    let original = publishing("proxy", &[port(Tcp, 80, "192.0.2.1")]);
    let proxy = world.create(original.clone());
    world.create(routed("web"));
    world.update(&proxy, |spec| spec.task_template.force_update += 1);

    let wider = publishing("proxy", &[port(Tcp, 80, "")]);
    assert!(validate::service_spec(&world.state, wider, Some(&world.service(&proxy))).is_err());

    world.update(&proxy, |spec| spec.endpoint_spec = None);
    world.settle();
    let proxy = world.service(&proxy);
    assert!(validate::returned_spec(&world.state, &original, &proxy).is_err());
    assert!(write::service(&world.state, Target::Rollback(&proxy), original, world.now).is_err());
}

#[test]
fn a_mesh_port_has_one_service_and_one_target_on_all_of_its_addresses() {
    let mut world = World::new(1);
    let (private, public) = (port(Tcp, 5432, "127.0.0.1"), port(Tcp, 5432, "192.0.2.1"));
    let other_target = PortConfig { target_port: 81, ..public.clone() };
    assert!(refusal(&world, publishing("db", &[private.clone(), other_target])).contains("duplicate"));
    world.create(publishing("db", &[private, port(Tcp, 5432, "::1")]));
    let on_node = PortConfig { publish_mode: PublishMode::Host, ..public.clone() };
    assert!(refusal(&world, publishing("new", &[public])).contains("already in use by service 'db'"));
    assert_eq!(refusal(&world, publishing("new", &[on_node])), "");
}
