//! User operations and faults for the model-based test.

use super::machine::{CRASHES, Machine, UNSTARTABLE, WITH_VOLUME};
use super::plans::{DUMP_LABELS, LABELS};
use super::{BIND_MOUNT, CLUSTER_VOLUME, DATABASE, IMAGE_VOLUME, Model, NODES, PER_SLOT, STATELESS};
use crate::volumes::{start_first, with_volumes};
use crate::world::{node, replicated, set_image};
use gantry_model::cluster_volume::{CsiAction, VolumeAvailability};
use gantry_model::container::{BindOptions, Mount};
use gantry_model::node::{Availability, NodeState};
use gantry_model::plan::{PlanCommand, PlanRequest, PlanState};
use gantry_model::service::{
    FailureAction, LIFECYCLE_LABEL, Scale, Service, ServiceMode, ServiceSpec, UpdateConfig,
};
use gantry_model::task::{Goal, Task, TaskCondition, TaskState, TaskVolume};
use gantry_model::task_volume::is_set_aside;
use gantry_planner::application::{self, Deployer, Submission, removal};
use gantry_planner::usage::{self, Scope};
use gantry_planner::volume::pin::Origin;
use gantry_planner::{Change, Object, Planner, kinds};
use gantry_resources::application::{Application, Component, LABEL_DIR, LABEL_SERVICE, LABEL_STACK, Write};
use gantry_resources::release::Release;
use gantry_resources::removal::RemovalRequest;
use gantry_resources::snapshot::DataSnapshot;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use gantry_resources::{RawResource, Resource, ResourceKey};
use std::collections::BTreeSet;
use std::sync::Arc;

pub const APPLICATION: &str = "shop";
const DATABASE_VOLUME: &str = "data";

macro_rules! operations {
    ($($name:ident),* $(,)?) => {
        #[derive(Debug, Clone, Copy)]
        pub enum Operation { $($name),* }

        impl Operation {
            /// All operations. `Repair` is repeated so that the cluster is not broken for most of a sequence.
            pub const ALL: &[Self] = &[$(Self::$name),*, Self::Repair, Self::Repair, Self::Repair];
        }
    };
}

operations![
    Up,
    Change,
    ChangeToCrashing,
    ChangeToUnstartable,
    Rollback,
    Down,
    Rename,
    Update,
    StartFirstUpdate,
    Stop,
    Scale,
    Idle,
    StopContainer,
    StartContainer,
    Prune,
    Drain,
    Maintenance,
    Move,
    CancelMove,
    Standby,
    RemoveStandby,
    Promote,
    Backup,
    Restore,
    RestartPlan,
    JobPlan,
    SkipStep,
    BackUpVolumes,
    RestoreVolumes,
    ReplaceMember,
    SetVolumeAvailability,
    RemoveClusterVolume,
    BreakDriver,
    Reserve,
    Launch,
    KillLaunched,
    Unreserve,
    Compete,
    Partition,
    Kill,
    PowerLoss,
    BootWithoutDisk,
    NewLeader,
    Repair,
];

