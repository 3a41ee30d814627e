//! Tests for node rollouts, rebalancing and the replacement of lost managers.

use crate::volumes::with_volumes;
use crate::world::{World, global, node, replicated};
use gantry_model::digest::Digest;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{Availability, MANAGER_ELIGIBLE_LABEL, ManagerStatus, NodeRole, Reachability};
use gantry_model::operation_status::OperationState;
use gantry_planner::kinds::{self, PutMode};
use gantry_planner::{Planner, manager_replacement, node_rollout, rebalance};
use gantry_resources::node_rollout::{ActionState, NAME, NodeAction, NodeRollout, NodeRolloutStatus};
use gantry_resources::rebalance::{Rebalance, RebalanceStatus};
use gantry_resources::{RawResource, Resource};
use serde_json::json;
use std::time::Duration;

/// Returns a cluster whose first node is the leader.
pub fn cluster(nodes: usize, managers: usize) -> World {
    let mut world = World::new(nodes);
    (1..=managers).for_each(|number| world.set_reachability(number, Reachability::Reachable));
    world
}

impl World {
    pub fn put_spec<R: Resource + serde::Serialize>(&mut self, name: &str, spec: &R) {
        let resource = RawResource::new(R::KIND, name, spec);
        self.apply(&kinds::put(&self.state, &resource, PutMode::Apply, self.now).expect("a valid resource"));
    }

    fn set_reachability(&mut self, number: usize, reachability: Reachability) {
        let status =
            ManagerStatus { leader: number == 1, reachability: Some(reachability), addr: String::new() };
        self.change_node(number, |node| {
            (node.spec.role, node.manager_status) = (NodeRole::Manager, Some(status))
        });
    }

    /// Reboots nodes until the rollout ends, with a new leader in every step. `act` stands for the node.
    fn reboot(
        &mut self,
        numbers: &[usize],
        mut act: impl FnMut(&World, &NodeId) -> ActionState,
    ) -> NodeRolloutStatus {
        let nodes = numbers.iter().copied().map(node).collect();
        self.put_spec(NAME, &NodeRollout { action: NodeAction::Reboot, nodes, timeout_seconds: 60 });
        for _ in 0..600 {
            let report = node_rollout::request(&self.state).map(|request| act(self, &request.node));
            self.apply(&node_rollout::plan(&self.state, report.as_ref(), self.now).changes);
            self.planner = Planner::default();
            self.step();
            let status = self.state.resources().get::<NodeRollout>(NAME).expect("the rollout").status;
            if status.state != OperationState::Running {
                assert!(self.state.nodes().iter().all(|node| node.availability() == Availability::Active));
                return status.clone();
            }
        }
        panic!("the rollout has not ended");
    }

    /// Rebalances until that ends, and checks that no service ever has fewer running tasks than before.
    fn rebalance(&mut self, services: &[ServiceId]) -> RebalanceStatus {
        let before = Vec::from_iter(services.iter().map(|id| self.running(id).len()));
        self.put_spec(NAME, &Rebalance { services: services.to_vec(), timeout_seconds: 30 });
        for _ in 0..600 {
            let plan = rebalance::plan(&self.state, self.now, &mut self.ids);
            self.apply(&plan.changes);
            self.step();
            assert!(services.iter().zip(&before).all(|(id, count)| self.running(id).len() >= *count));
            let status = self.state.resources().get::<Rebalance>(NAME).expect("the rebalance").status;
            if status.state != OperationState::Running {
                return status.clone();
            }
        }
        panic!("the rebalance has not ended");
    }
}

#[test]
fn workers_reboot_first_and_the_leader_last_and_each_is_empty() {
    let mut world = cluster(4, 3);
    let (web, agent) = (world.create(replicated("web", 4)), world.create(global("agent")));
    world.steps(6);
    let status = world.reboot(&[1, 2, 3, 4], |world, id| {
        assert!(world.state.tasks_of_node(id).all(|task| task.status.state.is_terminal()));
        assert_eq!((world.running(&web).len(), world.running(&agent).len()), (4, 3));
        ActionState::Succeeded
    });
    assert_eq!((status.state, status.done), (OperationState::Succeeded, [4, 2, 3, 1].map(node).to_vec()));
}

