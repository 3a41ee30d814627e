//! A simulated node: its disk, and what its agent and executor do with an assignment.

use super::Model;
use crate::cluster_volumes::mount;
use crate::world::node;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::task::{Goal, Task, TaskCondition, TaskContainerStatus, TaskState, TaskStatus, TaskVolume};
use gantry_model::task_volume::{Inventory, LocalVolume, inventory_key};
use gantry_model::volume_move::{MoveAssignment, MoveEvent, MovePhase, MoveReport};
use gantry_planner::{Change, volume_move};
use gantry_resources::volume_move::VolumeMove;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Image behavior that declares `VOLUME /image`. Images have the form `BEHAVIOR:VERSION`.
pub const WITH_VOLUME: &str = "store";
/// Image behavior that writes briefly and then exits with an error.
pub const CRASHES: &str = "crashes";
/// Image behavior whose process fails to start.
pub const UNSTARTABLE: &str = "unstartable";

/// A volume or a host path.
#[derive(Clone, Default)]
pub struct Directory {
    pub id: String,
    pub rows: u64,
    /// Version of the last writer.
    pub version: u64,
}

pub struct Container {
    /// The task as last seen by the node.
    pub task: Arc<Task>,
    pub state: TaskState,
    pub condition: Option<TaskCondition>,
    pub goal: Goal,
    /// Seconds that the container takes to exit after a stop request.
    grace: u8,
    /// Running time in seconds.
    age: u64,
    volumes: Vec<TaskVolume>,
}

#[derive(Default)]
pub struct Machine {
    pub volumes: BTreeMap<String, Directory>,
    pub host_paths: BTreeMap<String, Directory>,
    /// The volumes on a disk that is not mounted.
    pub unmounted: Option<BTreeMap<String, Directory>>,
    /// Staged copies of incoming volume moves, by new data ID.
    staging: BTreeMap<String, Directory>,
    /// Standby copies, by ID.
    pub standbys: BTreeMap<String, Directory>,
    pub containers: BTreeMap<TaskId, Container>,
    pub is_cut_off: bool,
    /// Time since the last heartbeat.
    pub since_heartbeat: Duration,
}

fn image(task: &Task) -> (&str, &str) {
    task.spec.container_spec.as_ref().and_then(|it| it.image.split_once(':')).expect("an image with a tag")
}

pub fn version(task: &Task) -> u64 {
    image(task).1.parse().expect("a number")
}

/// Returns the volumes that the engine would mount for a task, without IDs.
fn mounted(task: &Task) -> Vec<TaskVolume> {
    let named = task.spec.mounts().iter().filter_map(|mount| task.replica().bound_volume(mount));
    let named = named.map(|name| TaskVolume { name, ..TaskVolume::default() });
    let name = task.replica().anonymous_volumes().name("/image");
    let anonymous = TaskVolume { name, anonymous_path: "/image".into(), ..TaskVolume::default() };
    named.chain((image(task).0 == WITH_VOLUME).then_some(anonymous)).collect()
}

impl Container {
    pub fn is_running(&self) -> bool {
        self.state == TaskState::Running && self.condition.is_none()
    }

    fn status(&self) -> TaskStatus {
        let container = TaskContainerStatus { volumes: self.volumes.clone(), ..Default::default() };
        TaskStatus {
            state: self.state,
            condition: self.condition,
            container_status: Some(container),
            ..TaskStatus::default()
        }
    }
}

impl Machine {
    /// Returns a volume or host path. A missing host path reads as empty.
    pub fn directory(&self, name: &str) -> Directory {
        self.volumes.get(name).or_else(|| self.host_paths.get(name)).cloned().unwrap_or_default()
    }

    pub fn append(&mut self, name: &str, version: u64) {
        let all = if name.starts_with('/') { &mut self.host_paths } else { &mut self.volumes };
        let directory = all.entry(name.to_owned()).or_default();
        (directory.rows, directory.version) = (directory.rows + 1, version);
    }

