//! Cluster volumes: scheduling, handing a volume from one task to the next, and removal.

use crate::simulation::Rng;
use crate::world::{World, node, replicated, set_image};
use gantry_model::cluster_volume::{
    ClusterVolume, CsiAction, CsiDriverInfo, CsiOperation, CsiOutcome, CsiVolume, Topology,
    VolumeAvailability, VolumeScope, VolumeSharing,
};
use gantry_model::container::Mount;
use gantry_model::id::{NodeId, ResourceId, ServiceId};
use gantry_model::node::{Availability, NodeState};
use gantry_model::plan::PlanRequest;
use gantry_model::service::ServiceSpec;
use gantry_model::task::{Task, TaskState};
use gantry_planner::kinds::{self, PutMode};
use gantry_planner::{State, cluster_volume, lease, plans, validate};
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource as _, ResourceKey};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A CSI driver that does whatever it is told, and remembers where its volumes are attached.
#[derive(Default)]
pub struct Driver {
    pub attached: BTreeSet<(String, NodeId)>,
    calls: Vec<(CsiAction, String, NodeId)>,
    pub failing: Option<CsiAction>,
}

impl Driver {
    pub fn install(world: &mut World, number: usize, zone_name: &str) {
        let driver = CsiDriverInfo {
            plugin_name: "disks:latest".into(),
            node_id: format!("host{number}"),
            accessible_topology: zone(zone_name),
            has_controller: true,
        };
        world.change_node(number, |node| node.description.csi_info = vec![driver]);
    }

    pub fn perform(&mut self, world: &mut World, caller: &NodeId, operation: &CsiOperation) {
        let Ok(arguments) = cluster_volume::begin(&world.state, caller, operation) else { return };
        let (name, place) = (&operation.volume, (operation.volume.clone(), operation.node_id.clone()));
        let is_attached = self.attached.iter().any(|(volume, on)| volume == name && *on != operation.node_id);
        let outcome = match operation.action {
            action if self.failing == Some(action) => CsiOutcome::Failed("out of order".into()),
            CsiAction::Create => CsiOutcome::Created(CsiVolume {
                volume_id: name.clone(),
                accessible_topology: arguments.volume.spec.accessibility_requirements.requisite,
                attach_required: true,
                ..CsiVolume::default()
            }),
            CsiAction::Attach => {
                assert!(!is_attached || arguments.volume.spec.access_mode.scope == VolumeScope::Multi);
                self.attached.insert(place);
                CsiOutcome::Attached(Default::default())
            }
            action => {
                assert!(!is_attached || action != CsiAction::Delete, "{name} is deleted while attached");
                self.attached.retain(|it| action != CsiAction::Detach || *it != place);
                CsiOutcome::Done
            }
        };
        self.calls.push((operation.action, name.clone(), caller.clone()));
        world.apply(&cluster_volume::report(&world.state, caller, operation, &outcome));
    }
}

/// Returns whether the task's node may mount its first volume, or why not.
pub fn mount(state: &State, task: &Task) -> Result<(), String> {
    let claim = task.cluster_volumes.first().ok_or("no claim")?;
    let operation = CsiOperation {
        id: claim.id.clone(),
        volume: claim.name.clone(),
        action: CsiAction::Mount,
        node_id: task.node_id.clone(),
        task_id: Some(task.id.clone()),
    };
    cluster_volume::begin(state, &task.node_id, &operation).map(drop).map_err(|it| it.to_string())
}

/// A cluster with a CSI driver.
struct Site {
    world: World,
    driver: Driver,
}

fn zone(name: &str) -> Topology {
    Topology { segments: [("zone".to_owned(), name.to_owned())].into() }
}

impl Site {
    /// Creates a node with the driver in each of `zones`.
    fn new(zones: &[&str]) -> Self {
        let mut world = World::new(zones.len());
        for (number, name) in (1..).zip(zones).filter(|(_, name)| !name.is_empty()) {
            Driver::install(&mut world, number, name);
        }
        Self { world, driver: Driver::default() }
    }

