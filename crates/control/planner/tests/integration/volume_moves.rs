//! Moves of volumes, on nodes with simulated disks. Every running container appends a row to its volumes once
//! a second, and must find all earlier rows there.

use crate::simulation::Rng;
use crate::world::{World, node, replicated, set_image};
use gantry_model::container::Mount;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::Availability;
use gantry_model::service::{RestartCondition, ServiceMode, ServiceSpec};
use gantry_model::task::TaskState;
use gantry_model::task_volume::{Inventory, LocalVolume, inventory_key};
use gantry_model::volume_move::{MoveAssignment, MoveEvent, MovePhase, MoveReport};
use gantry_planner::error::ValidationError;
use gantry_planner::usage::{self, Scope};
use gantry_planner::{Planner, kinds, volume_move};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::{VolumeMove, VolumeMoveStatus};
use gantry_resources::{RawResource, Resource, ResourceKey};
use jiff::SignedDuration;
use std::collections::BTreeMap;

const NODES: usize = 3;
const ACTIVE_PHASES: [MovePhase; 6] = [
    MovePhase::Copying,
    MovePhase::Stopping,
    MovePhase::Syncing,
    MovePhase::Publishing,
    MovePhase::Starting,
    MovePhase::Cleaning,
];

/// Data ID and row count of each volume.
type Volumes = BTreeMap<String, (String, u64)>;

#[derive(Debug, Default)]
struct Disk {
    volumes: Volumes,
    staging: Volumes,
    is_complete: bool,
    fenced: Vec<String>,
}

struct Cluster {
    world: World,
    disks: BTreeMap<NodeId, Disk>,
    acknowledged: BTreeMap<String, u64>,
    /// Every report so far, with its node.
    reports: Vec<(NodeId, MoveReport)>,
    ticks: usize,
}

fn with_volumes(name: &str, volumes: &[&str]) -> ServiceSpec {
    let mut spec = replicated(name, 1);
    let mount = |(number, source): (usize, &&str)| Mount {
        r#type: "volume".into(),
        source: (*source).into(),
        target: format!("/{number}"),
        ..Mount::default()
    };
    spec.task_template.container_spec.as_mut().expect("a container").mounts =
        volumes.iter().enumerate().map(mount).collect();
    spec
}

impl Cluster {
    /// Runs services on the first node.
    fn new(specs: Vec<ServiceSpec>) -> (Self, Vec<ServiceId>) {
        let world = World::new(NODES);
        let disks = (1..=NODES).map(|number| (node(number), Disk::default())).collect();
        let mut cluster = Self { world, disks, acknowledged: BTreeMap::new(), reports: Vec::new(), ticks: 0 };
        (2..=NODES).for_each(|number| cluster.set_availability(number, Availability::Pause));
        let services = specs.into_iter().map(|spec| cluster.world.create(spec)).collect();
        cluster.seconds(8);
        (2..=NODES).for_each(|number| cluster.set_availability(number, Availability::Active));
        (cluster, services)
    }

    fn with_database() -> (Self, ServiceId) {
        let (cluster, mut services) = Self::new(vec![with_volumes("db", &["data"])]);
        (cluster, services.remove(0))
    }

    fn set_availability(&mut self, number: usize, availability: Availability) {
        self.world.change_node(number, |node| node.spec.availability = availability);
    }

    fn put(&mut self, mut resource: RawResource) -> Result<(), ValidationError> {
        resource.metadata.id = self.world.ids.resource();
        let changes = kinds::put(&self.world.state, &resource, kinds::PutMode::Apply, self.world.now)?;
        self.world.apply(&changes);
        Ok(())
    }

    fn start(&mut self, volume: &str, node_id: NodeId) -> Result<(), ValidationError> {
        self.put(RawResource::new(VolumeMove::KIND, volume, &VolumeMove { node_id }))
    }

    fn refusal(&mut self, volume: &str, target: usize) -> String {
        self.start(volume, node(target)).expect_err("a refusal").to_string()
    }

    fn cancel(&mut self) -> Result<(), ValidationError> {
        let changes =
            kinds::remove(&self.world.state, &ResourceKey::new(VolumeMove::KIND, "data"), self.world.now)?;
        self.world.apply(&changes);
        Ok(())
    }

    /// Returns the status of the move of volume `data`.
    fn status(&self) -> VolumeMoveStatus {
        self.world.state.resources().get::<VolumeMove>("data").expect("a move").status.clone()
    }

