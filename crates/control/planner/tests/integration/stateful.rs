//! Tests of stateful services: members, their plans, and backups.

mod backups;
mod plans;
mod recovery;

use crate::volumes::with_volumes;
use crate::world::{World, node, replicated, set_image};
use gantry_model::container::Mount;
use gantry_model::id::ServiceId;
use gantry_model::member::{MemberView, StartReason};
use gantry_model::network::NetworkSpec;
use gantry_model::node::Availability;
use gantry_model::service::{NetworkAttachmentConfig, ServiceMode, ServiceSpec};
use gantry_model::task::{TaskContainerStatus, TaskStatus};
use gantry_model::task_volume::{LocalVolume, inventory_key};
use gantry_planner::usage::{self, Scope};
use gantry_planner::{Change, member, validate};
use gantry_resources::volume::Volume;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The image of a task that runs a step, which has no container spec.
const STEP: &str = "";

/// Returns a cluster with the network `back`, in which steps succeed.
fn cluster(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.create_network("back", NetworkSpec::default());
    world.short.insert(STEP.into());
    world
}

fn labeled(mut spec: ServiceSpec, labels: &[(&str, &str)]) -> ServiceSpec {
    spec.labels.extend(labels.iter().map(|(key, value)| (format!("gantry.{key}"), (*value).to_owned())));
    spec
}

fn database(replicas: u64, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = labeled(with_volumes("db", replicas, &["data-{{.Task.Slot}}"]), &[("stateful", "true")]);
    spec.task_template.networks =
        vec![NetworkAttachmentConfig { target: "back".into(), ..Default::default() }];
    labeled(spec, labels)
}

impl World {
    fn members(&self, id: &ServiceId) -> Vec<MemberView> {
        member::views(&self.state, &self.service(id))
    }

    fn ready(&self, id: &ServiceId) -> Vec<u64> {
        self.members(id).iter().filter(|member| member.ready).map(|member| member.slot).collect()
    }

    fn identities(&self, id: &ServiceId) -> Vec<(String, String, Option<IpAddr>)> {
        self.members(id).into_iter().map(|member| (member.name, member.node, member.address)).collect()
    }

    fn start_reasons(&self, id: &ServiceId) -> Vec<StartReason> {
        self.running(id).iter().map(|task| task.member.as_ref().expect("a member").start_reason).collect()
    }

    /// Steps until no plan is unfinished and all members are ready. Returns the fewest members that were
    /// ready.
    fn converge(&mut self, id: &ServiceId) -> usize {
        let mut fewest = usize::MAX;
        for _ in 0..200 {
            self.step();
            let (service, ready) = (self.service(id), self.ready(id).len());
            fewest = fewest.min(ready);
            if Some(ready as u64) == service.replicas() && service.plans.iter().all(|it| !it.is_unfinished())
            {
                return fewest;
            }
        }
        panic!("the service did not converge: {:#?}\n{}", self.service(id).plans, self.table());
    }

    fn deploy_members(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = self.create(spec);
        self.converge(&id);
        id
    }

    fn node_of(&self, id: &ServiceId, slot: u64) -> usize {
        let home = self.service(id).member(slot).expect("the member").node_id.clone();
        (1..=self.agents.len()).find(|number| node(*number) == home).expect("its node")
    }

    fn report_role(&mut self, id: &ServiceId, slot: u64, role: &str) {
        let task = self.running(id).into_iter().find(|task| task.slot == slot).expect("a running task");
        let container_status = Some(TaskContainerStatus { role: role.into(), ..Default::default() });
        let status = TaskStatus { container_status, ..task.status.clone() };
        self.apply(&[Change::Status { task: task.id.clone(), status }]);
    }

    /// Returns the addresses that a DNS name has for the containers on a node.
    fn resolve(&self, number: usize, name: &str) -> Vec<IpAddr> {
        let overlay = gantry_planner::assignment(&self.state, &node(number)).overlay().expect("an overlay");
        let endpoints = overlay.networks.iter().flat_map(|network| network.endpoints.iter());
        let named = endpoints.filter(|endpoint| endpoint.names.iter().any(|own| own == name));
        named.flat_map(|endpoint| endpoint.addresses.clone()).collect()
    }

    fn drain(&mut self, number: usize, is_drained: bool) {
        let availability = if is_drained { Availability::Drain } else { Availability::Active };
        self.change_node(number, |node| node.spec.availability = availability);
    }
}

#[test]
fn members_keep_their_names_nodes_and_addresses() {
    let mut world = cluster(3);
    let db = world.deploy_members(database(3, &[]));
    let before = world.identities(&db);
    assert_eq!((world.spread(&db), world.start_reasons(&db)), (vec![1; 3], vec![StartReason::Bootstrap; 3]));
    assert!(before.iter().all(|(_, _, address)| address.is_some()));

    world.update(&db, |spec| set_image(spec, "app:2"));
    assert_eq!(world.converge(&db), 2);
    assert_eq!(
        (world.identities(&db), world.start_reasons(&db)),
        (before.clone(), vec![StartReason::Restart; 3])
    );

    for replicas in [0, 3] {
        world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas });
        world.converge(&db);
    }
    assert_eq!(world.identities(&db), before);
}

