//! Tests for the placement and addressing of tasks that inherit sockets or state.

use crate::world::{World, global, node, replicated, set_image};
use gantry_model::id::ServiceId;
use gantry_model::node::Availability;
use gantry_model::service::{
    EndpointSpec, FailureAction, NetworkAttachmentConfig, PortConfig, PublishMode, ServiceSpec,
    TaskResources, UpdateConfig, UpdateOrder, UpdateState,
};
use gantry_model::task::{Task, TaskState};
use gantry_planner::{assignment, validate};
use std::sync::Arc;

const SOCKETS: (&str, &str) = ("gantry.sockets", "80");
const STATE: (&str, &str) = ("gantry.handover", "SIGUSR1");

fn labelled(mut spec: ServiceSpec, labels: &[(&str, &str)]) -> ServiceSpec {
    spec.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    spec
}

/// Starts a service on the network `net` with an ingress port.
fn running(world: &mut World, mut spec: ServiceSpec, count: usize) -> ServiceId {
    world.create_network("net", Default::default());
    spec.task_template.networks =
        vec![NetworkAttachmentConfig { target: "net".into(), ..Default::default() }];
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    spec.endpoint_spec.get_or_insert_default().ports.push(port);
    let id = world.create(spec);
    world.until("all run", |world| world.running(&id).len() == count);
    id
}

fn update(world: &mut World, service: &ServiceId, change: impl FnOnce(&mut ServiceSpec)) -> Vec<Arc<Task>> {
    world.update(service, change);
    world.until("updated", |world| world.update_state(service) == Some(UpdateState::Completed));
    world.running(service)
}

#[test]
fn addresses_stay_in_the_network_and_the_mesh_at_every_moment_of_an_update() {
    let kinds = [replicated("web", 3), global("web")];
    for (spec, order) in
        kinds.iter().flat_map(|spec| [UpdateOrder::StopFirst, UpdateOrder::StartFirst].map(|o| (spec, o)))
    {
        let mut world = World::new(3);
        let mut spec = labelled(spec.clone(), &[SOCKETS]);
        spec.update_config = Some(UpdateConfig { order: Some(order), ..UpdateConfig::default() });
        let own = PortConfig {
            target_port: 80,
            published_port: 81,
            publish_mode: PublishMode::Host,
            ..Default::default()
        };
        spec.endpoint_spec = Some(EndpointSpec { ports: vec![own], ..EndpointSpec::default() });
        let web = running(&mut world, spec, 3);
        let seen = |world: &World| {
            let overlay = assignment(&world.state, &node(1)).overlay().expect("an overlay");
            let net = overlay.networks.iter().find(|network| network.name == "net").expect("the network");
            let members: Vec<_> =
                net.endpoints.iter().map(|e| (e.addresses.clone(), e.node_address)).collect();
            (members, net.services.clone(), overlay.ingress.clone())
        };
        let (first, before) = (world.running(&web), seen(&world));
        for image in ["app:2", "app:3"] {
            world.update(&web, |spec| set_image(spec, image));
            world.until("updated", |world| {
                assert_eq!(seen(world), before, "{}", world.table());
                world.update_state(&web) == Some(UpdateState::Completed)
            });
        }
        for (old, new) in first.iter().zip(world.running(&web)) {
            assert_eq!((new.shared_sandbox(), new.spec_version), (Some(&old.id), old.spec_version + 2));
        }
    }
}

#[test]
fn other_settings_of_the_network_need_a_new_shared_sandbox_but_the_state_stays_on_its_node() {
    let mut world = World::new(3);
    let web = running(&mut world, labelled(replicated("web", 1), &[SOCKETS, STATE]), 1);
    let old = world.running(&web).remove(0);
    let new = update(&mut world, &web, |spec| {
        let container = spec.task_template.container_spec.as_mut().expect("a container");
        container.sysctls.insert("net.core.somaxconn".into(), "9".into());
    });
    assert_eq!((&new[0].node_id, &new[0].inherited_sandbox), (&old.node_id, &None));
    assert_ne!(new[0].networks_attachments, old.networks_attachments);
}

#[test]
fn a_slot_leaves_a_drained_node_without_its_shared_sandbox() {
    let mut world = World::new(2);
    let web = running(&mut world, labelled(replicated("web", 1), &[SOCKETS, STATE]), 1);
    let old = world.running(&web).remove(0);
    let number = if old.node_id == node(1) { 1 } else { 2 };
    world.change_node(number, |node| node.spec.availability = Availability::Drain);
    world.until("it runs elsewhere", |world| {
        world.running(&web).iter().any(|task| task.node_id != old.node_id)
    });
    assert!(world.running(&web).iter().all(|task| task.inherited_sandbox.is_none()));
}

#[test]
fn a_successor_waits_for_room_on_its_node_and_says_so() {
    let mut world = World::new(2);
    let mut spec = labelled(replicated("web", 1), &[STATE]);
    let memory_bytes = world.state.node(&node(1)).expect("a node").description.resources.memory_bytes;
    spec.task_template.resources.reservations = Some(TaskResources { memory_bytes, ..Default::default() });
    let web = running(&mut world, spec, 1);
    let old = world.running(&web);
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.steps(20);
    assert_eq!(world.running(&web).iter().map(|task| &task.id).collect::<Vec<_>>(), [&old[0].id]);
    assert!(
        world
            .table()
            .contains("(insufficient resources on 1 node): handover requires the new task to run on node"),
        "{}",
        world.table()
    );
}

#[test]
fn a_task_that_has_given_its_state_away_is_not_kept_for_a_roll_back() {
    let mut world = World::new(1);
    let mut spec = labelled(replicated("web", 1), &[STATE]);
    let (failure_action, monitor) = (Some(FailureAction::Rollback), 30_000_000_000);
    spec.update_config = Some(UpdateConfig { failure_action, monitor, ..UpdateConfig::default() });
    let web = running(&mut world, spec, 1);
    let old = world.running(&web).remove(0);
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("the old one is told to stop", |world| {
        world.running(&web).iter().all(|task| task.id != old.id)
    });
    assert_eq!(world.running(&web).first().map(|new| new.status.state), Some(TaskState::Running));
    assert_eq!(world.update_state(&web), Some(UpdateState::Updating));
}

#[test]
fn what_has_no_successor_beside_it_is_refused() {
    let world = World::new(1);
    let refusal = |world: &World, labels: &[(&str, &str)]| {
        let spec = labelled(replicated("web", 1), labels);
        validate::service_spec(&world.state, spec, None).expect_err("a refusal").to_string()
    };
    assert!(refusal(&world, &[STATE, ("gantry.singleton", "true")]).contains("never run at the same time"));
    assert!(refusal(&world, &[SOCKETS, ("gantry.function", "cgi")]).contains("not supported for functions"));
    assert!(
        refusal(&world, &[SOCKETS, ("gantry.job.schedule", "@daily")]).contains("not supported for jobs")
    );
}
