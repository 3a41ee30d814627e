//! Planner tests based on small inventories.

use super::*;
use crate::docker::Container;
use crate::docker::store::Layer;
use crate::docker::swarm::{Cluster, Swarm};
use gantry_model::container::NetworkMode;
use serde_json::{Value, json};

fn here() -> NodeState {
    NodeState {
        config: EngineConfig::new("/data", "/run", "/runtime"),
        containers: BTreeSet::new(),
        volumes: BTreeSet::new(),
        networks: vec![network("bridge", "172.18.0.0/16")],
        uses_bridge: false,
        images: BTreeSet::new(),
        layers: BTreeSet::new(),
        free_bytes: 1 << 40,
        device: 0,
        cluster: Membership::Outside,
        has_authorization: false,
    }
}

fn read<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn network(name: &str, subnet: &str) -> Network {
    read(
        json!({"Id": Digest::from_content(name.as_bytes()).hex(), "Name": name, "Driver": "bridge", "Scope": "local",
        "IPAM": {"Driver": "default", "Config": [{"Subnet": subnet}]}}),
    )
}

fn image(name: &str, layers: &[(&str, u64)]) -> Image {
    let id = ImageId::new(Digest::from_content(name.as_bytes()));
    let layer = |(name, size): &(&str, u64)| Layer {
        chain: Digest::from_content(name.as_bytes()),
        size: *size,
        content: Content::Hidden,
    };
    Image {
        docker_id: name.to_owned(),
        id,
        config: "/config".into(),
        manifest: None,
        names: gantry_model::reference::Reference::parse(name).into_iter().collect(),
        layers: layers.iter().map(layer).collect(),
    }
}

/// Returns a running container started at `minute`, with fields overridden by `more`.
fn container(name: &str, minute: u8, more: Value) -> Container {
    let mut all = json!({"Id": Digest::from_content(name.as_bytes()).hex(), "Name": format!("/{name}"), "Image": "web:1",
        "State": {"Status": "running", "Pid": 9, "StartedAt": format!("2026-01-01T00:{minute:02}:00Z")},
        "Config": {"Cmd": ["serve"]}, "HostConfig": {"LogConfig": {"Type": "json-file"}},
        "NetworkSettings": {"Networks": {"bridge": {}}}});
    for (part, fields) in more.as_object().into_iter().flatten() {
        all[part].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    }
    let mut container: Container = read(all);
    container.files.upper = Some("/upper".into());
    container
}

fn docker(containers: Vec<Container>) -> Inventory {
    Inventory {
        version: Some("28".to_owned()),
        images: vec![image("web:1", &[])],
        networks: vec![network("bridge", "172.17.0.0/16"), network("net", "172.18.0.0/16")],
        containers,
        ..Inventory::default()
    }
}

fn plan(docker: &Inventory) -> ExecutionPlan {
    make(docker, &here(), &Request::default())
}

fn compose(service: &str, depends_on: &str) -> Value {
    json!({"Labels": {"com.docker.compose.project": "p", "com.docker.compose.service": service,
        "com.docker.compose.depends_on": depends_on, "com.docker.compose.image": "web:1"},
        "Healthcheck": {"Test": ["CMD", "true"], "Interval": 5_000_000_000_u64}})
}

#[test]
fn containers_start_as_they_did_but_after_what_they_need() {
    let work = plan(&docker(vec![
        container("old", 0, json!({"State": {"Status": "exited", "Pid": 0}})),
        container("app", 2, json!({"Config": compose("app", "db:service_healthy:false")})),
        container("sidecar", 1, json!({"HostConfig": {"NetworkMode": "container:app"}})),
        container("db", 4, json!({"Config": compose("db", "app:service_started:false")})),
        container("other", 3, json!({})),
    ]));
    assert_eq!(work.plan.obstacles, [""; 0]);
    let containers = work.plan.items.iter().filter(|item| item.kind == Kind::Container);
    let order: Vec<_> = containers.map(|item| (item.name.as_str(), item.away)).collect();
    assert_eq!(
        order,
        [("db", Some(3)), ("app", Some(8)), ("sidecar", Some(8)), ("other", Some(8)), ("old", None)]
    );
    let label = &work.containers[0].request.spec.program.labels["com.docker.compose.image"];
    assert_eq!(*label, work.images[0].id.to_string(), "or docker compose would make it anew");
}

#[test]
fn a_container_stays_out_of_the_network_that_it_has_left() {
    let left = |networks| container("web", 0, json!({"NetworkSettings": {"Networks": networks}}));
    let mode = |networks| plan(&docker(vec![left(networks)])).containers.remove(0).request.spec.network;
    assert_eq!(mode(json!({"net": {}})), NetworkMode::Named("net".to_owned()));
    assert_eq!(mode(json!({})), NetworkMode::None);
}