#[test]
fn a_canceled_reboot_waits_for_its_node_and_takes_no_other() {
    let (mut world, key) = (cluster(3, 3), gantry_resources::ResourceKey::new(NodeRollout::KIND, NAME));
    world.put_spec(
        NAME,
        &NodeRollout { action: NodeAction::Reboot, nodes: [2, 3].map(node).into(), timeout_seconds: 60 },
    );
    let run = |world: &mut World, report: Option<&ActionState>| {
        for _ in 0..10 {
            assert!(node_rollout::request(&world.state).is_none_or(|request| request.node == node(2)));
            world.apply(&node_rollout::plan(&world.state, report, world.now).changes);
            world.apply(&kinds::GarbageCollector::default().plan(&world.state, world.now));
            world.step();
        }
        world.state.resources().raw(&key).is_some()
    };
    run(&mut world, None);
    world.apply(&kinds::remove(&world.state, &key, world.now).expect("remove"));
    assert_eq!([run(&mut world, None), run(&mut world, Some(&ActionState::Succeeded))], [true, false]);
}

#[test]
fn a_node_in_a_maintenance_window_of_any_name_is_upgraded() {
    for name in ["deletion", "reboot"] {
        let mut world = cluster(2, 1);
        world.set(crate::maintenance::KIND, name, "nodes=host2|schedule=2026-01-01 00:00|duration=1h");
        world.steps(2);
        assert!(world.state.node(&node(2)).is_some_and(|node| node.maintenance.is_some()));
        let action = NodeAction::Upgrade { package: Digest::from_content(b"") };
        world.put_spec(NAME, &NodeRollout { action, nodes: [node(2)].into(), timeout_seconds: 60 });
        for _ in 0..10 {
            world.apply(&node_rollout::plan(&world.state, Some(&ActionState::Succeeded), world.now).changes);
            world.step();
        }
        let status = world.state.resources().get::<NodeRollout>(NAME).expect("the rollout").status;
        assert_eq!(status.state, OperationState::Succeeded, "{name}: {}", status.message);
    }
}

#[test]
fn a_failure_stops_the_rollout() {
    let status = cluster(3, 1).reboot(&[1, 2, 3], |_, id| {
        assert_eq!(*id, node(2));
        ActionState::Failed("no power".into())
    });
    assert_eq!((status.state, &*status.message), (OperationState::Failed, "node host2: no power"));
}

#[test]
fn a_service_whose_new_tasks_exit_right_away_stops_the_rollout() {
    let mut world = cluster(3, 1);
    let agent = world.create(global("agent"));
    world.steps(20);
    let nodes = [node(2), node(3)].into();
    world.put_spec(NAME, &NodeRollout { action: NodeAction::Reboot, nodes, timeout_seconds: 60 });
    for _ in 0..100 {
        let report = world.crashing.as_ref().map(|_| &ActionState::Succeeded);
        world.apply(&node_rollout::plan(&world.state, report, world.now).changes);
        // From the drain on, the node's tasks fail one step after they have started.
        world.crashing = world.crashing.take().or(node_rollout::request(&world.state).map(|it| it.node));
        world.step();
    }
    let status = world.state.resources().get::<NodeRollout>(NAME).expect("the rollout").status;
    assert_eq!(status.message, "node host2: service agent has not recovered (timed out after 1m0s)");
    assert!(world.running(&agent).len() >= 2);
}

#[test]
fn a_service_that_does_not_recover_stops_the_rollout() {
    let mut world = cluster(3, 1);
    let agent = world.create(global("agent"));
    world.steps(6);
    world.unpullable.extend(world.service(&agent).spec.task_template.container_spec.map(|it| it.image));
    let status = world.reboot(&[2, 3], |_, _| ActionState::Succeeded);
    assert_eq!(status.message, "node host2: service agent has not recovered (timed out after 1m0s)");
}

#[test]
fn a_manager_does_not_reboot_if_that_costs_the_quorum() {
    for (managers, state) in [(3, OperationState::Failed), (5, OperationState::Succeeded)] {
        let mut world = cluster(managers, managers);
        world.set_reachability(3, Reachability::Unreachable);
        let status = world.reboot(&[2], |_, _| ActionState::Succeeded);
        assert_eq!((status.state, status.message.contains("manager host3")), (state, managers == 3));
    }
}

#[test]
fn a_reboot_waits_for_the_disruption_budget() {
    let mut world = cluster(4, 1);
    let mut spec = with_volumes("db", 4, &["data-{{.Task.Slot}}"]);
    spec.labels.insert("gantry.stateful".into(), "true".into());
    let db = world.create(spec);
    world.until("all members run", |world| world.spread(&db) == [1; 4]);
    world.lose(4);
    let status = world.reboot(&[2], |_, _| panic!("the node must not reboot"));
    assert!(status.message.contains("disruption budget"), "{}", status.message);
    assert_eq!(world.spread(&db)[1], 1);
}