    pub fn mounts(&self, volume: &str) -> bool {
        self.containers.values().flat_map(|it| &it.volumes).any(|it| it.name == volume)
    }

    /// Returns whether a running container has mounted a volume or host path.
    pub fn is_written(&self, name: &str) -> bool {
        self.containers.values().filter(|it| it.is_running()).any(|container| {
            container.volumes.iter().any(|it| it.name == name)
                || name.starts_with('/') && container.task.spec.mounts().iter().any(|it| it.source == name)
        })
    }

    /// Advances one second and returns each writing task with the volume or path that it writes to.
    pub fn run_containers(&mut self) -> Vec<(Arc<Task>, String)> {
        let mut writes = Vec::new();
        for container in self.containers.values_mut().filter(|it| it.is_running()) {
            let task = &container.task;
            let paths =
                task.spec.mounts().iter().filter(|mount| mount.r#type == "bind").map(|mount| &mount.source);
            let names = container.volumes.iter().map(|volume| &volume.name).chain(paths);
            writes.extend(names.map(|name| (Arc::clone(task), name.clone())));
            container.age += 1;
            if image(task).0 == CRASHES && container.age == 2 {
                container.state = TaskState::Failed;
            } else if task.plan_job().is_some() && container.age == 6 {
                container.state = TaskState::Complete;
            }
        }
        writes
    }

    /// Kills all containers except those that a user has already stopped.
    pub fn kill_containers(&mut self) {
        let alive =
            self.containers.values_mut().filter(|it| !it.state.is_terminal() && it.condition.is_none());
        alive.for_each(|it| it.state = TaskState::Failed);
    }
}

impl Model {
    pub(super) fn report_inventory(&mut self, number: usize) {
        let volumes = self.machines[&node(number)].volumes.iter();
        let volumes: Inventory =
            volumes.map(|(name, it)| (inventory_key(name), LocalVolume::Data(it.id.clone()))).collect();
        if self.world.state.node(&node(number)).is_some_and(|node| node.volumes.as_deref() != Some(&volumes))
        {
            self.world.change_node(number, |node| node.volumes = Some(volumes.into()));
        }
    }

