//! Tests for address ownership during live migration, and for abandoned migrations.

use crate::world::{World, node, replicated};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::service::{NetworkAttachmentConfig, ServiceMode};
use gantry_model::task::{Task, TaskState};
use gantry_planner::{assignment, live_migration};
use std::net::IpAddr;
use std::sync::Arc;

/// Creates two nodes, one task of `web`, and a service that keeps the network present on both nodes.
fn start() -> (World, ServiceId) {
    let mut world = World::new(2);
    world.create_network("net", Default::default());
    let [_, web] = [crate::world::global("other"), replicated("web", 1)].map(|mut spec| {
        spec.task_template.networks =
            vec![NetworkAttachmentConfig { target: "net".into(), ..Default::default() }];
        world.create(spec)
    });
    world.until("it runs", |world| world.running(&web).len() == 1);
    (world, web)
}

/// Starts migrating the task to the other node and waits until the target task is ready.
fn begin(world: &mut World, web: &ServiceId, id: &str) -> (Arc<Task>, TaskId) {
    let (old, new) = (world.running(web).remove(0), TaskId::parse(id).expect("an id"));
    let to = node(if old.node_id == node(1) { 2 } else { 1 });
    world.apply(
        &live_migration::begin(&world.state, &old.id, to.as_str(), new.clone(), world.now).expect("a move"),
    );
    world.until("prepared", |world| {
        world.state.task(&new).is_some_and(|new| new.status.state == TaskState::Ready)
    });
    (old, new)
}

/// Returns the address of the node that hosts the only backend of `web`.
fn place(world: &World) -> IpAddr {
    let overlay = assignment(&world.state, &node(1)).overlay().expect("an overlay");
    let net = overlay.networks.iter().find(|network| network.name == "net").expect("the network");
    let service = net.services.iter().find(|service| service.name == "web").expect("the service");
    let found: Vec<_> = net.endpoints.iter().filter(|one| one.addresses == service.backends).collect();
    assert_eq!((found.len(), service.leaving.len()), (1, 0), "{}", world.table());
    found[0].node_address
}

#[test]
fn the_address_changes_its_node_in_one_step() {
    let (mut world, web) = start();
    for id in ["there", "back"] {
        let before = place(&world);
        let (old, new) = begin(&mut world, &web, id);
        world.steps(10);
        assert_eq!((place(&world), &world.running(&web)[0].id), (before, &old.id));
        world.apply(&live_migration::finish(&world.state, &new).expect("a finished move"));
        assert!(live_migration::abort(&world.state, &new).is_err());
        for _ in 0..10 {
            assert_ne!(place(&world), before);
            world.step();
        }
        let now = world.running(&web);
        assert_eq!(
            (now.len(), &now[0].id, &now[0].networks_attachments),
            (1, &new, &old.networks_attachments)
        );
    }
}

#[test]
fn a_move_that_is_given_up_or_abandoned_leaves_nothing() {
    let (mut world, web) = start();
    let before = place(&world);
    let (old, first) = begin(&mut world, &web, "first");
    world.apply(&live_migration::abort(&world.state, &first).expect("an open move"));
    assert!(live_migration::finish(&world.state, &first).is_err());
    begin(&mut world, &web, "second");
    world.now += jiff::SignedDuration::from_mins(20);
    world.until("only the old task is left", |world| {
        assert_eq!(place(world), before);
        world.state.tasks_of_service(&web).count() == 1
    });
    assert_eq!(world.running(&web)[0].id, old.id);
}

#[test]
fn a_task_that_is_stopped_meanwhile_does_not_arrive() {
    let (mut world, web) = start();
    let (_, new) = begin(&mut world, &web, "new");
    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.settle();
    assert!(live_migration::finish(&world.state, &new).is_err());
    world.until("no task is left", |world| world.state.tasks_of_service(&web).count() == 0);
}