#[test]
fn a_rebalance_spreads_stateless_tasks_and_leaves_data_alone() {
    let mut world = cluster(1, 1);
    let specs =
        [replicated("web", 6), replicated("a", 1), replicated("b", 1), with_volumes("db", 1, &["data"])];
    let services = specs.map(|spec| world.create(spec));
    world.steps(6);
    (2..=3).for_each(|number| world.add_node(number));
    let status = world.rebalance(&services);
    assert_eq!((status.state, status.moved), (OperationState::Succeeded, 6));
    assert_eq!((world.spread(&services[0]), world.spread(&services[3])), (vec![2, 2, 2], vec![1, 0, 0]));
    assert_eq!(status.skipped["db"], "it has data on its nodes");
    world.apply(
        &kinds::remove(&world.state, &gantry_resources::ResourceKey::new(Rebalance::KIND, NAME), world.now)
            .expect("remove"),
    );
    assert_eq!(world.rebalance(&services).moved, 0);
}

#[test]
fn a_rebalance_leaves_a_service_on_the_host_network_alone() {
    let mut world = cluster(1, 1);
    let mut spec = replicated("web", 2);
    spec.task_template.networks.push(Default::default());
    spec.task_template.networks[0].target = "host".into();
    let web = world.create(spec);
    world.until("both replicas run", |world| world.spread(&web) == [2]);
    world.add_node(2);
    let status = world.rebalance(std::slice::from_ref(&web));
    assert_eq!(world.spread(&web), [2, 0]);
    assert!(status.skipped["web"].contains("host network"), "{status:?}");
}

#[test]
fn a_rebalance_keeps_zones_even() {
    let mut world = cluster(2, 1);
    let set_zone = |world: &mut World, number, zone: &str| {
        world.change_node(number, |node| node.spec.labels = [("zone".into(), zone.into())].into());
    };
    set_zone(&mut world, 1, "a");
    set_zone(&mut world, 2, "b");
    let mut spec = replicated("web", 8);
    let preferences = json!([{"Spread": {"SpreadDescriptor": "node.labels.zone"}}]);
    spec.task_template.placement.preferences = serde_json::from_value(preferences).expect("preferences");
    let web = [world.create(spec)];
    world.steps(6);
    world.add_node(3);
    set_zone(&mut world, 3, "b");
    assert_eq!((world.rebalance(&web).moved, world.spread(&web[0])), (2, vec![4, 2, 2]));
}

#[test]
fn a_rebalance_stops_at_a_task_that_does_not_start() {
    let mut world = cluster(1, 1);
    let web = [world.create(replicated("web", 4))];
    world.steps(6);
    world.add_node(2);
    world.unpullable.extend(world.service(&web[0]).spec.task_template.container_spec.map(|it| it.image));
    let status = world.rebalance(&web);
    assert_eq!((status.state, status.moved), (OperationState::Failed, 0));
    world.steps(20);
    let live = world.state.tasks_of_service(&web[0]).filter(|task| gantry_planner::index::is_live(task));
    assert_eq!((live.count(), world.spread(&web[0])), (4, vec![4, 0]));
}

#[test]
fn only_an_eligible_worker_replaces_a_lost_manager() {
    let mut world = cluster(5, 3);
    world.set_reachability(2, Reachability::Unreachable);
    world.lose(2);
    let managers_after = |world: &mut World, seconds| {
        world.steps(seconds);
        world.apply(&manager_replacement::plan(&world.state, Duration::from_secs(10), world.now).changes);
        let is_manager =
            |number: &usize| world.state.node(&node(*number)).expect("a node").spec.role == NodeRole::Manager;
        Vec::from_iter((1..=5).filter(is_manager))
    };
    assert_eq!(managers_after(&mut world, 20), [1, 2, 3]);
    world.regain(2);
    world.lose(2);
    world.change_node(5, |node| node.spec.labels = [(MANAGER_ELIGIBLE_LABEL.into(), "true".into())].into());
    assert_eq!(managers_after(&mut world, 9), [1, 2, 3]);
    assert_eq!(managers_after(&mut world, 1), [1, 3, 5]);
}
