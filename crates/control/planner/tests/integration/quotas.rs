//! Tests for quota admission, enforcement in the scheduler, and bypass attempts.

use crate::teams::{CPU, owned};
use crate::world::{World, global, replicated, set_image};
use gantry_model::id::ServiceId;
use gantry_model::node::Availability;
use gantry_model::service::{
    Scale, Service, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder, UpdateState,
};
use gantry_model::task::TaskState;
use gantry_planner::{Change, Object, team, validate};
use serde_json::json;

fn refusal(world: &World, spec: ServiceSpec) -> String {
    let existing = world.state.service_named(&spec.name).map(AsRef::as_ref);
    validate::service_spec(&world.state, spec, existing)
        .err()
        .map(|reason| reason.to_string())
        .unwrap_or_default()
}

/// Creates a cluster in which four tasks of `web` exhaust the quota of `a`.
fn full(order: UpdateOrder) -> (World, ServiceId) {
    let mut world = World::new(3);
    world.quota("a", "cpu=4");
    let mut spec = owned(replicated("web", 4), "a", 1, 0);
    spec.update_config = Some(UpdateConfig { order: Some(order), parallelism: 0, ..UpdateConfig::default() });
    let id = world.create(spec);
    world.steps(5);
    (world, id)
}

#[test]
fn wrong_settings_are_refused_with_their_key() {
    for text in ["cpu=-1", "cpu=NaN", "memory=much", "services=1.5", "weight=0", "gpus=1", "cpu=", "storage="]
    {
        let reason = World::new(1).put("quota", "a", text).expect_err(text).to_string();
        assert!(
            reason.starts_with(&format!("invalid quota a: {}: ", text.split('=').next().unwrap())),
            "{reason}"
        );
    }
}

#[test]
fn a_refusal_says_which_quota_and_how_much() {
    let mut world = World::new(3);
    world.quota("a", "cpu=4|memory=8g|services=2");
    world.create(owned(replicated("web", 2), "a", 1, 1));
    for (spec, reason) in [
        (owned(replicated("x", 2), "a", 1, 3), ""),
        (owned(replicated("web", 4), "a", 1, 1), ""),
        (
            owned(replicated("web", 5), "a", 1, 1),
            "exceeded: cpu limit is 4, other services use 0, and web requests 5 (5 × 1)",
        ),
        (
            owned(replicated("x", 1), "a", 1, 7),
            "exceeded: memory limit is 8GiB, other services use 2GiB, and x requests 7GiB (1 × 7GiB)",
        ),
        (
            owned(global("x"), "a", 1, 1),
            "exceeded: cpu limit is 4, other services use 2, and x requests 3 (3 × 1)",
        ),
        (owned(replicated("x", 0), "a", 5, 1), "exceeded: cpu limit is 4, but a single task of x requests 5"),
        (
            owned(replicated("x", 1), "a", 1, 0),
            "limits memory to 8GiB, but service x has no limit; set --limit-memory, or mem_limit in a Compose file",
        ),
    ] {
        assert_eq!(refusal(&world, spec).trim_start_matches("quota of a "), reason);
    }
    let mut huge = owned(replicated("x", 10_000_000), "a", 1, 1);
    huge.task_template.resources.reservations.as_mut().unwrap().nano_cpus = i64::MAX;
    assert!(refusal(&world, huge).contains("a single task"), "a reservation above the limit counts");
    let second = world.create(owned(replicated("second", 0), "a", 1, 1));
    let third = owned(replicated("third", 0), "a", 1, 1);
    assert_eq!(
        refusal(&world, third.clone()),
        "quota of a exceeded: services limit is 2, and the team already has 2, so service third cannot be added"
    );
    world.remove(&second);
    assert_eq!(refusal(&world, third), "");
}

#[test]
fn storage_is_the_sizes_of_volumes_and_of_the_writable_layer() {
    let mut world = World::new(1);
    world.quota("a", "storage=10g");
    let with = |replicas, options: serde_json::Value| {
        let mut spec = owned(replicated("db", replicas), "a", 0, 0);
        let mount = json!({"Type": "volume", "Source": "v", "Target": "/v", "VolumeOptions": {"DriverConfig": {"Options": options}}});
        let container =
            json!({"Image": "db", "Mounts": [mount], "GantryHostConfig": {"StorageOpt": {"size": "1g"}}});
        spec.task_template.container_spec = serde_json::from_value(container).expect("a container");
        spec
    };
    assert!(refusal(&world, with(1, json!({}))).ends_with("volume-opt=size=SIZE for the volume at /v"));
    assert_eq!(refusal(&world, with(1, json!({"type": "nfs"}))), "");
    assert!(refusal(&world, with(3, json!({"size": "4g"}))).ends_with("requests 15GiB (3 × 5GiB)"));
    world.create(with(2, json!({"size": "4g"})));
    world.settle();
    assert_eq!(team::quota_status(&world.state, "a").unwrap().used.storage_bytes, 10 << 30);
}

