//! The names that nodes get when they connect.

use crate::world::{World, node};
use gantry_model::node::{NodeRole, NodeSpec, NodeState};
use gantry_planner::{node_name, validate};

fn connects(world: &mut World, number: usize, hostname: &str) -> String {
    let name = node_name::choose(&world.state, world.state.node(&node(number)).unwrap(), hostname);
    world.change_node(number, |it| {
        (it.description.hostname, it.status.state) = (name.clone(), NodeState::Ready);
        it.status.message.clear();
    });
    name
}

fn joins(world: &mut World, number: usize, hostname: &str) -> String {
    world.add_node(number);
    world.change_node(number, |it| it.description.hostname.clear());
    connects(world, number, hostname)
}

#[test]
fn no_node_takes_the_name_of_another_even_while_that_is_down() {
    let mut world = World::new(3);
    world.change_node(1, |it| it.spec.role = NodeRole::Manager);
    world.change_node(2, |it| it.status.state = NodeState::Down);
    assert_eq!(connects(&mut world, 3, "host2"), "host3");
    assert_eq!(
        connects(&mut world, 3, "unused"),
        "host3",
        "a constraint may name a node that has yet to join"
    );
    assert_eq!(connects(&mut world, 1, "HOST2"), "host1");
    assert_eq!(connects(&mut world, 1, "unused"), "unused");
    assert_eq!(joins(&mut world, 4, "Host2"), "Host2-n00004");
    assert_eq!(connects(&mut world, 4, "Host2"), "Host2-n00004");
}

#[test]
fn a_machine_that_has_left_joins_again_under_its_name() {
    let mut world = World::new(2);
    world.change_node(2, |it| (it.status.state, it.status.left) = (NodeState::Down, true));
    assert_eq!(joins(&mut world, 3, "host2"), "host2");
    assert_eq!(connects(&mut world, 2, "host2"), "host2-n00002");
}

#[test]
fn an_administrator_gives_a_node_any_free_name() {
    let mut world = World::new(2);
    let rename = |name: &str| {
        let old = world.state.node(&node(2)).unwrap();
        validate::node_update(
            &world.state,
            old,
            old.version,
            NodeSpec { name: name.into(), ..old.spec.clone() },
        )
    };
    assert!(rename("HOST1").unwrap_err().to_string().contains("node n00001 has the name"));
    assert!(rename("a b").is_err());
    let renamed = rename("db").unwrap();
    world.change_node(2, |it| *it = renamed);
    world.change_node(2, |it| it.spec.role = NodeRole::Manager);
    assert_eq!(connects(&mut world, 2, "host2"), "db");
}
