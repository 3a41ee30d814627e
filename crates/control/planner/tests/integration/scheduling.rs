//! Tests for task placement and pending reasons.

use crate::world::{World, global, node, replicated};
use gantry_model::id::ServiceId;
use gantry_model::network::NetworkSpec;
use gantry_model::node::{Availability, EnginePlugin, NodePlatform, NodeState};
use gantry_model::service::{
    EndpointSpec, GenericResource, NetworkAttachmentConfig, PlacementPreference, PortConfig, PublishMode,
    ServiceMode, ServiceSpec, SpreadOver, TaskResources,
};
use gantry_model::task::TaskState;

fn reasons(world: &World, service: &ServiceId) -> Vec<String> {
    let mut reasons: Vec<String> = world
        .state
        .tasks_of_service(service)
        .filter(|task| task.status.state == TaskState::Pending)
        .map(|task| task.status.err.clone())
        .collect();
    reasons.sort();
    reasons
}

fn with(name: &str, replicas: u64, change: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = replicated(name, replicas);
    change(&mut spec);
    spec
}

fn memory(bytes: i64) -> Option<TaskResources> {
    Some(TaskResources { memory_bytes: bytes, ..TaskResources::default() })
}

#[test]
fn a_task_goes_only_where_the_plugin_of_its_network_is() {
    let mut world = World::new(3);
    let offer = |world: &mut World, number, name: &str| {
        let plugins = vec![EnginePlugin { r#type: "Network".into(), name: name.into() }];
        world.change_node(number, |node| node.description.engine.plugins = plugins);
    };
    for (number, name) in [(1, "bridge"), (2, "wire:latest"), (3, "bridge")] {
        offer(&mut world, number, name);
    }
    world.create_network("n", NetworkSpec { driver: "wire".into(), ..NetworkSpec::default() });
    let target = NetworkAttachmentConfig { target: "n".into(), ..NetworkAttachmentConfig::default() };
    let web = world.create(with("web", 2, |spec| {
        spec.task_template.networks = vec![target];
        spec.task_template.placement.max_replicas = 1;
    }));
    world.steps(8);
    assert_eq!(world.running(&web).iter().map(|task| task.node_id.clone()).collect::<Vec<_>>(), [node(2)]);
    assert_eq!(
        reasons(&world, &web),
        [
            "no suitable node (missing plugin on 2 nodes: network driver wire; max replicas per node limit exceed)"
        ]
    );
    offer(&mut world, 3, "wire");
    world.until("both run", |world| world.running(&web).len() == 2);
}

#[test]
fn a_task_that_fits_nowhere_says_why_in_dockers_words() {
    let mut world = World::new(5);
    world.change_node(1, |node| node.spec.availability = Availability::Pause);
    world.change_node(2, |node| node.status.state = NodeState::Down);
    world.change_node(3, |node| drop(node.spec.labels.insert("zone".into(), "a".into())));
    let huge = world.create(with("huge", 1, |spec| {
        spec.task_template.resources.reservations = memory(64 << 30);
    }));
    let far = world.create(with("far", 1, |spec| {
        spec.task_template.placement.constraints = vec!["node.labels.zone==a".into()];
        spec.task_template.resources.reservations = memory(7 << 30);
    }));
    let more = world.create(with("more", 1, |spec| {
        spec.task_template.placement.constraints = vec!["node.labels.zone==a".into()];
        spec.task_template.resources.reservations = memory(7 << 30);
    }));
    let arm = world.create(with("arm", 1, |spec| {
        spec.task_template.placement.platforms =
            vec![NodePlatform { os: "linux".into(), architecture: "arm64".into() }];
    }));
    let few = world.create(with("few", 4, |spec| spec.task_template.placement.max_replicas = 1));
    world.steps(8);
    assert_eq!(
        reasons(&world, &huge),
        ["no suitable node (insufficient resources on 3 nodes; 2 nodes not available for new tasks)"]
    );
    assert_eq!(world.running(&far).len(), 1);
    assert_eq!(
        reasons(&world, &more),
        [
            "no suitable node (2 nodes not available for new tasks; scheduling constraints not satisfied on 2 nodes; \
          insufficient resources on 1 node)"
        ]
    );
    assert_eq!(
        reasons(&world, &arm),
        ["no suitable node (unsupported platform on 3 nodes; 2 nodes not available for new tasks)"]
    );
    assert_eq!(world.running(&few).len(), 3);
    assert_eq!(
        reasons(&world, &few),
        ["no suitable node (max replicas per node limit exceed; 2 nodes not available for new tasks)"]
    );

    // An unchanged pending status is not rewritten.
    let index = world.state.index();
    world.settle();
    assert_eq!(world.state.index(), index);
    // The task is scheduled as soon as capacity frees up.
    world.remove(&far);
    world.until("the place is taken", |world| world.running(&more).len() == 1);
}

#[test]
fn without_nodes_there_is_no_suitable_node() {
    let mut world = World::new(1);
    world.apply(&[gantry_planner::Change::delete(gantry_planner::ObjectRef::Node(node(1)))]);
    world.agents.clear();
    let web = world.create(replicated("web", 1));
    world.settle();
    assert_eq!(reasons(&world, &web), ["no suitable node"]);
}

#[test]
fn tasks_are_spread_over_labels_before_nodes() {
    let mut world = World::new(4);
    for (number, zone) in [(1, "a"), (2, "b"), (3, "b"), (4, "b")] {
        world.change_node(number, |node| drop(node.spec.labels.insert("zone".into(), zone.into())));
    }
    let spread = SpreadOver { spread_descriptor: "node.labels.zone".into() };
    let web = world.create(with("web", 6, |spec| {
        spec.task_template.placement.preferences = vec![PlacementPreference { spread: Some(spread) }];
    }));
    world.until("6 tasks", |world| world.running(&web).len() == 6);
    assert_eq!(world.spread(&web), [3, 1, 1, 1]);
}

#[test]
fn the_least_loaded_nodes_are_taken_first_and_reservations_are_kept() {
    let mut world = World::new(3);
    let big = world.create(with("big", 3, |spec| {
        spec.task_template.resources.reservations = memory(5 << 30);
    }));
    world.until("3 tasks", |world| world.spread(&big) == [1, 1, 1]);
    let more = world.create(with("more", 4, |spec| {
        spec.task_template.resources.reservations = memory(2 << 30);
    }));
    world.steps(8);
    assert_eq!(world.spread(&more), [1, 1, 1]);
    assert_eq!(reasons(&world, &more), ["no suitable node (insufficient resources on 3 nodes)"]);

    let other = world.create(with("pin", 5, |spec| {
        spec.task_template.placement.constraints = vec!["node.hostname==host1".into()];
    }));
    world.until("5 tasks", |world| world.spread(&other) == [5, 0, 0]);
    let next = world.create(replicated("next", 2));
    world.until("2 tasks", |world| world.running(&next).len() == 2);
    assert_eq!(world.spread(&next), [0, 1, 1]);
}

#[test]
fn the_reserve_is_filled_last_and_emptied_first() {
    let mut world = World::new(3);
    world.change_node(1, |node| drop(node.spec.labels.insert("gantry.reserve".into(), "true".into())));
    let web = world.create(with("web", 4, |spec| spec.task_template.placement.max_replicas = 2));
    world.until("4 tasks", |world| world.running(&web).len() == 4);
    assert_eq!(world.spread(&web), [0, 2, 2]);
    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 6 });
    world.until("6 tasks", |world| world.running(&web).len() == 6);
    assert_eq!(world.spread(&web), [2, 2, 2]);
    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 4 });
    world.until("4 tasks again", |world| world.running(&web).len() == 4);
    assert_eq!(world.spread(&web), [0, 2, 2]);
}