#[test]
fn a_service_cannot_leave_its_team() {
    let (world, _) = full(UpdateOrder::StopFirst);
    for team in ["", "b"] {
        assert!(refusal(&world, owned(replicated("web", 4), team, 1, 0)).contains("cannot change the team"));
    }
    let mut forged = replicated("forged", 1);
    forged.task_template.owner = "a".into();
    assert_eq!(validate::service_spec(&world.state, forged, None).unwrap().task_template.owner, "");
}

#[test]
fn what_the_autoscaler_new_nodes_and_jobs_add_waits_for_the_quota() {
    let mut world = World::new(2);
    world.quota("a", "cpu=4");
    let agent = world.create(owned(global("agent"), "a", 1, 0));
    let web = world.create(owned(replicated("web", 1), "a", 1, 0));
    world.steps(5);
    let scaled = Service { scale: Some(Scale { replicas: 5, ..Scale::default() }), ..world.service(&web) };
    world.apply(&[Change::replace(Object::Service(Box::new(scaled)))]);
    world.steps(5);
    world.add_node(3);
    let batch = world.batch("batch", "a", "shards=2");
    world.steps(5);
    assert_eq!((world.used("a"), world.running(&web).len()), (4, 2));
    for id in [&agent, &web, &batch] {
        assert_eq!(world.reasons(id), ["quota of a exceeded: cpu limit is 4, with 1 requested and 4 in use"]);
    }
    world.remove(&web);
    world.settle();
    assert_eq!(world.reasons(&batch).len(), 1, "tasks count until they have ended");
    world.steps(6);
    assert_eq!((world.running(&agent).len(), world.running(&batch).len()), (3, 1));
}

#[test]
fn a_crashed_task_gets_its_part_back_before_the_autoscaler() {
    let (mut world, web) = full(UpdateOrder::StopFirst);
    let id = world.create(owned(replicated("busy", 0), "a", 1, 0));
    let scaled = Service { scale: Some(Scale { replicas: 5, ..Scale::default() }), ..world.service(&id) };
    world.apply(&[Change::replace(Object::Service(Box::new(scaled)))]);
    world.step();
    let crashed = world.running(&web).remove(0);
    world.agents.get_mut(&crashed.node_id).unwrap().containers.insert(crashed.id.clone(), TaskState::Failed);
    world.steps(15);
    assert_eq!((world.running(&web).len(), world.running(&id).len()), (4, 0));
}

#[test]
fn a_full_or_lowered_quota_lets_an_update_through_one_task_at_a_time() {
    for (order, limit) in
        [(UpdateOrder::StartFirst, 4), (UpdateOrder::StartFirst, 2), (UpdateOrder::StopFirst, 2)]
    {
        let (mut world, id) = full(order);
        world.quota("a", &format!("cpu={limit}"));
        world.update(&id, |spec| set_image(spec, "app:2"));
        let least = if order == UpdateOrder::StartFirst { 4 } else { 2 };
        world.until("the update is complete", |world| {
            assert!(world.used("a") <= 5 && world.running(&id).len() >= least, "{}", world.table());
            world.update_state(&id) == Some(UpdateState::Completed)
        });
        assert_eq!(world.running(&id).len(), 4);
    }
}

#[test]
fn a_full_quota_replaces_the_tasks_of_lost_and_drained_nodes_and_lends_their_part_to_nobody() {
    let (mut world, id) = full(UpdateOrder::StopFirst);
    let batch = world.batch("batch", "a", "shards=2");
    world.lose(1);
    world.steps(15);
    assert_eq!((world.spread(&id), world.used("a")), (vec![0, 2, 2], 4));
    world.change_node(2, |node| node.spec.availability = Availability::Drain);
    world.regain(1);
    world.steps(20);
    assert_eq!((world.spread(&id), world.running(&batch).len()), (vec![2, 0, 2], 0));
}

#[test]
fn an_owner_above_its_quota_keeps_its_tasks_and_can_only_shrink() {
    let (mut world, id) = full(UpdateOrder::StopFirst);
    let before = world.runners(&id);
    world.quota("a", "cpu=1|memory=1g");
    world.steps(40);
    assert_eq!(world.runners(&id), before);
    let standing = team::quota_status(&world.state, "a").unwrap();
    assert_eq!((standing.used.nano_cpus, standing.limits.nano_cpus), (4 * CPU, Some(CPU)));
    assert_eq!(standing.unbounded, ["web"]);
    assert!(refusal(&world, owned(replicated("web", 5), "a", 1, 0)).contains("--limit-memory"));
    world.update(&id, |spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
}