    /// Advances each task by one step, as the agent and executor would.
    pub(super) fn follow_assignment(&mut self, node: &NodeId) {
        let state = &self.world.state;
        let Machine { containers, volumes, .. } = self.machines.get_mut(node).expect("a machine");
        let has_container = |task: &&Arc<Task>| {
            !task.status.state.is_terminal() && (task.operation.is_none() || task.plan_job().is_some())
        };
        for task in state.tasks_of_node(node).filter(has_container) {
            // A restore of the store brings back tasks whose containers are gone.
            let state = if task.status.state >= TaskState::Starting {
                TaskState::Shutdown
            } else {
                TaskState::Assigned
            };
            let (task, goal) = (Arc::clone(task), Goal::Prepare);
            containers.entry(task.id.clone()).or_insert(Container {
                task,
                state,
                condition: None,
                goal,
                grace: 4,
                age: 0,
                volumes: Vec::new(),
            });
        }
        for (id, container) in containers.iter_mut() {
            let assigned = state.task(id).filter(|task| task.node_id == *node);
            container.goal = container
                .goal
                .max(assigned.map_or(Goal::Gone, |task| Goal::from_desired_state(task.desired_state)));
        }
        containers.retain(|_, it| it.goal < Goal::Gone || !it.state.is_terminal());
        let stopping = containers.values().filter(|it| it.goal >= Goal::Stop && !it.state.is_terminal());
        let stopping: Vec<Task> =
            stopping.map(|it| Task { status: it.status(), ..Task::clone(&it.task) }).collect();
        let mut reports = Vec::new();
        for container in containers.values_mut() {
            let task = &container.task;
            let is_missing = |it: &TaskVolume| {
                !it.id.is_empty() && volumes.get(&it.name).is_none_or(|found| found.id != it.id)
            };
            container.state = match (container.state, container.goal) {
                (state, _) if state.is_terminal() => state,
                (_, goal) if goal >= Goal::Stop && container.is_running() && container.grace > 0 => {
                    container.grace -= 1;
                    TaskState::Running
                }
                (_, goal) if goal >= Goal::Stop => TaskState::Shutdown,
                (TaskState::Assigned, _) if task.volumes.iter().any(is_missing) => TaskState::Rejected,
                (TaskState::Assigned, _) => {
                    for mut volume in mounted(task) {
                        self.counter += 1;
                        let empty = Directory { id: self.counter.to_string(), ..Directory::default() };
                        volume.id.clone_from(&volumes.entry(volume.name.clone()).or_insert(empty).id);
                        container.volumes.push(volume);
                    }
                    TaskState::Ready
                }
                (TaskState::Ready, Goal::Prepare) => TaskState::Ready,
                (TaskState::Ready, _) if stopping.iter().any(|other| task.waits_for(other)) => {
                    TaskState::Ready
                }
                (TaskState::Ready, _) if !task.cluster_volumes.is_empty() && mount(state, task).is_err() => {
                    TaskState::Ready
                }
                (TaskState::Ready, _) if image(task).0 == UNSTARTABLE => {
                    container.condition = Some(TaskCondition::StartFailed);
                    TaskState::Failed
                }
                _ => TaskState::Running,
            };
            let is_news = |known: &Arc<Task>| {
                (known.status.state, known.status.condition) != (container.state, container.condition)
            };
            if container.goal < Goal::Gone && state.task(&task.id).is_some_and(is_news) {
                reports.push(Change::Status { task: task.id.clone(), status: container.status() });
            }
        }
        if !reports.is_empty() {
            self.world.apply(&reports);
        }
    }

    /// Advances each of a node's volume moves by one step.
    pub(super) fn follow_moves(&mut self, node: &NodeId) {
        if self.world.state.resources().all::<VolumeMove>().all(|item| !item.status.phase.is_active()) {
            return;
        }
        for part in gantry_planner::assignment(&self.world.state, node).volume_moves {
            let machine = self.machines.get_mut(node).expect("a machine");
            match (part.is_source, part.phase) {
                (true, MovePhase::Cleaning) => machine.volumes.retain(|name, found| {
                    part.volumes.iter().all(|it| it.name != *name || it.source_id != found.id)
                }),
                (false, MovePhase::Copying) => self.copy(node, &part, MoveEvent::Copied),
                (false, MovePhase::Syncing) => self.copy(node, &part, MoveEvent::Synced),
                (false, MovePhase::Publishing) => {
                    let staged = part
                        .volumes
                        .iter()
                        .filter_map(|it| Some((it.name.clone(), machine.staging.remove(&it.target_id)?)));
                    machine.volumes.extend(staged.collect::<Vec<_>>());
                }
                _ => {}
            }
        }
    }

    fn copy(&mut self, target: &NodeId, part: &MoveAssignment, event: MoveEvent) {
        // The source refuses the final pass while a container has the volume mounted.
        let source = &self.machines[&part.peer];
        let mut mounted = source.containers.values().filter(|it| it.is_running()).flat_map(|it| &it.volumes);
        let is_mounted = mounted.any(|own| part.volumes.iter().any(|it| it.name == own.name));
        if source.is_cut_off || (is_mounted && event == MoveEvent::Synced) {
            return;
        }
        for volume in &part.volumes {
            let copy = Directory {
                id: volume.target_id.clone(),
                ..self.machines[&part.peer].directory(&volume.name)
            };
            self.machines.get_mut(target).expect("a machine").staging.insert(copy.id.clone(), copy);
        }
        let report = MoveReport { id: part.id.clone(), event };
        self.world.apply(&volume_move::report(&self.world.state, target, &report));
    }
}
