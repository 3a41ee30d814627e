//! Shared helpers for the quota, fair share, maintenance window and offer tests, plus a seeded simulation
//! that combines these features.

use crate::offers::{launch, task};
use crate::runs;
use crate::simulation::{Rng, seeds};
use crate::world::{World, node, replicated, set_image};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::job::JobAction;
use gantry_model::service::{ServiceMode, ServiceSpec, TaskResources, UpdateConfig, UpdateOrder};
use gantry_model::task::TaskState;
use gantry_model::team::TEAM_LABEL;
use gantry_planner::kinds::{self, PutMode};
use gantry_planner::validate::ValidationError;
use gantry_planner::{Change, State, job, team};
use gantry_resources::{RawResource, Settings};
use std::collections::BTreeSet;

pub const CPU: i64 = 1_000_000_000;

/// Sets a service's owner, and uses `cpus` and `gibibytes` as both its reservation and its limit.
pub fn owned(mut spec: ServiceSpec, owner: &str, cpus: i64, gibibytes: i64) -> ServiceSpec {
    let size =
        TaskResources { nano_cpus: cpus * CPU, memory_bytes: gibibytes << 30, ..TaskResources::default() };
    spec.task_template.resources.limits = Some(size.clone());
    spec.task_template.resources.reservations = Some(size);
    spec.labels.extend((!owner.is_empty()).then(|| (TEAM_LABEL.to_owned(), owner.to_owned())));
    spec
}

/// Parses settings such as `cpu=2|weight=3`.
pub fn settings_of(text: &str) -> Settings {
    text.split('|')
        .filter_map(|one| one.split_once('='))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

impl World {
    /// Creates or replaces a quota or a window, without the checks of a client's write.
    pub fn set(&mut self, kind: &str, name: &str, text: &str) {
        self.apply(&[Change::force(RawResource::new(kind, name, &settings_of(text)).into())]);
    }

    /// Writes a resource as the API does.
    pub fn put(&mut self, kind: &str, name: &str, text: &str) -> Result<(), ValidationError> {
        let mut resource = RawResource::new(kind, name, &settings_of(text));
        resource.metadata.id = self.ids.resource();
        let changes = kinds::put(&self.state, &resource, PutMode::Apply, self.now)?;
        self.write(changes);
        Ok(())
    }

    /// Applies a batch, and returns it.
    pub fn write(&mut self, changes: Vec<Change>) -> Vec<Change> {
        self.apply(&changes);
        changes
    }

    pub fn quota(&mut self, owner: &str, text: &str) {
        self.set("quota", owner, text);
    }

    /// Returns an owner's quota usage in CPUs.
    pub fn used(&self, owner: &str) -> i64 {
        team::quota_status(&self.state, owner).map_or(0, |standing| standing.used.nano_cpus / CPU)
    }

    /// Creates and starts a job whose shards each use one CPU and never exit.
    pub fn batch(&mut self, name: &str, owner: &str, settings: &str) -> ServiceId {
        let id = self.create(owned(runs::spec(name, "endless", settings), owner, 1, 0));
        self.apply(&job::apply(&self.state, name, JobAction::Run, self.now).expect("a run").0);
        id
    }

    /// Returns the IDs of a service's running tasks.
    pub fn runners(&self, id: &ServiceId) -> Vec<TaskId> {
        self.running(id).iter().map(|task| task.id.clone()).collect()
    }

    /// Returns the distinct status errors of a service's pending tasks.
    pub fn reasons(&self, id: &ServiceId) -> Vec<String> {
        let waiting = self.state.tasks_of_service(id).filter(|task| task.status.state == TaskState::Pending);
        waiting.map(|task| task.status.err.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

const OWNERS: [(&str, i64); 3] = [("a", 5), ("b", 8), ("c", 12)];

/// Performs one random owner or operator action.
fn act(world: &mut World, dice: &mut Rng, round: usize) {
    let (owner, _) = OWNERS[dice.roll(3) as usize];
    let (number, name) = (1 + dice.roll(4) as usize, format!("x{round}"));
    let own = world.state.service_named(owner).map(|service| service.id.clone()).expect("its service");
    match dice.roll(12) {
        0 if world.state.open_runs().count() < 6 => drop(world.batch(&name, owner, "shards=6|timeout=50s")),
        1 => drop(launch(world, owner, Some(number), vec![task(&name, "short", 1)])),
        2 => drop(launch(world, owner, None, vec![task(&name, "short", 2)])),
        3 => world.update(&own, |spec| set_image(spec, &format!("app:{round}"))),
        4 => world.update(&own, |spec| spec.mode = ServiceMode::Replicated { replicas: dice.roll(4) }),
        5 if dice.roll(3) == 0 => world.lose(number),
        6 | 7 => world.regain(number),
        8 if dice.roll(3) == 0 => {
            let (start, node) = (world.now + jiff::SignedDuration::from_secs(6), node(number));
            world.set(
                crate::maintenance::KIND,
                "w",
                &format!("nodes={node}|schedule={start}|duration=9s|drain=2s|pause=2s"),
            );
        }
        _ => {}
    }
}

/// Sums the CPUs of an owner's live tasks, counting a task and its replacement once.
fn counted(world: &World, owner: &str) -> i64 {
    let holds = |state| (TaskState::Assigned..=TaskState::Running).contains(&state);
    let tasks =
        world.state.tasks().iter().filter(|task| task.spec.owner == owner && holds(task.status.state));
    let slots = tasks
        .filter(|task| task.desired_state <= TaskState::Complete)
        .map(|task| (&task.service_id, task.slot, task.spec.reserved().map_or(0, |has| has.nano_cpus / CPU)));
    slots.collect::<BTreeSet<_>>().into_iter().map(|(.., cpus)| cpus).sum()
}

#[test]
fn no_owner_gets_beyond_its_quota_whatever_happens() {
    for seed in 0..seeds().div_ceil(3) {
        let (mut world, mut dice) = (World::new(4), Rng(seed));
        world.short.insert("short".into());
        for (owner, cpus) in OWNERS {
            world.quota(owner, &format!("cpu={cpus}|weight={}", 1 + dice.roll(3)));
            let mut spec = owned(replicated(owner, 2), owner, 1, 0);
            let order = if dice.roll(2) == 0 { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
            spec.update_config = Some(UpdateConfig { order: Some(order), ..UpdateConfig::default() });
            world.create(spec);
        }
        for round in 0..200 {
            act(&mut world, &mut dice, round);
            world.step();
            for (owner, cpus) in OWNERS {
                assert!(counted(&world, owner) <= cpus, "seed {seed}, {owner}:\n{}", world.table());
            }
        }
        // A manager restored from a snapshot must compute the same usage.
        let read: State = serde_json::from_value(serde_json::json!(world.state)).expect("a snapshot");
        assert_eq!(team::quota_statuses(&read), team::quota_statuses(&world.state), "seed {seed}");
    }
}