impl Model {
    pub(super) fn create_services(&mut self) {
        let mut image = replicated(&self.names[IMAGE_VOLUME], 1);
        set_image(&mut image, &format!("{WITH_VOLUME}:1"));
        self.world.create(image);
        let replicas = if self.has_snapshots && self.has_members { 1 } else { 2 };
        let mut per_slot = with_volumes(&self.names[PER_SLOT], replicas, &["slot-{{.Task.Slot}}"]);
        if self.has_members {
            self.world.init_backups();
            let labels = LABELS.iter().chain(DUMP_LABELS.iter().filter(|_| self.has_dumps));
            per_slot.labels.extend(labels.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        }
        self.world.create(per_slot);
        self.world.create(replicated(&self.names[STATELESS], 2));
        self.create_cluster_volume();
        self.create_reservation();
        self.up(self.file("app"), 1);
    }

    pub(super) fn operate(&mut self, operation: Operation, index: usize, number: usize) {
        self.counter += 1;
        let service = self.service(index);
        match operation {
            // The managers refuse these, or make them wait.
            Operation::Up
            | Operation::Change
            | Operation::ChangeToCrashing
            | Operation::ChangeToUnstartable
            | Operation::Rollback
            | Operation::Down
            | Operation::Rename
                if self.is_replacing_data() => {}
            Operation::Rollback | Operation::Idle | Operation::Compete if self.has_snapshots => {
                self.roll_back_with_data()
            }
            Operation::SkipStep if self.has_snapshots => {
                self.request(&PlanRequest::Verify(Default::default()))
            }
            Operation::Launch | Operation::BreakDriver if self.has_snapshots => {
                self.control("backup", PlanCommand::Start)
            }
            Operation::KillLaunched if self.has_snapshots => self.confirm_backups(),
            Operation::Up => {
                self.up(self.releases.last().cloned().unwrap_or_else(|| self.file("app")), number)
            }
            Operation::Change => self.up(self.file("app"), number),
            Operation::ChangeToCrashing => self.up(self.file(CRASHES), number),
            Operation::ChangeToUnstartable => self.up(self.file(UNSTARTABLE), number),
            Operation::Rollback if !self.releases.is_empty() => {
                let release = self.pick(self.releases.len());
                self.reverted = self.counter;
                self.up(self.releases[release].clone(), number);
            }
            Operation::Down => self.down(),
            Operation::Rename if index <= BIND_MOUNT => {
                self.names[index] = format!("renamed{}", self.counter);
                self.up(self.file("app"), number);
            }
            Operation::Rename if matches!(index, PER_SLOT | CLUSTER_VOLUME) => {
                let old = service.expect("the service");
                self.names[index] = format!("renamed{}", self.counter);
                self.world.remove(&old.id);
                self.world.create(ServiceSpec { name: self.names[index].clone(), ..old.spec.clone() });
            }
            Operation::Update => self.update(index, |spec| spec.task_template.force_update += 1),
            Operation::StartFirstUpdate => self.update(index, |spec| {
                start_first(spec);
                spec.task_template.force_update += 1;
            }),
            Operation::Stop => self.scale(index, 0),
            Operation::Scale => {
                let replicas = if index <= BIND_MOUNT { 1 } else { self.rng.roll(3) + 1 };
                self.scale(index, replicas);
            }
            Operation::Idle if index > BIND_MOUNT && !(self.has_members && index == PER_SLOT) => {
                self.set_idle(index, service.is_some_and(|it| it.scale.is_none()))
            }
            Operation::StopContainer => self.stop_container(index % 2),
            Operation::StartContainer => self.start_containers(number),
            Operation::Prune => self.prune(number),
            Operation::Drain => {
                self.world.change_node(number, |node| node.spec.availability = Availability::Drain)
            }
            Operation::Maintenance => self.drain_in_turn(),
            Operation::Move if self.machines.values().all(|it| it.unmounted.is_none()) => {
                self.move_volume(number)
            }
            Operation::CancelMove => self.cancel_moves(),
            Operation::Standby => self.create_standbys(),
            Operation::RemoveStandby => self.remove_standby(),
            Operation::Promote => self.promote(),
            // Managers learn of an image's volumes from the first task.
            Operation::Backup
                if self.service(IMAGE_VOLUME).is_some_and(|it| !it.anonymous_volumes.is_empty()) =>
            {
                self.backup = Some((self.world.state.clone(), self.names.clone(), self.releases.clone()));
            }
            Operation::Restore => self.restore(),
            Operation::RestartPlan => self.control("restart", PlanCommand::Start),
            Operation::JobPlan => self.control("repair", PlanCommand::Start),
            Operation::SkipStep => self.control("repair", PlanCommand::Skip),
            Operation::BackUpVolumes => self.control("backup", PlanCommand::Start),
            Operation::RestoreVolumes => self.request(&PlanRequest::Restore(Default::default())),
            Operation::ReplaceMember => self.replace_member(index as u64 % 3 + 1, number),
            Operation::SetVolumeAvailability => {
                self.set_volume_availability(VolumeAvailability::ALL[number - 1])
            }
            Operation::RemoveClusterVolume => self.remove_cluster_volume(),
            Operation::BreakDriver => self.driver.failing = CsiAction::ALL.get(index).copied(),
            Operation::Reserve => self.reserve(number),
            Operation::Launch => self.launch(),
            Operation::KillLaunched => self.kill_launched(),
            Operation::Unreserve => self.unreserve(),
            Operation::Compete => self.toggle_competitor(),
            Operation::Partition => self.set_link(number, false),
            Operation::Kill => self.machine(number).kill_containers(),
            Operation::PowerLoss => {
                self.set_link(number, false);
                self.machine(number).kill_containers();
            }
            Operation::BootWithoutDisk if self.may_lose_disk(number) => {
                let machine = self.machine(number);
                machine.kill_containers();
                machine.unmounted = Some(std::mem::take(&mut machine.volumes));
            }
            Operation::NewLeader => {
                (self.world.planner, self.deployer) = (Planner::default(), Deployer::default())
            }
            Operation::Repair => self.repair(number),
            _ => {}
        }
    }

    pub(super) fn repair_all(&mut self) {
        (1..=NODES).for_each(|number| self.repair(number));
        while self.is_replacing_data() {
            self.seconds(5);
        }
        // A snapshot may fail, and then nothing is deployed.
        self.has_snapshots = false;
        self.counter += 1;
        self.up(self.file("app"), 1);
        for index in [PER_SLOT, IMAGE_VOLUME, STATELESS, CLUSTER_VOLUME] {
            self.set_idle(index, false);
            self.scale(index, 3);
        }
    }

    pub(super) fn machine(&mut self, number: usize) -> &mut Machine {
        self.machines.get_mut(&node(number)).expect("a machine")
    }

    /// Returns the application's specs with a new version, as `gantry up` would send them.
    fn file(&self, behavior: &str) -> [ServiceSpec; 2] {
        let mut files = replicated(&self.names[BIND_MOUNT], 1);
        files.task_template.container_spec.as_mut().expect("a container").mounts.push(Mount {
            r#type: "bind".into(),
            source: "/shop/files".into(),
            target: "/files".into(),
            bind_options: Some(BindOptions { create_mountpoint: true, ..BindOptions::default() }),
            ..Mount::default()
        });
        [with_volumes(&self.names[DATABASE], 1, &[DATABASE_VOLUME]), files].map(|mut spec| {
            set_image(&mut spec, &format!("{behavior}:{}", self.counter));
            let labels = [
                (LABEL_STACK, APPLICATION),
                (LABEL_SERVICE, &spec.name.clone()),
                (LABEL_DIR, "/shop"),
                (LIFECYCLE_LABEL, "compose"),
            ]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
            spec.labels.extend(labels);
            spec.update_config = Some(UpdateConfig {
                failure_action: Some(FailureAction::Rollback),
                ..UpdateConfig::standard()
            });
            spec.task_template.restart_policy.get_or_insert_default().delay = Some(1_000_000_000);
            spec
        })
    }

    /// Cancels the running deployment, and returns the application's generation.
    fn cancel_deployment(&mut self) -> u64 {
        let Some(stored) = self.world.state.resources().get::<Application>(APPLICATION) else { return 0 };
        let mut status = stored.status.clone();
        if status.cancel("alice") {
            self.world.apply(&[Change::replace(stored.raw.with_status(&status).into())]);
        }
        status.generation()
    }

    /// Runs `gantry up --replace --remove-orphans` on a node.
    fn up(&mut self, specs: [ServiceSpec; 2], number: usize) {
        let snapshot = application::snapshot::plan(&self.world.state, APPLICATION).ok().flatten();
        let origin = Origin { node: Some(node(number)), is_rollback: false };
        self.submit(&specs, origin, snapshot.filter(|_| self.has_snapshots), None);
        for (name, spec) in self.names.iter_mut().zip(&specs) {
            name.clone_from(&spec.name);
        }
        self.releases.push(specs);
    }

    /// Submits a release that records `snapshot`, in place of the running deployment.
    pub(super) fn submit(
        &mut self,
        specs: &[ServiceSpec],
        origin: Origin,
        snapshot: Option<DataSnapshot>,
        restored_snapshot: Option<DataSnapshot>,
    ) {
        let generation = self.cancel_deployment();
        let state = &self.world.state;
        let component = |spec: &ServiceSpec| {
            let write =
                state.service_named(&spec.name).map_or(Write::Create, |old| Write::Update(old.id.clone()));
            (spec.name.clone(), Component { write, ..spec.clone().into() })
        };
        let orphans = application::services(state, APPLICATION)
            .filter(|old| specs.iter().all(|new| new.name != old.spec.name));
        let submission = Submission {
            name: APPLICATION.into(),
            labels: [(LABEL_STACK.to_owned(), APPLICATION.to_owned())].into(),
            generation,
            spec: Application {
                services: specs.iter().map(component).collect(),
                remove_first: orphans.map(|old| old.id.clone()).collect(),
                is_rollback: origin.is_rollback,
                restored_snapshot,
                ..Application::default()
            },
            release: Some(Release {
                services: specs.iter().map(|spec| (spec.name.clone(), spec.clone())).collect(),
                snapshot,
                ..Release::default()
            }),
            origin,
            ids: [self.world.ids.resource(), self.world.ids.resource()],
            ..Submission::default()
        };
        // The volume and the host path belong to different services, so pinning cannot fail.
        let changes = application::submit(state, &submission, self.world.now).expect("a deployment");
        self.world.apply(&changes);
        self.stopped_by_user.clear();
    }

    fn down(&mut self) {
        let (state, request) = (&self.world.state, RemovalRequest { replace: true, ..Default::default() });
        let admitted =
            removal::Submission::new(state, APPLICATION, Default::default(), &request, |_, _, _| true);
        let submission = removal::Submission { id: self.world.ids.resource(), ..admitted.expect("no names") };
        let changes = removal::submit(state, &submission, self.world.now).expect("a removal");
        self.world.apply(&changes);
        self.releases.clear();
    }

    /// Changes a service as Docker's client would.
    fn update(&mut self, index: usize, change: impl FnOnce(&mut ServiceSpec)) {
        if let Some(service) = self.service(index) {
            self.stopped_by_user.remove(&service.spec.name);
            self.world.update(&service.id, change);
        }
    }

    fn scale(&mut self, index: usize, replicas: u64) {
        // The managers refuse to scale a service down while it is being restored.
        let is_restoring = |it: &Service| it.plan("restore").is_some_and(|plan| plan.is_unfinished());
        if self
            .service(index)
            .is_some_and(|it| is_restoring(&it) && replicas > 0 && Some(replicas) < it.replicas())
        {
            return;
        }
        self.update(index, |spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    /// Simulates the autoscaler scaling a service to zero or back up.
    fn set_idle(&mut self, index: usize, is_idle: bool) {
        let service = Service {
            scale: is_idle.then(Scale::default),
            ..Service::clone(&self.service(index).expect("the service"))
        };
        self.world.apply(&[Change::replace(Object::Service(Box::new(service)))]);
    }

    /// Drains one node after the other for a moment, as for an upgrade of the operating system.
    fn drain_in_turn(&mut self) {
        for number in 1..=NODES {
            for availability in [Availability::Drain, Availability::Active] {
                self.world.change_node(number, |node| node.spec.availability = availability);
                self.seconds(3);
            }
        }
    }

    /// Runs `docker stop`.
    fn stop_container(&mut self, index: usize) {
        let Some(service) = self.service(index) else { return };
        let state = &self.world.state;
        let live = |task: &&Arc<Task>| task.desired_state <= TaskState::Complete;
        let tasks: Vec<Arc<Task>> = state.tasks_of_service(&service.id).filter(live).cloned().collect();
        // Otherwise an earlier command or fault may still bring a new container.
        let is_quiet = tasks.len() == 1 && !service.is_updating() && self.deployer.is_idle();
        for task in tasks {
            let Some(machine) = self.machines.get_mut(&task.node_id) else { continue };
            let Some(container) = machine.containers.get_mut(&task.id).filter(|it| it.is_running()) else {
                continue;
            };
            container.condition = Some(TaskCondition::Stopped);
            if is_quiet && !machine.is_cut_off && container.goal == Goal::Run {
                self.follow_assignment(&task.node_id);
                self.stopped_by_user.insert(service.spec.name.clone());
            }
        }
    }

    /// Runs `docker start` for all stopped containers of a node. The engine refuses those whose task is
    /// ending.
    fn start_containers(&mut self, number: usize) {
        let Machine { containers, unmounted, .. } = self.machines.get_mut(&node(number)).expect("a machine");
        for container in containers.values_mut().filter(|it| unmounted.is_none() && it.goal == Goal::Run) {
            if container.state == TaskState::Running && container.condition.take().is_some() {
                self.stopped_by_user.remove(&container.task.service_name);
            }
        }
    }

    /// Runs `docker system prune -a --volumes` and `docker volume prune -a`.
    fn prune(&mut self, number: usize) {
        let has_spare_copy = self
            .machines
            .values()
            .filter(|it| it.volumes.contains_key(DATABASE_VOLUME) || it.unmounted.is_some())
            .count()
            > 1
            || self.world.state.resources().all::<VolumeStandby>().any(|it| it.status.promoting);
        let is_down = self.releases.is_empty();
        let machine = self.machines.get_mut(&node(number)).expect("a machine");
        machine.containers.retain(|id, it| {
            !it.state.is_terminal()
                || self.world.state.task(id).is_some_and(|task| !task.status.state.is_terminal())
        });
        // After `down`, a user who removes one of two copies has to choose with `volume bind`.
        let is_candidate = |name: &&String| {
            !(machine.is_cut_off || machine.mounts(name) || is_down && has_spare_copy || is_set_aside(name))
        };
        let names: BTreeSet<String> = machine.volumes.keys().filter(is_candidate).cloned().collect();
        let (changes, users) = usage::release_volumes(&self.world.state, &node(number), &names, Scope::All);
        machine.volumes.retain(|name, _| !names.contains(name) || users.contains_key(name));
        self.world.apply(&changes);
        // That is how a user deletes the data of an application.
        if is_down && names.contains(DATABASE_VOLUME) && !users.contains_key(DATABASE_VOLUME) {
            self.acknowledged.remove(DATABASE_VOLUME);
            self.backup = None;
            self.report_inventory(number);
        }
    }

    /// Requests a move of some volume, which the managers may reject.
    fn move_volume(&mut self, number: usize) {
        let records: Vec<String> =
            self.world.state.resources().all::<Volume>().map(|it| it.metadata.name.clone()).collect();
        if records.is_empty() {
            return;
        }
        let position = self.pick(records.len());
        let mut wanted =
            RawResource::new(VolumeMove::KIND, &records[position], &VolumeMove { node_id: node(number) });
        wanted.metadata.id = self.world.ids.resource();
        if let Ok(changes) = kinds::put(&self.world.state, &wanted, kinds::PutMode::Apply, self.world.now) {
            self.world.apply(&changes);
            self.log.push(format!("moves {}", records[position]));
        }
    }

    fn cancel_moves(&mut self) {
        let keys: Vec<ResourceKey> =
            self.world.state.resources().all::<VolumeMove>().map(|it| it.raw.key()).collect();
        for key in keys {
            if let Ok(changes) = kinds::remove(&self.world.state, &key, self.world.now) {
                self.world.apply(&changes);
            }
        }
    }

    /// Runs `gantry swarm restore` in the running cluster.
    fn restore(&mut self) {
        let Some((state, names, releases)) = self.backup.clone() else { return };
        self.world.restore(state);
        (self.deployer, self.emptied) = (Deployer::default(), None);
        (self.names, self.releases, self.reverted) = (names, releases, self.counter);
        self.stopped_by_user.clear();
    }

    pub(super) fn set_link(&mut self, number: usize, is_up: bool) {
        self.machine(number).is_cut_off = !is_up;
        self.world.change_node(number, |node| {
            node.status.state = if is_up { NodeState::Ready } else { NodeState::Down }
        });
    }

    /// Returns whether a disk loss would be detected. That requires the managers and tasks to know the data
    /// IDs.
    fn may_lose_disk(&self, number: usize) -> bool {
        let (id, state) = (node(number), &self.world.state);
        let machine = &self.machines[&id];
        let is_known = |it: &TaskVolume| !it.id.is_empty() || !machine.volumes.contains_key(&it.name);
        let mut unstarted =
            state.tasks_of_node(&id).filter(|task| !machine.containers.contains_key(&task.id));
        machine.unmounted.is_none()
            && state.resources().all::<VolumeMove>().all(|item| !item.status.phase.is_active())
            && unstarted.all(|task| task.status.state.is_terminal() || task.volumes.iter().all(is_known))
    }

    pub(super) fn repair(&mut self, number: usize) {
        let machine = self.machine(number);
        if let Some(volumes) = machine.unmounted.take() {
            machine.kill_containers();
            machine.volumes.extend(volumes);
        }
        self.set_link(number, true);
        self.world.change_node(number, |node| node.spec.availability = Availability::Active);
        self.driver.failing = None;
        self.set_volume_availability(VolumeAvailability::Active);
        // A failed plan keeps its members stopped until a user decides.
        let plans = self.service(PER_SLOT).map(|service| service.plans.clone()).unwrap_or_default();
        for plan in plans.iter().filter(|plan| plan.state == PlanState::Failed) {
            self.control(&plan.name, PlanCommand::Cancel);
            // A restore that is being undone cannot be canceled.
            self.control(&plan.name, PlanCommand::Retry);
        }
    }
}