    fn try_put(&mut self, name: &str, change: impl FnOnce(&mut ClusterVolume)) -> Result<(), String> {
        let old = self.world.state.resources().get::<ClusterVolume>(name).map(|it| it.spec.clone());
        let mut volume = old.unwrap_or(ClusterVolume { driver: "disks".into(), ..ClusterVolume::default() });
        change(&mut volume);
        let mut raw = RawResource::new(ClusterVolume::KIND, name, &volume);
        raw.metadata.id = ResourceId::parse(&format!("id-{name}")).expect("an id");
        let changes = kinds::put(&self.world.state, &raw, PutMode::Apply, self.world.now);
        self.world.apply(&changes.map_err(|error| error.to_string())?);
        Ok(())
    }

    fn put(&mut self, name: &str, change: impl FnOnce(&mut ClusterVolume)) {
        self.try_put(name, change).expect("a valid volume");
    }

    fn add(&mut self, name: &str, scope: VolumeScope, sharing: VolumeSharing) {
        self.put(name, |it| (it.spec.access_mode.scope, it.spec.access_mode.sharing) = (scope, sharing));
    }

    fn remove(&mut self, name: &str) -> Result<(), String> {
        let changes =
            kinds::remove(&self.world.state, &ResourceKey::new(ClusterVolume::KIND, name), self.world.now);
        self.world.apply(&changes.map_err(|error| error.to_string())?);
        Ok(())
    }

    fn problem(&self, name: &str) -> String {
        let volume = cluster_volume::find(&self.world.state, name).expect("the volume");
        cluster_volume::problem(&self.world.state, volume).unwrap_or_default()
    }

    fn mount(&self, task: &Task) -> Result<(), String> {
        mount(&self.world.state, task)
    }

    /// Returns the tasks that may mount their volume.
    fn holders(&self) -> Vec<Arc<Task>> {
        let tasks = self.world.state.tasks().iter().filter(|task| !task.status.state.is_terminal());
        tasks.filter(|task| self.mount(task).is_ok()).cloned().collect()
    }

    fn steps(&mut self, count: usize) {
        for _ in 0..count {
            self.world.step();
            for (caller, operations) in cluster_volume::operations(&self.world.state) {
                operations
                    .iter()
                    .for_each(|operation| self.driver.perform(&mut self.world, &caller, operation));
            }
            self.world.apply(&kinds::GarbageCollector::default().plan(&self.world.state, self.world.now));
            let holders = self.holders();
            for (one, other) in holders.iter().flat_map(|one| holders.iter().map(move |other| (one, other))) {
                let (own, others) = (&one.cluster_volumes[0], &other.cluster_volumes[0]);
                if one.id != other.id && own.id == others.id {
                    let volume = cluster_volume::find(&self.world.state, &own.name).expect("the volume");
                    let access = &volume.spec.spec.access_mode;
                    assert!(access.scope == VolumeScope::Multi || one.node_id == other.node_id);
                    assert_ne!(access.sharing, VolumeSharing::None);
                    assert!(access.sharing == VolumeSharing::All || own.read_only || others.read_only);
                }
            }
        }
    }

    fn replace_member(&mut self, service: &ServiceId, number: usize) {
        // The steps of a plan have no image, and finish at once.
        self.world.short.insert(String::new());
        let request = PlanRequest::Replace(1, Some(node(number).to_string()));
        self.world.apply(
            &plans::apply(&self.world.state, service.as_str(), &request, self.world.now).expect("a plan"),
        );
    }

    fn fence(&mut self, node: &NodeId) {
        let World { state, agents, .. } = &mut self.world;
        let containers = &mut agents.get_mut(node).expect("the agent").containers;
        containers.retain(|id, _| state.task(id).is_none_or(|task| !task.needs_lease()));
        self.world.apply(&lease::fence(&self.world.state, node, self.world.now));
    }