#[test]
fn the_default_network_makes_room_unless_it_is_in_use() {
    let docker = docker(Vec::new());
    let work = plan(&docker);
    assert_eq!((work.bridge.unwrap()[0].subnet.as_str(), work.networks.len()), ("172.17.0.0/16", 1));
    let work = make(&docker, &NodeState { uses_bridge: true, ..here() }, &Request::default());
    assert!(work.plan.obstacles[0].starts_with("network net: its subnet overlaps Gantry's network bridge"));
}

#[test]
fn ports_that_docker_keeps_private_do_not_become_public() {
    let mut docker = docker(Vec::new());
    docker.networks[0]
        .spec
        .options
        .insert(gantry_network::options::HOST_IP.to_owned(), "127.0.0.1".to_owned());
    assert!(plan(&docker).plan.obstacles[0].contains("ip=127.0.0.1"));
}

#[test]
fn a_socket_that_a_plug_in_guards_stays_guarded() {
    let docker = Inventory { has_authorization: true, ..docker(Vec::new()) };
    assert!(plan(&docker).plan.obstacles[0].contains("authorization-plugins"));
    let guarded = NodeState { has_authorization: true, ..here() };
    assert!(make(&docker, &guarded, &Request::default()).plan.obstacles.is_empty());
}

#[test]
fn what_plug_ins_keep_is_in_the_way() {
    let mut docker = docker(Vec::new());
    docker.volumes = vec![read(json!({"Name": "far", "Driver": "rclone"}))];
    docker.networks.push(network("woven", "10.3.0.0/24"));
    (docker.networks[2].spec.driver, docker.networks[2].spec.scope) =
        ("weave".to_owned(), "swarm".to_owned());
    let nodes = vec![read(json!({"ID": "one"}))];
    docker.swarm = Swarm::Manager(Box::new(Cluster { node: "one".to_owned(), nodes, ..Cluster::default() }));
    let obstacles = plan(&docker).plan.obstacles.join("\n");
    assert!(
        obstacles.contains("uses the volume plugin rclone") && obstacles.contains("woven"),
        "{obstacles}"
    );
}

#[test]
fn a_log_that_is_cut_is_told() {
    let mut chatty = container("chatty", 0, json!({}));
    chatty.files.is_log_cut = true;
    assert!(
        plan(&docker(vec![chatty]))
            .plan
            .notes
            .concat()
            .contains("only the last 100 MiB of the container's log")
    );
}

#[test]
fn what_is_skipped_keeps_its_data() {
    let name = Digest::from_content(b"anonymous").hex();
    let skipping = |auto_remove: bool| {
        let mut user = container("db", 0, json!({"HostConfig": {"AutoRemove": auto_remove}}));
        user.mounts = read(json!([{"Type": "volume", "Name": name, "Destination": "/data"}]));
        let docker =
            Inventory { volumes: read(json!([{"Name": name, "Driver": "local"}])), ..docker(vec![user]) };
        make(&docker, &here(), &Request { skip: vec!["db".to_owned()], ..Request::default() })
    };
    let work = skipping(false);
    assert!(work.plan.obstacles.is_empty() && work.volumes.is_empty() && work.leaves_some);
    assert!(skipping(true).plan.obstacles[0].contains("also delete the container's anonymous volumes"));
}

#[test]
fn shared_layers_count_once_and_must_fit() {
    let mut docker = docker(Vec::new());
    docker.images = vec![
        image("a:1", &[("base", 100), ("a", 10)]),
        image("b:1", &[("base", 100), ("b", 1)]),
        image("", &[("c", 7)]),
    ];
    let work = plan(&docker);
    let sizes = work.plan.items.iter().filter(|item| item.kind == Kind::Image).map(|item| item.size);
    assert_eq!((sizes.flatten().collect::<Vec<_>>(), work.plan.needed), (vec![110, 1], 211));
    let work = make(&docker, &NodeState { free_bytes: MIN_FREE_BYTES + 210, ..here() }, &Request::default());
    assert!(work.plan.obstacles[0].starts_with("not enough disk space"));
}

#[test]
fn a_service_with_data_stays_on_its_node_of_a_larger_swarm() {
    let mut docker = docker(Vec::new());
    let node = |id: &str| read(json!({"ID": id, "Description": {"Hostname": format!("host-{id}")}}));
    docker.swarm = Swarm::Manager(Box::new(Cluster {
        node: "one".to_owned(),
        nodes: vec![node("one"), node("two")],
        services: vec![read(json!({"ID": "s", "Spec": {"Name": "db", "TaskTemplate": {
            "Placement": {"Constraints": ["node.id != one"]},
            "ContainerSpec": {"Mounts": [{"Type": "volume", "Source": "data"}]}}}}))],
        tasks: vec![read(json!({"ServiceID": "s", "NodeID": "two"}))],
        ..Cluster::default()
    }));
    assert!(plan(&docker).plan.obstacles[0].contains("--services"));
    let work = make(&docker, &here(), &Request { services: Some(true), ..Request::default() });
    let (spec, awaited) = &work.swarm.unwrap().services[0];
    assert_eq!(
        spec.task_template.placement.constraints,
        ["node.hostname != host-one", "node.hostname==host-two"]
    );
    assert_eq!(*awaited, 0);
}