#[test]
fn a_member_that_is_down_keeps_its_name_and_is_not_started_elsewhere() {
    let mut world = cluster(4);
    let db = world.deploy_members(database(3, &[]));
    let (before, lost, other) = (world.identities(&db), world.node_of(&db, 2), world.node_of(&db, 1));
    world.lose(lost);
    world.steps(100);
    assert_eq!(world.members(&db)[1].message, format!("node host{lost} is down"));
    assert_eq!(world.resolve(other, "db-2"), Vec::from_iter(before[1].2));
    assert_eq!(world.resolve(other, "members.db").len(), 3);
    world.regain(lost);
    world.converge(&db);
    assert_eq!(world.identities(&db), before);
}

#[test]
fn a_stopped_members_resources_stay_reserved() {
    let mut world = cluster(1);
    let large = |mut spec: ServiceSpec| {
        spec.task_template.resources.reservations.get_or_insert_default().memory_bytes = 6 << 30;
        spec
    };
    let db = world.deploy_members(large(database(1, &[])));
    let web = world.create(large(replicated("web", 1)));
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.steps(20);
    assert_eq!((world.spread(&db), world.spread(&web)), (vec![0], vec![0]));
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    world.converge(&db);
    // The old and the new task of an update share the reservation.
    world.update(&db, |spec| set_image(spec, "app:2"));
    world.converge(&db);
    world.remove(&db);
    world.until("the reservation is released", |world| world.spread(&web) == [1]);
}

#[test]
fn the_latest_claim_to_be_primary_gets_the_name_and_is_updated_last() {
    let mut world = cluster(3);
    let db = world.deploy_members(database(3, &[]));
    let address = |world: &World, index: usize| Vec::from_iter(world.members(&db)[index].address);
    world.report_role(&db, 1, "primary");
    world.step();
    assert_eq!(world.resolve(1, "db-primary"), address(&world, 0));
    // Member 1 is frozen, and cannot give up its role.
    world.report_role(&db, 3, "primary");
    world.steps(3);
    assert_eq!(world.resolve(1, "db-primary"), address(&world, 2));

    world.update(&db, |spec| set_image(spec, "app:2"));
    world.converge(&db);
    let last = world.running(&db).into_iter().max_by_key(|task| task.created_at).expect("a task");
    assert_eq!(last.slot, 3);
}

#[test]
fn drains_and_updates_share_one_disruption_budget() {
    let mut world = cluster(3);
    let db = world.deploy_members(database(3, &[]));
    let [first, second] = [1, 2].map(|slot| world.node_of(&db, slot));
    world.drain(first, true);
    world.drain(second, true);
    world.steps(10);
    let blocked = &world.members(&db)[1].message;
    assert!(blocked.contains("does not allow stopping db-2 while db-1 is not ready"), "{blocked}");
    world.update(&db, |spec| set_image(spec, "app:2"));
    world.steps(40);
    assert_eq!(world.ready(&db), [2, 3]);

    world.drain(first, false);
    for _ in 0..40 {
        world.step();
        assert!(world.ready(&db).len() >= 2, "{}", world.table());
    }
    assert_eq!(world.ready(&db), [1, 3]);
    world.drain(second, false);
    assert_eq!(world.converge(&db), 2);
    assert!(world.running(&db).iter().all(|task| task.spec_version == world.service(&db).spec_version));
}

#[test]
fn an_update_that_breaks_a_member_reaches_no_other() {
    for fault in 0..3 {
        let mut world = cluster(3);
        let db = world.deploy_members(database(3, &[]));
        [&mut world.broken, &mut world.unhealthy, &mut world.unpullable][fault].insert("app:2".into());
        world.update(&db, |spec| set_image(spec, "app:2"));
        world.steps(100);
        // An image that cannot be pulled stops nobody.
        assert_eq!(world.ready(&db), [1, 2, 3][..2 + fault / 2], "{}", world.table());
        world.update(&db, |spec| set_image(spec, "app:3"));
        assert_eq!(world.converge(&db), 2);
    }
}

#[test]
fn ordered_members_join_one_at_a_time_through_ready_seeds() {
    let mut world = cluster(3);
    let db = world.deploy_members(database(3, &[("stateful.bootstrap", "ordered")]));
    assert_eq!(world.start_reasons(&db), [StartReason::Bootstrap, StartReason::Join, StartReason::Join]);
    let seeds: Vec<String> = world
        .running(&db)
        .iter()
        .map(|task| task.member.as_ref().expect("a member").seeds.join(","))
        .collect();
    assert_eq!(seeds, ["db-1", "db-1", "db-1,db-2"]);
}

#[test]
fn members_with_seeds_in_another_cluster_never_bootstrap() {
    let mut world = cluster(2);
    let db = world.deploy_members(database(2, &[("stateful.seeds", "192.0.2.1")]));
    assert_eq!(world.start_reasons(&db), [StartReason::Join; 2]);
    assert_eq!(world.running(&db)[0].member.as_ref().expect("a member").seeds, ["192.0.2.1"]);
}

