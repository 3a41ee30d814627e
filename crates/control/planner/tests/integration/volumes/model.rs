//! A model-based test: random sequences of user operations and faults, on nodes with simulated disks.
//!
//! Every running container appends a row to each of its volumes once a second. The test checks that
//!
//! - a container finds all rows that its slot has written, or after a promotion, those of the copy,
//! - two containers never write to one volume, and a cluster volume is attached to the node of its writer,
//! - an old version writes after a newer one only if a user has asked for it,
//! - a container that a user has stopped gets no successor,
//! - no backup or restore works on a volume that a container writes to,
//! - a member that has lost the only copy of its data is not backed up until a user restores or confirms,
//! - the only member gets its previous data back after a dump has failed to load,
//! - a rollback with data changes all of an application's data or none,
//! - a recovery on new machines starts no service without its data, and ends,
//! - a scheduler can always use what it has reserved,
//! - a service that waits says why, and all run once the faults are repaired.
//!
//! A feature that can affect data adds an [`Operation`]. `GANTRY_SEQUENCES=10000` runs more sequences.

mod cluster_volume;
mod machine;
mod operations;
mod plans;
mod recovery;
mod reservation;
mod snapshots;
mod standby;

use crate::cluster_volumes::Driver;
use crate::simulation::Rng;
use crate::world::{World, node};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, NodeState};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task::{PendingCause, Task};
use gantry_planner::State;
use gantry_planner::application::Deployer;
use gantry_planner::status::serves;
use jiff::SignedDuration;
use machine::Machine;
use operations::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

const NODES: usize = 3;
const OPERATIONS: usize = 25;

/// The services, as indexes into [`Model::names`]. The first two are the application.
const DATABASE: usize = 0;
const BIND_MOUNT: usize = 1;
const PER_SLOT: usize = 2;
const IMAGE_VOLUME: usize = 3;
const STATELESS: usize = 4;
const CLUSTER_VOLUME: usize = 5;

struct Model {
    world: World,
    deployer: Deployer,
    rng: Rng,
    /// The numbers of the nodes.
    nodes: RangeInclusive<usize>,
    machines: BTreeMap<NodeId, Machine>,
    driver: Driver,
    /// The rows that were acknowledged, by volume or host path.
    acknowledged: BTreeMap<String, u64>,
    /// The rows in the latest backup of each volume.
    saved: BTreeMap<String, u64>,
    /// The rows that each volume had before the restore with the given ID.
    set_aside: BTreeMap<(String, String), u64>,
    /// The volumes and host paths that have been swapped and not reverted, by the ID of the rollback.
    swapped: BTreeMap<String, BTreeSet<String>>,
    /// The service whose data was backed up and then lost.
    emptied: Option<String>,
    /// The IDs of the restores that have left a part of a dump in the only member.
    partly_loaded: BTreeSet<String>,
    /// Whether the backups are dumps.
    has_dumps: bool,
    /// Whether the service with a volume per slot is stateful.
    has_members: bool,
    /// Whether the application's releases take snapshots and are rolled back with them.
    has_snapshots: bool,
    /// The current names of the services.
    names: [String; 6],
    /// The specs of each `up` since the last `down`.
    releases: Vec<[ServiceSpec; 2]>,
    /// A backup of the store, with the names and releases of that time.
    backup: Option<(State, [String; 6], Vec<[ServiceSpec; 2]>)>,
    /// Highest version that a user has explicitly rolled back from.
    reverted: u64,
    /// The services that must not run, because a user has stopped their container.
    stopped_by_user: BTreeSet<String>,
    /// Counter for unique names, versions and IDs.
    counter: u64,
    log: Vec<String>,
}

impl Model {
    fn new(seed: u64, has_snapshots: bool) -> Self {
        let mut model = Self {
            world: World::new(NODES),
            deployer: Deployer::default(),
            rng: Rng(seed),
            nodes: 1..=NODES,
            machines: (1..=NODES).map(|number| (node(number), Machine::default())).collect(),
            driver: Driver::default(),
            acknowledged: BTreeMap::new(),
            saved: BTreeMap::new(),
            set_aside: BTreeMap::new(),
            swapped: BTreeMap::new(),
            emptied: None,
            partly_loaded: BTreeSet::new(),
            has_dumps: has_snapshots && seed % 4 == 3,
            has_members: seed % 2 == 1,
            has_snapshots,
            names: ["db", "files", "slots", "image", "web", "shared"].map(str::to_owned),
            releases: Vec::new(),
            backup: None,
            reverted: 0,
            stopped_by_user: BTreeSet::new(),
            counter: 0,
            log: vec![format!("seed {seed}")],
        };
        model.create_services();
        model
    }