#[test]
fn a_port_of_a_node_is_one_tasks_alone() {
    let mut world = World::new(2);
    let port = PortConfig {
        target_port: 80,
        published_port: 8080,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let ports = |spec: &mut ServiceSpec| {
        spec.endpoint_spec = Some(EndpointSpec { ports: vec![port.clone()], ..EndpointSpec::default() });
    };
    let web = world.create(with("web", 3, ports));
    world.settle();
    let mut agent = global("agent");
    ports(&mut agent);
    let agent = world.create(agent);
    world.steps(8);
    assert_eq!(world.running(&web).len() + world.running(&agent).len(), 2);
    let all: Vec<String> = [&web, &agent].into_iter().flat_map(|id| reasons(&world, id)).collect();
    assert!(
        all.contains(&"no suitable node (host-mode port already in use on 2 nodes)".to_owned()),
        "{all:?}"
    );
    assert!(
        all.contains(&"no suitable node (host-mode port already in use on 1 node)".to_owned()),
        "{all:?}"
    );
}

fn reserving(name: &str, replicas: u64, options: &[&str]) -> ServiceSpec {
    with(name, replicas, |spec| {
        let reserved = spec.task_template.resources.reservations.get_or_insert_default();
        reserved.generic_resources = options.iter().filter_map(|wish| GenericResource::parse(wish)).collect();
    })
}

#[test]
fn a_generic_resource_has_one_holder_and_those_who_wait_are_told_who() {
    let mut world = World::new(2);
    let offers = ["gpu=a", "gpu=b", "gpu=c", "seat=5"].map(|text| GenericResource::parse(text).unwrap());
    world.change_node(1, |node| node.description.resources.generic_resources = offers.into());
    let shares = |world: &World, service| {
        let of = |task: &gantry_model::task::Task| {
            task.assigned_generic_resources.iter().map(GenericResource::value).collect::<Vec<_>>().join(" ")
        };
        let mut all: Vec<String> = world.running(service).iter().map(|task| of(task)).collect();
        all.sort();
        all
    };
    let first = world.create(reserving("first", 3, &["gpu=1", "seat=2"]));
    world.until("two run", |world| world.running(&first).len() == 2);
    assert_eq!(shares(&world, &first), ["a 2", "b 2"], "the third finds a gpu, but only one seat");
    let second = world.create(reserving("second", 1, &["gpu=1", "gpu=a"]));
    let third = world.create(reserving("third", 1, &["tpu=1"]));
    world.steps(3);
    let reason = reasons(&world, &second).remove(0);
    assert!(reason.starts_with("no suitable node (insufficient resources on 2 nodes): first.1."), "{reason}");
    assert!(reason.contains(" holds gpu a on ") && !reason.contains("seat"), "{reason}");
    assert!(reasons(&world, &third)[0].ends_with(": no node offers tpu"));
    world.remove(&first);
    world.until("the second runs", |world| world.running(&second).len() == 1);
    assert_eq!(shares(&world, &second), ["a b"]);
}

#[test]
fn a_mixed_cluster_runs_tasks_only_on_their_platform() {
    let mut world = World::new(3);
    world.change_node(2, |node| node.description.platform.architecture = "aarch64".into());
    let only = |architecture: &str, mut spec: ServiceSpec| {
        let platform = NodePlatform { os: "linux".into(), architecture: architecture.into() };
        spec.task_template.placement.platforms = vec![platform];
        spec
    };
    let arm = world.create(only("arm64", replicated("arm", 3)));
    let intel = world.create(only("amd64", global("intel")));
    world.steps(10);
    assert_eq!((world.spread(&arm), world.spread(&intel)), (vec![0, 3, 0], vec![1, 0, 1]));
}

#[test]
fn a_sidecar_says_that_it_waits_for_the_container_that_it_joins() {
    let mut world = World::new(2);
    let mut spec = replicated("sidecar", 1);
    let host = spec.task_template.container_spec.as_mut().expect("a container").host.get_or_insert_default();
    host.network_mode = "service:db".into();
    world.create(replicated("db", 1));
    world.step();
    let sidecar = world.create(spec);
    world.until("the sidecar waits", |world| {
        let mut tasks = world.state.tasks_of_service(&sidecar);
        tasks.any(|task| task.status.err.starts_with("waiting for service db to run"))
    });
}