    fn home(&self, volume: &str) -> NodeId {
        self.world.state.resources().get::<Volume>(volume).expect("a record").spec.node_id.clone()
    }

    fn disk(&mut self, node: &NodeId) -> &mut Disk {
        self.disks.get_mut(node).expect("a disk")
    }

    fn report(&mut self, node: &NodeId, id: &str, event: MoveEvent) {
        let report = MoveReport { id: id.to_owned(), event };
        self.world.apply(&volume_move::report(&self.world.state, node, &report));
        self.reports.push((node.clone(), report));
    }

    /// Advances one actor in turn: the leader and containers, or a single node.
    fn tick(&mut self) {
        match self.ticks % (NODES + 1) {
            0 => {
                self.world.step();
                self.write();
            }
            number if !self.world.agents[&node(number)].cut_off => self.follow(number),
            _ => {}
        }
        self.ticks += 1;
    }

    fn seconds(&mut self, count: usize) {
        (0..count * (NODES + 1)).for_each(|_| self.tick());
    }

    fn until(&mut self, holds: impl Fn(MovePhase) -> bool) {
        for _ in 0..200 {
            if holds(self.status().phase) {
                return;
            }
            self.tick();
        }
        panic!("the move is stuck: {:?}\n{}", self.status(), self.world.table());
    }

    fn finish(&mut self) -> VolumeMoveStatus {
        self.until(|phase| !phase.is_active());
        self.seconds(12);
        self.status()
    }

    fn write(&mut self) {
        for (id, agent) in &self.world.agents {
            let running = agent.containers.iter().filter(|(_, state)| **state == TaskState::Running);
            let disk = self.disks.get_mut(id).expect("a disk");
            for volume in
                running.filter_map(|(task, _)| self.world.state.task(task)).flat_map(|task| &task.volumes)
            {
                let acknowledged = self.acknowledged.entry(volume.name.clone()).or_default();
                let (_, rows) =
                    disk.volumes.entry(volume.name.clone()).or_insert_with(|| ("first".into(), 0));
                assert!(
                    *rows == *acknowledged && !disk.fenced.contains(&volume.name),
                    "{} on {id}:\n{}",
                    volume.name,
                    self.world.table()
                );
                (*rows, *acknowledged) = (*rows + 1, *acknowledged + 1);
            }
        }
    }

    /// Simulates a node's executor.
    fn follow(&mut self, number: usize) {
        let id = node(number);
        let moves = gantry_planner::assignment(&self.world.state, &id).volume_moves;
        let disk = self.disk(&id);
        let fencing = moves.iter().filter(|it| it.is_source && it.phase >= MovePhase::Syncing);
        disk.fenced = fencing.flat_map(|it| &it.volumes).map(|it| it.name.clone()).collect();
        if moves.iter().all(|it| it.is_source) {
            (disk.staging, disk.is_complete) = (Volumes::new(), false);
        }
        for part in &moves {
            let disk = self.disk(&id);
            match (part.is_source, part.phase) {
                (true, MovePhase::Cleaning) => {
                    disk.volumes.retain(|name, _| part.volumes.iter().all(|it| it.name != *name))
                }
                (false, MovePhase::Copying) => self.copy(&id, part, MoveEvent::Copied),
                (false, MovePhase::Stopping | MovePhase::Syncing) if disk.staging.is_empty() => {
                    self.report(&id, &part.id, MoveEvent::Failed("restarted".into()));
                }
                (false, MovePhase::Syncing) => self.copy(&id, part, MoveEvent::Synced),
                (false, MovePhase::Publishing) => disk.volumes.append(&mut disk.staging),
                _ => {}
            }
        }
        let volumes = self.disks[&id].volumes.iter();
        let inventory: Inventory =
            volumes.map(|(name, (id, _))| (inventory_key(name), LocalVolume::Data(id.clone()))).collect();
        if self.world.state.node(&id).is_some_and(|node| node.volumes.as_deref() != Some(&inventory)) {
            self.world.change_node(number, |node| node.volumes = Some(inventory.into()));
        }
    }