    fn fail(&self, what: &str) -> ! {
        panic!("{what}\n{}\n{}", self.log.join("; "), self.world.table());
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.rng.roll(count as u64)).expect("a small number")
    }

    fn service(&self, index: usize) -> Option<Arc<Service>> {
        self.world.state.service_named(&self.names[index]).cloned()
    }

    /// Runs the leader's controllers until they have nothing left to do.
    fn plan(&mut self) {
        for _ in 0..40 {
            let world = &mut self.world;
            let mut changes = world.planner.plan(&world.state, world.now, &mut world.ids).changes;
            if changes.is_empty() {
                changes = self.deployer.plan(&world.state, world.now, &mut world.ids).changes;
            }
            if changes.is_empty() {
                changes = gantry_planner::recovery::plan(&world.state, world.now, &mut world.ids).changes;
            }
            if changes.is_empty() {
                return;
            }
            world.apply(&changes);
            self.check_rollback();
            self.check_load();
        }
        self.fail("the plan does not come to rest");
    }

    fn seconds(&mut self, count: u64) {
        for _ in 0..count {
            self.plan();
            for number in self.nodes.clone() {
                if !self.machines[&node(number)].is_cut_off {
                    self.follow_assignment(&node(number));
                    self.run_steps(&node(number));
                    self.follow_moves(&node(number));
                    self.follow_standbys(&node(number));
                    self.call_driver(&node(number));
                    // An inventory may arrive after the task that needed it.
                    if self.rng.roll(2) == 0 {
                        self.report_inventory(number);
                    }
                }
                self.expire_lease(&node(number));
                self.write(&node(number));
                self.check_cluster_volume();
            }
            self.world.now += SignedDuration::from_secs(1);
        }
        self.plan();
    }

    /// Performs the writes of a node's containers, even while the node is partitioned.
    fn write(&mut self, node: &NodeId) {
        let writes = self.machines.get_mut(node).expect("a machine").run_containers();
        if writes.iter().map(|(_, name)| name).collect::<BTreeSet<_>>().len() < writes.len() {
            self.fail(&format!("two containers write to one volume on {node}"));
        }
        for (task, name) in writes {
            let acknowledged = self.acknowledged.get(&name).copied().unwrap_or(0);
            let (found, version) = (self.machines[node].directory(&name), machine::version(&task));
            if found.rows != acknowledged {
                self.fail(&format!("{name} on {node} has {} of {acknowledged} rows", found.rows));
            }
            if version < found.version && found.version > self.reverted {
                self.fail(&format!(
                    "version {version} runs on {name}, which version {} has written",
                    found.version
                ));
            }
            if self.stopped_by_user.contains(&task.service_name) {
                self.fail(&format!("{} runs although a user has stopped it", task.service_name));
            }
            self.machines.get_mut(node).expect("a machine").append(&name, version);
            self.acknowledged.insert(name, acknowledged + 1);
        }
    }

    /// Asserts that a task pending despite an available node reports its data as the reason.
    fn check_reasons(&self) {
        let has_open_node = self.world.state.nodes().iter().any(|node| {
            node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
        });
        let is_silent = |task: &Arc<Task>| {
            if task.service_name == reservation::COMPETITOR || task.reservation().is_some() {
                return task.status.err.is_empty();
            }
            if task.service_name == self.names[CLUSTER_VOLUME] {
                return !task.status.err.contains("cluster volume");
            }
            task.status.pending_cause != Some(PendingCause::Volume)
                || task.service_name == self.names[STATELESS]
        };
        if has_open_node && self.world.state.unplaced().any(is_silent) {
            self.fail("a task waits without naming its volume");
        }
    }

    fn serving_slots(&self, index: usize) -> usize {
        let (state, Some(service)) = (&self.world.state, self.service(index)) else { return 0 };
        let serving = state.tasks_of_service(&service.id).filter(|task| serves(state, task));
        serving.map(|task| task.slot).collect::<BTreeSet<_>>().len()
    }

    fn run(mut self) {
        for _ in 0..OPERATIONS {
            let operation = Operation::ALL[self.pick(Operation::ALL.len())];
            let (index, number) = (self.pick(self.names.len()), self.pick(NODES) + 1);
            self.log.push(format!("{operation:?} (service {index}, node {number})"));
            self.operate(operation, index, number);
            let seconds = [0, 1, 2, 7, 15][self.pick(5)];
            self.log.push(format!("{seconds} s"));
            self.seconds(seconds);
            self.check_reasons();
        }
        let (state, acknowledged) = (self.world.state.clone(), self.acknowledged.clone());
        self.repair_all();
        // A plan may fail only now, when a node reports the step that its fault has ended.
        self.seconds(12);
        (1..=NODES).for_each(|number| self.repair(number));
        // A fault just after a member's update pauses the update, and with it any scaling.
        let update = self.service(PER_SLOT).and_then(|service| service.update_status.clone());
        if update.is_some_and(|update| update.state.is_paused()) {
            ["deploy", "update"]
                .into_iter()
                .for_each(|plan| self.control(plan, gantry_model::plan::PlanCommand::Retry));
        }
        // A task that was killed during its restart delay has a successor with another delay, each of up to a
        // minute.
        let mut serving = [0; 6];
        for _ in 0..15 {
            self.seconds(12);
            serving = std::array::from_fn(|index| self.serving_slots(index));
            if serving == [1, 1, 3, 3, 3, 1] {
                self.check_reservation();
                // Only those have backups of volumes.
                if self.has_members && !self.has_dumps {
                    self.recover(state, acknowledged);
                }
                return;
            }
        }
        self.fail(&format!("only {serving:?} tasks run in a healthy cluster"));
    }
}

#[test]
fn no_sequence_of_operations_and_faults_loses_an_acknowledged_write() {
    let sequences = std::env::var("GANTRY_SEQUENCES").map_or(100, |count| count.parse().expect("a number"));
    // Each of these has found a bug that occurs in fewer than one of a thousand sequences.
    let known = [755, 1383, 2602, 4065, 5988, 8263, 9325, 9555];
    known.into_iter().for_each(|seed| Model::new(seed, false).run());
    (0..sequences).for_each(|seed| Model::new(seed, seed % 3 == 2).run());
}