    fn pending(&self, service: &ServiceId) -> String {
        let mut tasks = self.world.state.tasks_of_service(service);
        tasks.find(|task| task.status.state == TaskState::Pending).expect("a pending task").status.err.clone()
    }

    fn number_of(&self, id: &NodeId) -> usize {
        (1..).find(|number| node(*number) == *id).expect("a node")
    }
}

pub fn mounting(name: &str, replicas: u64, source: &str, read_only: bool) -> ServiceSpec {
    let mut spec = replicated(name, replicas);
    let (r#type, target) = ("cluster".into(), "/data".into());
    let mount = Mount { r#type, source: source.into(), target, read_only, ..Mount::default() };
    spec.task_template.container_spec.as_mut().expect("a container").mounts.push(mount);
    spec
}

#[test]
fn a_volume_moves_only_after_its_writer_is_fenced_and_the_old_node_cleans_up_later() {
    let mut site = Site::new(&["a", "a"]);
    site.add("data", VolumeScope::Single, VolumeSharing::None);
    let db = site.world.create(mounting("db", 1, "data", false));
    site.steps(12);
    let old = site.holders().remove(0);
    assert!(old.needs_lease());
    let lost = site.number_of(&old.node_id);
    site.world.lose(lost);
    site.steps(40);
    let new =
        site.world.state.tasks_of_service(&db).find(|task| task.id != old.id).cloned().expect("a successor");
    assert!(site.mount(&new).unwrap_err().contains("may still be using it"));
    site.fence(&old.node_id);
    site.steps(5);
    assert_eq!(site.mount(&new), Ok(()));
    site.driver.calls.clear();
    site.world.regain(lost);
    site.steps(5);
    assert_eq!(site.driver.calls, [(CsiAction::Unmount, "data".to_owned(), old.node_id.clone())]);
}

#[test]
fn a_service_does_not_get_a_volume_that_another_team_has_created_under_its_name() {
    let mut site = Site::new(&["a"]);
    let volume = ClusterVolume { driver: "disks".into(), ..ClusterVolume::default() };
    let mut raw = RawResource::new(ClusterVolume::KIND, "data-1", &volume);
    raw.metadata.id = ResourceId::parse("id").expect("an id");
    raw.metadata.labels = [("gantry.team".into(), "b".into())].into();
    site.world.apply(&kinds::put(&site.world.state, &raw, PutMode::Apply, site.world.now).expect("a volume"));
    let db = site.world.create(mounting("db", 1, "data-{{.Task.Slot}}", false));
    site.steps(12);
    assert!(site.pending(&db).contains("belongs to another team"), "{}", site.pending(&db));
    let mut own = mounting("own", 1, "data-1", false);
    own.labels.insert("gantry.team".into(), "b".into());
    site.world.create(own);
    site.steps(12);
    assert_eq!(Vec::from_iter(site.holders().iter().map(|task| task.service_name.clone())), ["own"]);
}

#[test]
fn a_local_volume_and_a_cluster_volume_cannot_have_the_same_name() {
    let local = |name: &str| {
        let mut spec = mounting(name, 1, name, false);
        spec.task_template.container_spec.as_mut().expect("a container").mounts[0].r#type = "volume".into();
        spec
    };
    let mut site = Site::new(&["a"]);
    site.world.create(local("first"));
    assert!(site.try_put("first", |_| {}).unwrap_err().contains("mounts a local volume"));
    site.put("second", |_| {});
    let refused = validate::service_spec(&site.world.state, local("second"), None);
    assert!(refused.unwrap_err().to_string().contains("type=cluster"));
    let record = RawResource::new(Volume::KIND, "second", &Volume { node_id: node(1), ..Volume::default() });
    let bound = kinds::put(&site.world.state, &record, PutMode::Apply, site.world.now);
    assert!(bound.unwrap_err().to_string().contains("it is a cluster volume"));
}

#[test]
fn a_team_gets_the_volume_of_another_once_it_is_shared() {
    use gantry_rbac::record::{Entry, RecordType, Team};
    let mut site = Site::new(&["a"]);
    site.put("data", |_| {});
    let mut spec = mounting("db", 1, "data", false);
    spec.labels.insert("gantry.team".into(), "b".into());
    let db = site.world.create(spec);
    site.steps(12);
    assert!(site.pending(&db).contains("does not share it with team b"), "{}", site.pending(&db));

    let allow = vec!["use,kind=volume,team=default,name=data".parse().expect("a grant")];
    let record = Team { name: "b".into(), allow, ..Team::default() }.into();
    let entry = Entry { key: Team::key("b"), version: 0, created_at: site.world.now, record };
    site.world.apply(&[gantry_planner::Change::force(gantry_planner::Object::Rbac(Box::new(entry)))]);
    site.steps(12);
    assert_eq!(site.holders().len(), 1);
}

#[test]
fn after_a_restore_a_writer_waits_for_the_one_that_the_backup_does_not_know() {
    for case in ["volume", "singleton", "pending singleton", "former singleton", "member"] {
        let mut site = Site::new(&["a", "a"]);
        site.add("data", VolumeScope::Multi, VolumeSharing::None);
        let mut spec = if case == "volume" { mounting("db", 1, "data", false) } else { replicated("db", 1) };
        spec.labels.insert("gantry.singleton".into(), case.contains("singleton").to_string());
        spec.labels.extend((case == "member").then(|| ("gantry.stateful".into(), "true".into())));
        let set =
            |site: &mut Site, number, to| site.world.change_node(number, |node| node.spec.availability = to);
        set(&mut site, 2, Availability::Pause);
        if case == "pending singleton" {
            set(&mut site, 1, Availability::Pause);
        }
        let db = site.world.create(spec);
        site.steps(12);
        let backup = site.world.state.clone();
        if case == "pending singleton" {
            site.world.update(&db, |spec| set_image(spec, "app:2"));
            site.steps(5);
        }
        set(&mut site, 2, Availability::Active);
        if case == "member" {
            site.replace_member(&db, 2);
        } else {
            set(&mut site, 1, Availability::Drain);
        }
        if case == "former singleton" {
            site.world.update(&db, |spec| drop(spec.labels.remove("gantry.singleton")));
        }
        site.steps(40);
        let current = site.world.running(&db).remove(0);
        assert_eq!(current.node_id, node(2), "{case}");
        site.put("later", |_| {});

        site.world.restore(backup);
        set(&mut site, 1, Availability::Active);
        // The node stays ready, but its task does not stop.
        site.world.agents.get_mut(&node(2)).expect("an agent").cut_off = true;
        let writers = |site: &Site| {
            let mut tasks = site.world.running(&db);
            tasks.retain(|task| task.id != current.id && (case != "volume" || site.mount(task).is_ok()));
            tasks.len()
        };
        for _ in 0..40 {
            site.steps(1);
            assert_eq!(writers(&site), 0, "{case}");
        }
        site.world.regain(2);
        site.steps(40);
        assert_eq!(writers(&site), 1, "{case}: {}", site.world.table());
        assert!(cluster_volume::find(&site.world.state, "later").is_some());
    }
}

#[test]
fn after_a_restore_a_writer_waits_for_one_without_a_lease_even_if_its_node_is_down() {
    for (label, is_recreated) in
        [("stateful", true), ("stateful", false), ("singleton", true), ("singleton", false)]
    {
        let (mut site, case) = (Site::new(&["a", "a"]), format!("{label}, recreated: {is_recreated}"));
        let set =
            |site: &mut Site, number, to| site.world.change_node(number, |node| node.spec.availability = to);
        let mut spec = replicated("db", 1);
        spec.labels.insert(format!("gantry.{label}"), "true".into());
        set(&mut site, 2, Availability::Pause);
        let earlier = site.world.state.clone();
        let db = site.world.create(spec.clone());
        site.steps(12);
        let backup = site.world.state.clone();
        set(&mut site, 2, Availability::Active);
        set(&mut site, 1, Availability::Drain);
        spec.labels.remove("gantry.singleton");
        if is_recreated {
            site.world.remove(&db);
            site.steps(10);
            site.world.create(if label == "stateful" { crate::world::global("db") } else { spec });
        } else if label == "stateful" {
            site.replace_member(&db, 2);
        } else {
            site.world.update(&db, |old| old.labels = spec.labels);
        }
        site.steps(40);
        let current = site.world.state.service_named("db").expect("the service").id.clone();
        assert_eq!(site.world.spread(&current), [0, 1], "{case}");

        site.world.lose(2);
        // The user first restores the wrong backup, which lacks the service.
        if label == "singleton" {
            site.world.restore(earlier);
        }
        site.world.restore(backup);
        set(&mut site, 1, Availability::Active);
        site.steps(60);
        assert_eq!(site.world.spread(&db), [0, 0], "{case}");
        assert!(site.pending(&db).contains("gantry node rm host2"), "{case}: {}", site.pending(&db));
        site.world.regain(2);
        site.steps(40);
        assert_eq!(site.world.running(&db).len(), 1, "{case}: {}", site.world.table());
    }
}

#[test]
fn a_member_is_replaced_on_another_node_with_its_cluster_volume() {
    let mut site = Site::new(&["a", "a"]);
    site.put("data-1", |_| {});
    let mut spec = mounting("db", 1, "data-{{.Task.Slot}}", false);
    spec.labels.insert("gantry.stateful".into(), "true".into());
    let db = site.world.create(spec);
    site.steps(20);
    let other = 3 - site.number_of(&site.holders()[0].node_id);
    site.replace_member(&db, other);
    site.steps(40);
    assert_eq!(site.holders()[0].node_id, node(other));
}

#[test]
fn updates_and_drains_hand_over_an_exclusive_volume() {
    // A reader does not make the update stop its old task first.
    for read_only in [false, true] {
        let mut site = Site::new(&["a", "a"]);
        site.add("data", VolumeScope::Single, VolumeSharing::None);
        let db = site.world.create(mounting("db", 1, "data", read_only));
        site.steps(12);
        site.world.update(&db, |spec| set_image(spec, "app:2"));
        site.steps(25);
        let updated = site.holders().remove(0);
        assert_eq!(updated.spec.container_spec.as_ref().expect("a container").image, "app:2");
        let home = site.number_of(&updated.node_id);
        site.world.change_node(home, |node| node.spec.availability = Availability::Drain);
        site.steps(25);
        assert_eq!(site.holders()[0].node_id, node(3 - home));
    }
}

#[test]
fn tasks_run_where_the_driver_and_the_topology_allow_and_otherwise_say_why() {
    let mut site = Site::new(&["", "a", "b"]);
    let db = site.world.create(mounting("db", 2, "data", false));
    site.steps(1);
    assert!(site.pending(&db).contains("cluster volume data does not exist"));
    site.driver.failing = Some(CsiAction::Create);
    site.put("data", |it| it.spec.accessibility_requirements.requisite = vec![zone("b")]);
    site.steps(2);
    assert!(site.pending(&db).contains("is not created yet: cannot create it: out of order"));
    site.driver.failing = None;
    site.steps(12);
    assert!(site.driver.calls.iter().all(|(.., caller)| *caller == node(3)), "{:?}", site.driver.calls);
    assert_eq!((site.world.spread(&db), site.problem("data")), (vec![0, 0, 1], String::new()));
    assert!(site.pending(&db).contains("is in use by service db"));
    site.world.change_node(3, |node| node.spec.availability = Availability::Drain);
    site.world.update(&db, |spec| spec.mode = replicated("db", 1).mode);
    site.steps(12);
    let reason = site.pending(&db);
    assert!(
        reason.contains("missing CSI driver disks") && reason.contains("outside the topology"),
        "{reason}"
    );
}

#[test]
fn a_controller_outside_the_topology_is_used_only_if_the_driver_runs_there_without_one() {
    let mut site = Site::new(&["a", ""]);
    site.put("data", |it| it.spec.accessibility_requirements.requisite = vec![zone("b")]);
    site.steps(2);
    assert_eq!(site.driver.calls, [], "the second node may not have found its driver yet");
    let driver =
        CsiDriverInfo { plugin_name: "disks".into(), accessible_topology: zone("b"), ..Default::default() };
    site.world.change_node(2, |node| node.description.csi_info = vec![driver]);
    site.steps(1);
    assert_eq!(site.driver.calls, [(CsiAction::Create, "data".to_owned(), node(1))]);
}

#[test]
fn a_volume_that_was_created_outside_its_required_topology_is_not_used_and_can_be_removed() {
    let rack = Topology { segments: [("rack".to_owned(), "1".to_owned())].into() };
    for (actual, is_outside) in
        [(vec![zone("a")], true), (vec![zone("a"), zone("b")], false), (vec![rack], false), (vec![], false)]
    {
        let mut site = Site::new(&["a", "b"]);
        site.put("data", |it| it.spec.accessibility_requirements.requisite = vec![zone("b")]);
        site.world.step();
        let create = cluster_volume::operations(&site.world.state)[&node(2)][0].clone();
        let info =
            CsiVolume { volume_id: "data".into(), accessible_topology: actual, ..CsiVolume::default() };
        site.world.apply(&cluster_volume::report(
            &site.world.state,
            &node(2),
            &create,
            &CsiOutcome::Created(info),
        ));
        if !is_outside {
            assert_eq!(site.problem("data"), "");
            continue;
        }
        let reason = "created it in zone=a, outside the required topology zone=b";
        let db = site.world.create(mounting("db", 1, "data", false));
        site.steps(4);
        assert!(site.problem("data").contains(reason) && site.pending(&db).contains(reason));
        site.world.remove(&db);
        site.steps(4);
        site.remove("data").expect("no user");
        site.steps(4);
        assert_eq!(site.driver.calls, [(CsiAction::Delete, "data".to_owned(), node(1))]);
    }
}

#[test]
fn a_required_topology_is_refused_if_the_driver_has_none() {
    let require = |it: &mut ClusterVolume| it.spec.accessibility_requirements.requisite = vec![zone("b")];
    let mut site = Site::new(&[""]);
    site.put("early", require);
    let driver = CsiDriverInfo {
        plugin_name: "disks".into(),
        node_id: "host1".into(),
        has_controller: true,
        ..CsiDriverInfo::default()
    };
    site.world.change_node(1, |node| node.description.csi_info = vec![driver]);
    site.steps(2);
    for reason in [site.try_put("late", require).unwrap_err(), site.problem("early")] {
        assert!(reason.contains("does not support topology constraints"), "{reason}");
    }
    site.put("anywhere", |it| it.spec.accessibility_requirements.preferred = vec![zone("b")]);
}

#[test]
fn access_modes_limit_the_tasks_and_their_nodes() {
    use {VolumeScope::*, VolumeSharing::*};
    // Three writers and then three readers ask for the volume.
    for (scope, sharing, tasks, nodes, leases) in [
        (Single, All, 6, 1, 6),
        (Single, OneWriter, 4, 1, 4),
        (Multi, None, 1, 1, 1),
        (Multi, OneWriter, 4, 3, 1),
        (Multi, ReadOnly, 3, 3, 0),
        (Multi, All, 6, 3, 0),
    ] {
        let mut site = Site::new(&["a"; 3]);
        site.add("data", scope, sharing);
        for (name, read_only) in [("writers", false), ("readers", true)] {
            site.world.create(mounting(name, 3, "data", read_only));
            site.steps(10);
        }
        let holders = site.holders();
        let hosts = BTreeSet::from_iter(holders.iter().map(|task| &task.node_id));
        let leased = holders.iter().filter(|task| task.needs_lease()).count();
        assert_eq!((holders.len(), hosts.len(), leased), (tasks, nodes, leases), "{scope} {sharing}");
    }
}

#[test]
fn replicas_get_their_own_volumes_from_a_template_or_a_group_and_keep_them() {
    for (source, is_stateful) in
        [("data-{{.Task.Slot}}", false), ("data-{{.Task.Slot}}", true), ("group:g", false)]
    {
        let mut site = Site::new(&["a"; 2]);
        (1..=4).for_each(|number| site.put(&format!("data-{number}"), |it| it.spec.group = "g".into()));
        let mut spec = mounting("db", 3, source, false);
        spec.labels.extend(is_stateful.then(|| ("gantry.stateful".to_owned(), "true".to_owned())));
        let db = site.world.create(spec);
        let by_slot = |site: &Site| {
            BTreeSet::from_iter(site.holders().iter().map(|it| (it.slot, it.cluster_volumes[0].name.clone())))
        };
        site.steps(40);
        let expected = BTreeSet::from_iter((1..=3).map(|slot| (slot, format!("data-{slot}"))));
        assert_eq!(by_slot(&site), expected, "{source}");
        site.world.update(&db, |spec| set_image(spec, "app:2"));
        site.steps(90);
        assert_eq!(by_slot(&site), expected, "{source}");
    }
}

#[test]
fn a_paused_volume_keeps_its_tasks_and_a_drained_one_stops_them() {
    let mut site = Site::new(&["a"]);
    site.add("data", VolumeScope::Multi, VolumeSharing::All);
    let db = site.world.create(mounting("db", 1, "data", false));
    site.steps(10);
    site.put("data", |it| it.spec.availability = VolumeAvailability::Pause);
    site.world.update(&db, |spec| spec.mode = replicated("db", 2).mode);
    site.steps(5);
    assert!(site.holders().len() == 1 && site.pending(&db).contains("is paused"));
    site.put("data", |it| it.spec.availability = VolumeAvailability::Drain);
    site.steps(12);
    assert!(site.world.running(&db).is_empty() && site.driver.attached.is_empty());
    site.put("data", |it| it.spec.availability = VolumeAvailability::Active);
    site.steps(15);
    assert_eq!(site.holders().len(), 2);
}

#[test]
fn a_volume_is_deleted_only_when_nothing_uses_it_and_its_record_outlives_the_storage() {
    let mut site = Site::new(&["a"]);
    site.put("data", |_| {});
    let db = site.world.create(mounting("db", 1, "data", false));
    site.steps(10);
    assert!(site.remove("data").unwrap_err().contains("in use by the following services: db"));
    site.driver.failing = Some(CsiAction::Unmount);
    site.world.remove(&db);
    site.world.step();
    site.remove("data").expect("no users");
    site.steps(10);
    assert_eq!(site.problem("data"), "cannot unmount it on node host1: out of order");
    site.driver.failing = Some(CsiAction::Delete);
    site.steps(5);
    assert_eq!(site.problem("data"), "cannot delete it: out of order");
    site.driver.failing = None;
    site.steps(2);
    assert!(cluster_volume::find(&site.world.state, "data").is_none());
    assert_eq!(site.driver.calls.iter().filter(|(action, ..)| *action == CsiAction::Create).count(), 1);

    site.put("typo", |it| it.driver = "dsks".into());
    site.steps(1);
    assert!(site.problem("typo").contains("no ready node in its topology runs CSI driver dsks"));
    site.remove("typo").expect("no users");
    site.steps(2);
    assert!(cluster_volume::find(&site.world.state, "typo").is_none());
}

#[test]
fn a_node_gets_and_reports_only_its_own_operations() {
    let mut site = Site::new(&["a", ""]);
    site.put("data", |_| {});
    site.world.settle();
    let operation = cluster_volume::operations(&site.world.state)[&node(1)][0].clone();
    assert!(cluster_volume::begin(&site.world.state, &node(2), &operation).is_err());
    let forged = CsiOutcome::Created(CsiVolume::default());
    assert_eq!(cluster_volume::report(&site.world.state, &node(2), &operation, &forged), []);
    site.steps(1);
    assert!(cluster_volume::begin(&site.world.state, &node(1), &operation).is_err(), "it is created once");
}

#[test]
fn invalid_volumes_and_mounts_are_rejected() {
    let mut site = Site::new(&["a"]);
    let block = site.try_put("data", |it| it.spec.access_mode.block_volume = Some(serde_json::json!({})));
    assert!(block.unwrap_err().contains("--type mount"));
    site.put("data", |_| {});
    let changed = site.try_put("data", |it| it.spec.access_mode.sharing = VolumeSharing::All);
    assert!(changed.unwrap_err().contains("only its availability"));
    for (source, reason) in
        [("", "needs the name"), ("group:", "needs the name"), ("v{{.Node.ID}}", "the node")]
    {
        let error = validate::service_spec(&site.world.state, mounting("db", 1, source, false), None);
        assert!(error.expect_err("an error").to_string().contains(reason));
    }
}

#[test]
fn a_plugins_volume_with_one_unfenced_writer_causes_a_warning() {
    let mut spec = replicated("db", 1);
    let mount = serde_json::json!({"Source": "v", "Target": "/v", "VolumeOptions": {"DriverConfig": {"Name": "nfs"}}});
    let container = spec.task_template.container_spec.as_mut().expect("a container");
    container.mounts.push(serde_json::from_value(mount).expect("a mount"));
    let warns = |spec: &ServiceSpec| {
        validate::service_warnings(&World::new(1).state, spec).concat().contains("both write")
    };
    assert!(warns(&spec));
    spec.labels.insert("gantry.singleton".into(), "true".into());
    assert!(!warns(&spec));
}

/// [`Site::steps`] checks the access modes after each step.
#[test]
fn random_faults_never_break_an_access_mode_and_all_tasks_get_their_volumes_afterward() {
    let modes = [
        ("none", VolumeScope::Single, VolumeSharing::None, 1),
        ("writer", VolumeScope::Multi, VolumeSharing::OneWriter, 1),
        ("all", VolumeScope::Single, VolumeSharing::All, 2),
    ];
    for seed in 0..4 {
        let (mut site, mut rng) = (Site::new(&["a"; 3]), Rng(seed));
        let mut services = Vec::new();
        for (name, scope, sharing, replicas) in modes {
            site.add(name, scope, sharing);
            services.push(site.world.create(mounting(name, replicas, name, false)));
        }
        for round in 0..25 {
            let (number, which) = (rng.roll(3) as usize + 1, rng.roll(3) as usize);
            let is_down =
                site.world.state.node(&node(number)).is_some_and(|it| it.status.state != NodeState::Ready);
            match rng.roll(8) {
                0 => site.world.lose(number),
                1 => site.world.regain(number),
                2 if is_down => site.fence(&node(number)),
                3 => site.world.update(&services[which], |spec| set_image(spec, &format!("app:{round}"))),
                4 => site.driver.failing = CsiAction::ALL.get(rng.roll(12) as usize).copied(),
                5 => {
                    let availability = [Availability::Active, Availability::Drain][rng.roll(2) as usize];
                    site.world.change_node(number, |node| node.spec.availability = availability);
                }
                6 => {
                    site.put(modes[which].0, |it| it.spec.availability = VolumeAvailability::ALL[number - 1])
                }
                _ => {}
            }
            site.steps(rng.roll(6) as usize);
        }
        site.driver.failing = None;
        for number in 1..=3 {
            site.world.regain(number);
            site.world.change_node(number, |node| node.spec.availability = Availability::Active);
            site.put(modes[number - 1].0, |it| it.spec.availability = VolumeAvailability::Active);
        }
        site.steps(80);
        assert_eq!(site.holders().len(), 4, "seed {seed}:\n{}", site.world.table());
    }
}