#[test]
fn affinity_follows_nodes_and_zones() {
    let mut world = cluster(4);
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "b")] {
        world.change_node(number, |node| drop(node.spec.labels.insert("zone".into(), zone.into())));
    }
    let db = world.create(database(3, &[("anti-affinity", "db:zone")]));
    world.steps(20);
    let spread = world.spread(&db);
    assert_eq!((spread[0] + spread[1], spread[2] + spread[3]), (1, 1), "{}", world.table());
    let near = world.create(labeled(replicated("near", 4), &[("affinity", "db")]));
    let far = world.create(labeled(replicated("far", 4), &[("anti-affinity", "db")]));
    world.steps(10);
    assert_eq!(world.spread(&near), Vec::from_iter(spread.iter().map(|count| count * 2)));
    assert_eq!(world.spread(&far), Vec::from_iter(spread.iter().map(|count| 2 - count * 2)));
}

#[test]
fn specs_that_would_lose_data_are_rejected() {
    let mut world = cluster(1);
    let rejection =
        |world: &World, spec| validate::service_spec(&world.state, spec, None).expect_err("an error");
    let mut pipe = replicated("web", 1);
    let mount = Mount { r#type: "npipe".into(), source: "v".into(), target: "/v".into(), ..Mount::default() };
    pipe.task_template.container_spec.as_mut().expect("a container").mounts.push(mount);
    for (spec, reason) in [
        (labeled(with_volumes("db", 2, &["data"]), &[("stateful", "true")]), "data-{{.Task.Slot}}"),
        (labeled(with_volumes("db", 2, &["d-{{.Node.ID}}"]), &[("stateful", "true")]), "cannot share"),
        (ServiceSpec { mode: ServiceMode::Global, ..database(1, &[]) }, "cannot be global"),
        (database(1, &[("stateful.befor-join", "x")]), "unknown setting"),
        (database(1, &[("backup", "true")]), "gantry backup init"),
        (database(1, &[("plan.x", r#"{"phases": [{"steps": ["stop"]}]}"#)]), "a start after each stop"),
        (database(1, &[("plan.update", "true")]), "built-in plan"),
        (pipe, "unsupported type"),
    ] {
        let error = rejection(&world, spec).to_string();
        assert!(error.contains(reason), "{error}");
    }
    let plain = world.create(with_volumes("db", 1, &["data-{{.Task.Slot}}"]));
    let error = validate::service_spec(&world.state, database(1, &[]), Some(&world.service(&plain)));
    assert!(error.expect_err("an error").to_string().contains("cannot be added to or removed from"));
}

#[test]
fn a_member_is_not_stopped_for_a_node_that_has_an_unrelated_volume_with_its_name() {
    let mut world = cluster(2);
    let db = world.deploy_members(database(1, &[]));
    let other = 3 - world.node_of(&db, 1);
    let request = gantry_model::plan::PlanRequest::Replace(1, Some(node(other).to_string()));
    for (found, is_refused) in [(LocalVolume::Empty, true), (LocalVolume::Data("earlier".into()), false)] {
        world.change_node(other, |node| {
            node.volumes = Some(BTreeMap::from([(inventory_key("data-1"), found)]).into())
        });
        let result = gantry_planner::plans::apply(&world.state, "db", &request, world.now);
        assert_eq!(
            result.is_err_and(|error| error.to_string().contains("unrelated volume data-1")),
            is_refused
        );
    }
}

#[test]
fn a_user_can_remove_a_volume_with_a_members_name_until_the_member_has_had_it() {
    let mut world = cluster(1);
    world.create(database(1, &[]));
    let keeps = |world: &mut World, name: &str, found: LocalVolume| {
        world.change_node(1, |node| {
            node.volumes = Some(BTreeMap::from([(inventory_key(name), found)]).into())
        });
        let is_used =
            |scope| !usage::volumes(&world.state, &node(1), &[name.to_owned()].into(), scope).is_empty();
        [Scope::All, Scope::Named, Scope::Current].map(is_used)
    };
    let unidentified = || LocalVolume::Data(String::new());
    assert_eq!(keeps(&mut world, "data-1", LocalVolume::Empty), [true, false, false]);
    assert_eq!(keeps(&mut world, "data-1", unidentified()), [true, false, false]);
    assert_eq!(keeps(&mut world, "data-1", LocalVolume::Data("id".into())), [true; 3]);
    // A portable volume never gets an ID.
    assert_eq!(keeps(&mut world, "data-1", LocalVolume::Portable), [true; 3]);
    crate::volumes::bind(&mut world, "data-1", &Volume { node_id: node(1), ..Volume::default() });
    assert_eq!(keeps(&mut world, "data-1", unidentified()), [true; 3]);
    assert_eq!(keeps(&mut world, "data-1", LocalVolume::Empty), [true, false, false]);
}