    fn copy(&mut self, target: &NodeId, part: &MoveAssignment, event: MoveEvent) {
        let (source, is_final) = (&self.disks[&part.peer], event == MoveEvent::Synced);
        if self.world.agents[&part.peer].cut_off || is_final && !source.fenced.contains(&part.volumes[0].name)
        {
            return;
        }
        let copies = part
            .volumes
            .iter()
            .map(|it| (it.name.clone(), (it.target_id.clone(), source.volumes[&it.name].1)));
        let copies: Volumes = copies.collect();
        let disk = self.disk(target);
        (disk.staging, disk.is_complete) = (copies, is_final);
        self.report(target, &part.id, event);
    }
}

#[test]
fn a_volume_moves_there_and_back_without_a_failure_of_its_service() {
    let mut spec = with_volumes("db", &["data"]);
    spec.task_template.restart_policy.get_or_insert_default().condition = Some(RestartCondition::Never);
    let (mut cluster, services) = Cluster::new(vec![spec]);
    let before = cluster.world.service(&services[0]);
    for (target, spread) in [(2, [0, 1, 0]), (1, [1, 0, 0])] {
        cluster.start("data", node(target)).expect("a move");
        cluster.until(|phase| phase == MovePhase::Syncing);
        let reasons: String = cluster.world.state.unplaced().map(|task| task.status.err.clone()).collect();
        assert!(reasons.starts_with("volume data is moving"), "{reasons}");
        assert_eq!(cluster.finish().phase, MovePhase::Succeeded);
        assert_eq!(cluster.world.spread(&services[0]), spread);
        assert_eq!(Vec::from_iter(cluster.disks.values().map(|disk| disk.volumes.len())), spread);
    }
    assert_eq!(cluster.world.service(&services[0]), before);

    cluster.world.now += SignedDuration::from_hours(2);
    cluster.world.settle();
    cluster.world.apply(&kinds::GarbageCollector::default().plan(&cluster.world.state, cluster.world.now));
    assert_eq!(cluster.world.state.resources().all::<VolumeMove>().count(), 0);
}

