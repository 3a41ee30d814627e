//! A model-based test: random sequences of user operations and faults, on nodes with simulated disks.
//!
//! Every running container appends a row to each of its volumes once a second. The test checks that a container finds
//! all rows that its slot has written, that two containers never write to one volume, and that a service which does not
//! run at the end says why. `GANTRY_SEQUENCES=10000` runs more sequences.

use super::{start_first, with_volumes};
use crate::simulation::Rng;
use crate::world::{World, node, replicated, set_image};
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::node::{Availability, NodeState};
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task::{Goal, PendingCause, Task, TaskContainerStatus, TaskState, TaskStatus, TaskVolume};
use gantry_model::task_volume::{Inventory, LocalVolume, inventory_key};
use gantry_planner::usage::{self, Scope};
use gantry_planner::{Change, Planner};
use jiff::SignedDuration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NODES: usize = 3;
const OPERATIONS: usize = 25;
/// Images whose name begins with this declare `VOLUME /image`.
const WITH_VOLUME: &str = "store";

/// A volume on a disk.
#[derive(Clone)]
struct Directory {
    id: String,
    rows: u64,
}

struct Container {
    state: TaskState,
    /// Seconds until it has stopped, once it is told to.
    grace: u8,
    volumes: Vec<TaskVolume>,
}

#[derive(Default)]
struct Machine {
    disk: BTreeMap<String, Directory>,
    /// What a disk that is not mounted holds.
    unmounted: Option<BTreeMap<String, Directory>>,
    containers: BTreeMap<TaskId, Container>,
    is_cut_off: bool,
}