#[test]
fn volumes_that_the_same_tasks_mount_move_together_and_others_stay() {
    let mut slots = with_volumes("slots", &["a-{{.Task.Slot}}", "b-{{.Task.Slot}}"]);
    slots.mode = ServiceMode::Replicated { replicas: 3 };
    let specs = vec![
        with_volumes("db", &["data"]),
        with_volumes("backup", &["data", "dumps"]),
        with_volumes("sync", &["dumps"]),
        slots,
    ];
    let (mut cluster, services) = Cluster::new(specs);
    cluster.world.update(&services[1], |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    cluster.world.update(&services[3], |spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    cluster.seconds(3);
    cluster.start("data", node(2)).expect("a move");
    assert!(cluster.refusal("dumps", 3).contains("already moving to node host2"));
    let status = cluster.finish();
    assert_eq!(status.records, ["data", "dumps"]);
    assert_eq!(status.services, ["backup", "db", "sync"]);
    assert_eq!(cluster.world.spread(&services[2]), [0, 1, 0]);

    for volume in ["a-2", "a-3"] {
        cluster.start(volume, node(3)).expect("a move");
        cluster.seconds(15);
    }
    assert_eq!(["b-1", "b-2", "b-3"].map(|volume| cluster.home(volume)), [node(1), node(3), node(3)]);
    assert_eq!(cluster.world.spread(&services[3]), [1, 0, 1]);
}

#[test]
fn a_move_that_cannot_work_is_refused() {
    let mut spec = with_volumes("db", &["data"]);
    spec.task_template.placement.constraints = vec!["node.hostname!=host3".into()];
    let (mut cluster, _) = Cluster::new(vec![spec]);
    assert!(cluster.refusal("unknown", 2).contains("no service has used"));
    assert!(cluster.refusal("data", 1).contains("already on node host1"));
    assert!(cluster.refusal("data", 3).contains("service db would not be able to run on node host3"));
    cluster.set_availability(2, Availability::Drain);
    assert!(cluster.refusal("data", 2).contains("drained"));
    cluster.set_availability(2, Availability::Active);
    cluster.disk(&node(2)).volumes.insert("data".into(), ("stale".into(), 0));
    cluster.seconds(1);
    assert!(cluster.refusal("data", 2).contains("gantry --node host2 volume rm --force data"));
    cluster.world.lose(1);
    assert!(cluster.refusal("data", 2).contains("the volume's node, host1, is down"));
}

#[test]
fn the_chosen_target_has_room_for_all_services_together() {
    let reserving = |mut spec: ServiceSpec| {
        spec.task_template.resources.reservations.get_or_insert_default().memory_bytes = 3 << 30;
        spec
    };
    let (mut cluster, _) =
        Cluster::new(["db", "replica"].map(|name| reserving(with_volumes(name, &["data"]))).into());
    cluster.world.change_node(2, |node| node.description.resources.memory_bytes = 4 << 30);
    assert!(cluster.refusal("data", 2).contains("insufficient resources"));
    cluster.start("data", NodeId::default()).expect("a move");
    assert_eq!((cluster.finish().phase, cluster.home("data")), (MovePhase::Succeeded, node(3)));
}

#[test]
fn a_move_needs_and_reserves_the_actual_size_on_the_target() {
    let (mut cluster, _) = Cluster::with_database();
    cluster.world.report_sizes(1, &[("data", 20)]);
    cluster.world.set_disk(2, 15);
    cluster.world.set_disk(3, 25);
    assert!(cluster.refusal("data", 2).contains("need 20GiB of disk space, but only 15GiB is unreserved"));
    cluster.start("data", NodeId::default()).expect("a move");
    assert_eq!([1, 2, 3].map(|number| cluster.world.reserved_disk(number)), [20, 0, 20]);
}

#[test]
fn neither_copy_can_be_removed_or_bound_during_a_move() {
    let (mut cluster, db) = Cluster::with_database();
    cluster.world.remove(&db);
    cluster.start("data", node(2)).expect("a move");
    cluster.until(|phase| phase == MovePhase::Publishing);
    for number in [1, 2] {
        let names = ["data".to_owned()].into();
        let (changes, users) =
            usage::release_volumes(&cluster.world.state, &node(number), &names, Scope::Current);
        assert_eq!((changes.len(), users["data"].to_string().as_str()), (0, "the move of volume data"));
    }
    let bind = RawResource::new(Volume::KIND, "data", &Volume { node_id: node(3), ..Volume::default() });
    assert!(cluster.put(bind).expect_err("a refusal").to_string().contains("the volume is being moved"));
}

#[test]
fn the_services_stop_only_when_a_running_job_has_ended() {
    let mut job = with_volumes("dump", &["data"]);
    job.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    set_image(&mut job, "dump:1");
    let (mut cluster, services) = Cluster::new(vec![with_volumes("db", &["data"]), job]);
    cluster.start("data", node(2)).expect("a move");
    cluster.seconds(10);
    assert_eq!(cluster.status().phase, MovePhase::Stopping);
    assert!(services.iter().all(|service| cluster.world.spread(service) == [1, 0, 0]));
    cluster.world.short.insert("dump:1".into());
    assert_eq!(cluster.finish().phase, MovePhase::Succeeded);
}

#[test]
fn reports_of_another_move_node_or_phase_do_not_count() {
    let (mut cluster, _) = Cluster::with_database();
    cluster.start("data", node(2)).expect("a move");
    let earlier = cluster.status().id;
    cluster.report(&node(2), &earlier, MoveEvent::Synced);
    assert_eq!(cluster.status().phase, MovePhase::Copying);
    cluster.report(&node(2), &earlier, MoveEvent::Failed("disk full".into()));
    assert_eq!(
        cluster.finish().message,
        "target node host2 reported: disk full. The data stays on node host1"
    );
    cluster.start("data", node(2)).expect("a move");
    cluster.until(|phase| phase == MovePhase::Syncing);
    let current = cluster.status().id;
    for (number, id) in [(2, &earlier), (1, &current), (3, &current)] {
        cluster.report(&node(number), id, MoveEvent::Synced);
    }
    assert_eq!((cluster.status().phase, cluster.home("data")), (MovePhase::Syncing, node(1)));
}

#[test]
fn a_target_that_hangs_does_not_keep_the_service_down() {
    for phase in [MovePhase::Syncing, MovePhase::Publishing] {
        let (mut cluster, db) = Cluster::with_database();
        cluster.start("data", node(2)).expect("a move");
        cluster.until(|now| now == phase);
        cluster.world.agents.get_mut(&node(2)).expect("an agent").cut_off = true;
        cluster.world.now += SignedDuration::from_mins(11);
        assert!(cluster.finish().message.starts_with("the move made no progress"));
        assert_eq!(cluster.world.spread(&db), [1, 0, 0]);
    }
}

#[test]
fn a_committed_copy_is_not_given_up_while_the_source_is_down() {
    let (mut cluster, db) = Cluster::with_database();
    cluster.start("data", node(2)).expect("a move");
    cluster.until(|phase| phase == MovePhase::Publishing);
    cluster.world.lose(1);
    cluster.world.lose(2);
    cluster.cancel().expect("a request");
    cluster.seconds(10);
    cluster.world.regain(2);
    cluster.seconds(10);
    assert_eq!(cluster.world.spread(&db), [0, 1, 0]);
}

#[test]
fn the_source_keeps_its_copy_if_the_service_does_not_start() {
    let (mut cluster, _) = Cluster::with_database();
    cluster.start("data", node(2)).expect("a move");
    cluster.until(|phase| phase == MovePhase::Publishing);
    cluster.world.unpullable.insert("app:1".into());
    cluster.until(|phase| phase == MovePhase::Starting);
    assert!(cluster.cancel().is_err());
    cluster.world.now += SignedDuration::from_mins(11);
    assert!(cluster.finish().message.starts_with("service db failed to start"));
    assert_eq!((cluster.home("data"), cluster.disks[&node(1)].volumes.len()), (node(2), 1));
}

#[test]
fn a_move_that_is_interrupted_in_any_phase_leaves_one_authoritative_copy() {
    for (seed, phase) in (0..180).zip(ACTIVE_PHASES.into_iter().cycle()) {
        let ((mut cluster, db), mut rng) = (Cluster::with_database(), Rng(seed));
        println!("seed {seed}, from the phase {phase} on");
        cluster.start("data", node(2)).expect("a move");
        cluster.until(|now| now == phase);
        for _ in 0..=rng.roll(3) {
            match rng.roll(8) {
                0 => cluster.world.planner = Planner::default(),
                1 => cluster.world.lose(1),
                2 => cluster.world.lose(2),
                // The target's daemon restarts.
                3 if !cluster.disks[&node(2)].is_complete => cluster.disk(&node(2)).staging.clear(),
                4 if cluster.status().phase.is_active() => drop(cluster.cancel()),
                5 => cluster.report(&node(2), &cluster.status().id, MoveEvent::Failed("full".into())),
                6 => cluster.set_availability(2, Availability::Drain),
                _ => {
                    for (from, report) in cluster.reports.clone() {
                        cluster.report(&from, &report.id, report.event);
                    }
                }
            }
            for _ in 0..rng.roll(40) {
                cluster.tick();
            }
        }
        for number in [1, 2] {
            cluster.world.regain(number);
            cluster.set_availability(number, Availability::Active);
        }
        let status = cluster.finish();
        let home = if status.phase == MovePhase::Succeeded { node(2) } else { node(1) };
        let running: Vec<NodeId> =
            cluster.world.running(&db).iter().map(|task| task.node_id.clone()).collect();
        assert_eq!((running, cluster.home("data")), (vec![home.clone()], home.clone()), "{status:?}");
        assert_eq!(cluster.disks[&home].volumes["data"].1, cluster.acknowledged["data"]);
        assert!(cluster.disks.values().all(|disk| disk.staging.is_empty() && disk.fenced.is_empty()));
        assert_eq!(cluster.disks[&node(1)].volumes.is_empty(), home == node(2));
    }
}

#[test]
fn a_stopped_compose_service_moves_there_and_back() {
    let mut spec = with_volumes("db", &["data"]);
    spec.labels.insert(gantry_model::service::LIFECYCLE_LABEL.into(), "compose".into());
    let (mut cluster, services) = Cluster::new(vec![spec]);
    cluster.world.update(&services[0], |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    cluster.seconds(3);
    for target in [2, 1] {
        cluster.start("data", node(target)).expect("a move");
        assert_eq!((cluster.finish().phase, cluster.home("data")), (MovePhase::Succeeded, node(target)));
    }
}

#[test]
fn a_move_ends_at_once_if_its_service_has_failed_on_the_target_for_good() {
    let mut spec = with_volumes("db", &["data"]);
    spec.task_template.restart_policy.get_or_insert_default().condition = Some(RestartCondition::Never);
    let (mut cluster, _) = Cluster::new(vec![spec]);
    cluster.start("data", node(2)).expect("a move");
    cluster.until(|phase| phase == MovePhase::Syncing);
    cluster.world.broken.insert("app:1".into());
    assert!(cluster.finish().message.contains("old copy of the data remains on node host1"));
}