struct Model {
    world: World,
    rng: Rng,
    machines: BTreeMap<NodeId, Machine>,
    /// The rows that were acknowledged, by volume.
    acknowledged: BTreeMap<String, u64>,
    /// The services with a named volume, with one for each slot, and with an image's; and a stateless one.
    services: [ServiceId; 4],
    /// Makes names and ids unique.
    counter: u64,
    log: Vec<String>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut world = World::new(NODES);
        let mut image = replicated("image", 1);
        set_image(&mut image, WITH_VOLUME);
        let specs = [
            with_volumes("db", 1, &["data"]),
            with_volumes("slots", 2, &["slot-{{.Task.Slot}}"]),
            image,
            replicated("web", 2),
        ];
        let services = specs.map(|spec| world.create(spec));
        let machines = (1..=NODES).map(|number| (node(number), Machine::default())).collect();
        let log = vec![format!("seed {seed}")];
        Self { world, rng: Rng(seed), machines, acknowledged: BTreeMap::new(), services, counter: 0, log }
    }

    fn fail(&self, what: &str) -> ! {
        panic!("{what}\n{}\n{}", self.log.join("; "), self.world.table());
    }

    fn plan(&mut self) {
        for _ in 0..20 {
            let world = &mut self.world;
            let changes = world.planner.plan(&world.state, world.now, &mut world.ids).changes;
            if changes.is_empty() {
                return;
            }
            world.apply(&changes);
        }
        self.fail("the plan does not come to rest");
    }

    fn seconds(&mut self, count: u64) {
        for _ in 0..count {
            self.plan();
            for number in 1..=NODES {
                if !self.machines[&node(number)].is_cut_off {
                    self.follow_assignment(&node(number));
                    // An inventory may arrive after the task that needed it.
                    if self.rng.roll(2) == 0 {
                        self.report_inventory(number);
                    }
                }
                self.write(&node(number));
            }
            self.world.now += SignedDuration::from_secs(1);
        }
        self.plan();
    }

    fn report_inventory(&mut self, number: usize) {
        let disk = self.machines[&node(number)].disk.iter();
        let volumes: Inventory =
            disk.map(|(name, it)| (inventory_key(name), LocalVolume::Data(it.id.clone()))).collect();
        if self.world.state.node(&node(number)).is_some_and(|node| node.volumes.as_deref() != Some(&volumes))
        {
            self.world.change_node(number, |node| node.volumes = Some(volumes.into()));
        }
    }

    /// Does one step for each task, as the agent and the executor would.
    fn follow_assignment(&mut self, node: &NodeId) {
        let tasks: Vec<Arc<Task>> = self.world.state.tasks_of_node(node).cloned().collect();
        let machine = self.machines.get_mut(node).expect("a machine");
        machine.containers.retain(|id, _| tasks.iter().any(|task| task.id == *id));
        let is_stopping =
            |task: &&Arc<Task>| task.desired_state > TaskState::Complete && !task.status.state.is_terminal();
        let stopping: Vec<&Arc<Task>> = tasks.iter().filter(is_stopping).collect();
        let mut reports = Vec::new();
        for task in tasks.iter().filter(|task| !task.status.state.is_terminal()) {
            let new = || Container { state: TaskState::Assigned, grace: 4, volumes: Vec::new() };
            let container = machine.containers.entry(task.id.clone()).or_insert_with(new);
            let is_missing = |it: &TaskVolume| {
                !it.id.is_empty() && machine.disk.get(&it.name).is_none_or(|found| found.id != it.id)
            };
            container.state = match (container.state, Goal::from_desired_state(task.desired_state)) {
                (state, _) if state.is_terminal() => state,
                (TaskState::Running, Goal::Stop | Goal::Remove) if container.grace > 0 => {
                    container.grace -= 1;
                    TaskState::Running
                }
                (_, Goal::Stop | Goal::Remove) => TaskState::Shutdown,
                (TaskState::Assigned, _) if task.volumes.iter().any(is_missing) => TaskState::Rejected,
                (TaskState::Assigned, _) => {
                    for mut volume in mounted(task) {
                        self.counter += 1;
                        let empty = Directory { id: self.counter.to_string(), rows: 0 };
                        volume.id.clone_from(&machine.disk.entry(volume.name.clone()).or_insert(empty).id);
                        container.volumes.push(volume);
                    }
                    TaskState::Ready
                }
                (TaskState::Ready, Goal::Prepare) => TaskState::Ready,
                (TaskState::Ready, _) if stopping.iter().any(|other| task.waits_for(other)) => {
                    TaskState::Ready
                }
                _ => TaskState::Running,
            };
            if container.state != task.status.state {
                let container_status =
                    Some(TaskContainerStatus { volumes: container.volumes.clone(), ..Default::default() });
                let status = TaskStatus { state: container.state, container_status, ..TaskStatus::default() };
                reports.push(Change::Status { task: task.id.clone(), status });
            }
        }
        if !reports.is_empty() {
            self.world.apply(&reports);
        }
    }

    /// Containers write whether their node reaches the managers or not.
    fn write(&mut self, node: &NodeId) {
        let running = self.machines[node].containers.values().filter(|it| it.state == TaskState::Running);
        let names: Vec<String> = running.flat_map(|it| &it.volumes).map(|it| it.name.clone()).collect();
        if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
            self.fail(&format!("two containers write to one of {names:?} on {node}"));
        }
        for name in names {
            let acknowledged = self.acknowledged.get(&name).copied().unwrap_or(0);
            let rows = self.machines[node].disk.get(&name).map(|directory| directory.rows);
            if rows != Some(acknowledged) {
                self.fail(&format!("volume {name} on {node} has {rows:?} of {acknowledged} rows"));
            }
            self.machines.get_mut(node).and_then(|it| it.disk.get_mut(&name)).expect("the volume").rows += 1;
            self.acknowledged.insert(name, acknowledged + 1);
        }
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.rng.roll(count as u64)).expect("a small number")
    }

    fn machine(&mut self, number: usize) -> &mut Machine {
        self.machines.get_mut(&node(number)).expect("a machine")
    }

    fn set_link(&mut self, number: usize, is_up: bool) {
        self.machine(number).is_cut_off = !is_up;
        self.world.change_node(number, |node| {
            node.status.state = if is_up { NodeState::Ready } else { NodeState::Down }
        });
    }

    fn kill_containers(&mut self, number: usize) {
        let containers = self.machine(number).containers.values_mut();
        containers.filter(|it| !it.state.is_terminal()).for_each(|it| it.state = TaskState::Failed);
    }

    fn mount_disk(&mut self, number: usize) {
        if let Some(disk) = self.machine(number).unmounted.take() {
            self.kill_containers(number);
            self.machine(number).disk.extend(disk);
        }
    }

    fn scale(&mut self, index: usize, replicas: u64) {
        self.world
            .update(&self.services[index].clone(), |spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    fn prune(&mut self, number: usize) {
        let machine = &self.machines[&node(number)];
        let is_unused = |name: &&String| {
            !machine.containers.values().flat_map(|it| &it.volumes).any(|it| it.name == **name)
        };
        let names =
            machine.disk.keys().filter(|name| !machine.is_cut_off && is_unused(name)).cloned().collect();
        let (changes, users) = usage::release_volumes(&self.world.state, &node(number), &names, Scope::All);
        self.world.apply(&changes);
        self.machine(number).disk.retain(|name, _| !names.contains(name) || users.contains_key(name));
    }

    fn operate(&mut self) {
        let (index, number) = (self.pick(4), self.pick(NODES) + 1);
        let service = self.services[index].clone();
        self.counter += 1;
        let unique = self.counter;
        let done = match self.rng.roll(14) {
            0 => {
                self.world.update(&service, |spec| spec.task_template.force_update += 1);
                "update"
            }
            1 => {
                self.world.update(&service, |spec| {
                    start_first(spec);
                    spec.task_template.force_update += 1;
                });
                "start-first update"
            }
            2 => {
                self.scale(index, 0);
                "stop"
            }
            3 => {
                let replicas = if index == 0 { 1 } else { self.rng.roll(3) + 1 };
                self.scale(index, replicas);
                "scale"
            }
            4 if index < 2 => {
                let spec =
                    ServiceSpec { name: format!("renamed{unique}"), ..self.world.service(&service).spec };
                self.world.remove(&service);
                self.services[index] = self.world.create(spec);
                "rename"
            }
            5 => {
                self.prune(number);
                "prune"
            }
            6 => {
                self.world.change_node(number, |node| node.spec.availability = Availability::Drain);
                "drain"
            }
            7 => {
                self.set_link(number, false);
                "partition"
            }
            8 => {
                self.kill_containers(number);
                "kill"
            }
            9 => {
                self.set_link(number, false);
                self.kill_containers(number);
                "power loss"
            }
            // An id protects a volume once the managers have it.
            10 if self.machines[&node(number)].unmounted.is_none() && self.are_ids_known(number) => {
                self.kill_containers(number);
                let machine = self.machine(number);
                machine.unmounted = Some(std::mem::take(&mut machine.disk));
                "boot without the disk"
            }
            11 => {
                self.world.planner = Planner::default();
                "new leader"
            }
            _ => {
                self.repair(number);
                "repair"
            }
        };
        self.log.push(format!("{done} (service {index}, node {number})"));
    }

    /// Whether every task that could still be prepared on a node names the ids of its volumes there.
    fn are_ids_known(&self, number: usize) -> bool {
        let machine = &self.machines[&node(number)];
        let is_started = |task: &&Arc<Task>| machine.containers.contains_key(&task.id);
        let is_known = |it: &TaskVolume| !it.id.is_empty() || !machine.disk.contains_key(&it.name);
        let id = node(number);
        self.world
            .state
            .tasks_of_node(&id)
            .filter(|task| !is_started(task))
            .all(|task| task.volumes.iter().all(is_known))
    }

    fn repair(&mut self, number: usize) {
        self.mount_disk(number);
        self.set_link(number, true);
        self.world.change_node(number, |node| node.spec.availability = Availability::Active);
    }

    /// A service that waits although a node could take it must say that it waits for its data.
    fn check_reasons(&self) {
        let has_open_node = self.world.state.nodes().iter().any(|node| {
            node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
        });
        let is_silent = |task: &Arc<Task>| {
            task.status.pending_cause != Some(PendingCause::Volume) || task.service_id == self.services[3]
        };
        if has_open_node && self.world.state.unplaced().any(is_silent) {
            self.fail("a task waits without naming its volume");
        }
    }

    fn run(mut self) {
        for _ in 0..OPERATIONS {
            self.operate();
            let seconds = [0, 1, 2, 7, 15][self.pick(5)];
            self.seconds(seconds);
            self.check_reasons();
        }
        (1..=NODES).for_each(|number| self.repair(number));
        for (index, replicas) in [1, 3, 3, 3].into_iter().enumerate() {
            self.scale(index, replicas);
        }
        // A task that was killed during its restart delay has a successor with another delay, each of up to a minute.
        let mut running = [0; 4];
        for _ in 0..5 {
            self.seconds(30);
            running = self.services.each_ref().map(|service| {
                self.world.running(service).iter().map(|task| task.slot).collect::<BTreeSet<_>>().len()
            });
            if running == [1, 3, 3, 3] {
                return;
            }
        }
        self.fail(&format!("only {running:?} tasks run in a healthy cluster"));
    }
}

/// The volumes that the engine would give a task's container, without their ids.
fn mounted(task: &Task) -> Vec<TaskVolume> {
    let named = task.spec.mounts().iter().filter_map(|mount| task.replica().bound_volume(mount));
    let named = named.map(|name| TaskVolume { name, ..TaskVolume::default() });
    let has_volume = task.spec.container_spec.as_ref().is_some_and(|it| it.image.starts_with(WITH_VOLUME));
    let name = task.replica().anonymous_volumes().name("/image");
    named
        .chain(has_volume.then(|| TaskVolume {
            name,
            anonymous_path: "/image".into(),
            ..TaskVolume::default()
        }))
        .collect()
}

#[test]
fn no_sequence_of_operations_and_faults_loses_an_acknowledged_write() {
    let sequences = std::env::var("GANTRY_SEQUENCES").map_or(200, |count| count.parse().expect("a number"));
    (0..sequences).for_each(|seed| Model::new(seed).run());
}
