//! Chaos test for jobs: the leader dies every 20 s, plans are lost or duplicated, nodes are partitioned, and
//! manager clocks are an hour apart. Every scheduled run must happen, and singletons must never overlap.
//!
//! Like real containers, the simulated ones keep running while their node is partitioned.

use crate::runs::spec;
use crate::simulation::{Rng, seeds};
use crate::world::{World, node};
use gantry_model::id::{NodeId, TaskId};
use gantry_model::node::NodeState;
use gantry_model::task::{Goal, Task, TaskState, TaskStatus};
use gantry_planner::{Change, Planner, clock, lease};
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NODES: usize = 5;
/// Clock skews of the three managers, in milliseconds.
const SKEWS: [i64; 3] = [0, 3_600_000, -3_600_000];
/// Lease duration in seconds, the unit of all other times in this module.
const LEASE: i64 = 15;
/// Time until a node is marked down. Far shorter than the lease, so that only the lease protects singletons.
const DOWN_AFTER: i64 = 3;

#[derive(Default)]
struct Machine {
    cut_until: i64,
    /// Time of the last contact with a leader.
    heard: i64,
    /// Containers with their state and exit time.
    containers: BTreeMap<TaskId, (Arc<Task>, TaskState, i64)>,
}

struct JobChaos {
    world: World,
    dice: Rng,
    start: Timestamp,
    second: i64,
    leader: usize,
    /// Start of the current leader's term.
    term: i64,
    /// An earlier leader's plan that is still in flight.
    stray: Vec<Change>,
    machines: BTreeMap<NodeId, Machine>,
    /// Job, scheduled time, shard and attempt of each started container. `done` lists the successful shards.
    started: BTreeSet<(String, Timestamp, usize, usize)>,
    done: BTreeSet<(String, Timestamp, usize)>,
}

impl JobChaos {
    fn propose(&mut self, changes: &[Change]) {
        // Rejections are expected.
        drop(self.world.state.apply(self.world.state.index() + 1, self.world.now, changes));
    }

    fn plan(&mut self) -> Vec<Change> {
        let World { planner, state, now, ids, .. } = &mut self.world;
        planner.plan(state, *now, ids).changes
    }

    fn inject_fault(&mut self) {
        if self.second % 20 == 0 {
            // The old leader's last plan may be committed now, later, twice or never.
            let last = self.plan();
            if self.dice.roll(2) == 0 {
                self.propose(&last);
            }
            self.stray = if self.dice.roll(2) == 0 { last } else { Vec::new() };
            self.leader = (self.leader + 1 + self.dice.roll(2) as usize) % SKEWS.len();
            self.term = self.second + 1 + self.dice.roll(4).cast_signed();
            self.world.planner = Planner::default();
        }
        if self.dice.roll(15) == 0 {
            let (cut, span) = (node(1 + self.dice.roll(NODES as u64) as usize), self.dice.roll(40));
            self.machines.entry(cut).or_default().cut_until = self.second + span.cast_signed();
        }
    }

    fn step(&mut self, is_stormy: bool) {
        self.second += 1;
        let offset =
            clock::offset(&self.world.state, &node(self.leader + 1), &[node(1), node(2), node(3)], |_| None);
        self.world.now =
            self.start + SignedDuration::from_millis(self.second * 1000 + SKEWS[self.leader] + offset);
        if is_stormy {
            self.inject_fault();
        }
        self.machines.keys().cloned().collect::<Vec<_>>().iter().for_each(|id| self.work(id));
        if self.second >= self.term {
            while let Some(changes) = Some(self.plan()).filter(|changes| !changes.is_empty()) {
                self.propose(&changes);
            }
            let stray = std::mem::take(&mut self.stray);
            self.propose(&stray);
            (1..=NODES).for_each(|number| self.dispatch(number));
        }
        let mut running = BTreeSet::new();
        for (task, state, _) in self.machines.values().flat_map(|machine| machine.containers.values()) {
            let is_alone = !task.spec.singleton
                || *state != TaskState::Running
                || running.insert((&task.service_id, task.slot));
            assert!(is_alone, "{} runs twice at second {}", task.container_name(), self.second);
        }
    }

    /// Simulates a node's local activity.
    fn work(&mut self, id: &NodeId) {
        let machine = self.machines.get_mut(id).expect("the node");
        for (task, state, end) in
            machine.containers.values_mut().filter(|(_, state, _)| *state == TaskState::Running)
        {
            if let Some(work) = task.work.as_ref().filter(|_| *end <= self.second) {
                *state = TaskState::Complete;
                self.done.insert((task.service_name.clone(), work.due, work.shard));
            } else if task.spec.singleton && self.second >= machine.heard + LEASE {
                *state = TaskState::Shutdown;
            }
        }
    }

    /// Simulates the leader's handling of one node.
    fn dispatch(&mut self, number: usize) {
        let id = node(number);
        let machine = self.machines.entry(id.clone()).or_default();
        let (is_cut, silent) = (machine.cut_until > self.second, self.second - machine.heard.max(self.term));
        let is_down = self.world.state.node(&id).is_some_and(|node| node.status.state == NodeState::Down);
        match (is_cut, is_down) {
            (true, false) if silent > DOWN_AFTER => self.world.lose(number),
            (true, true) if silent > LEASE => {
                self.propose(&lease::fence(&self.world.state, &id, self.world.now))
            }
            (true, _) => {}
            (false, true) => self.world.regain(number),
            (false, false) => self.exchange(&id),
        }
    }

    /// Applies a node's assignment and reports its task states.
    fn exchange(&mut self, id: &NodeId) {
        let machine = self.machines.get_mut(id).expect("the node");
        machine.heard = self.second;
        let (mut old, mut reports) = (std::mem::take(&mut machine.containers), Vec::new());
        for task in self.world.state.tasks_of_node(id).filter(|task| !task.status.state.is_terminal()) {
            let (_, mut state, mut end) =
                old.remove(&task.id).unwrap_or((Arc::clone(task), TaskState::Ready, 0));
            match Goal::from_desired_state(task.desired_state) {
                Goal::Run if state == TaskState::Ready => {
                    (state, end) = (TaskState::Running, self.second + 1 + self.dice.roll(14).cast_signed());
                    let key = task
                        .work
                        .as_ref()
                        .map(|work| (task.service_name.clone(), work.due, work.shard, work.attempt));
                    assert!(key.clone().is_none_or(|key| self.started.insert(key)), "{key:?} starts twice");
                }
                goal if goal >= Goal::Stop && !state.is_terminal() => state = TaskState::Shutdown,
                _ => {}
            }
            machine.containers.insert(task.id.clone(), (Arc::clone(task), state, end));
            reports.push(Change::Status {
                task: task.id.clone(),
                status: TaskStatus { state, ..TaskStatus::default() },
            });
        }
        self.propose(&reports);
    }
}

fn storm(seed: u64, jobs: i64, period: i64, seconds: i64) {
    let mut world = World::new(NODES);
    (1..).zip(SKEWS).for_each(|(number, skew)| world.change_node(number, |node| node.clock_skew = skew));
    let (start, mut due) = (world.now, BTreeSet::new());
    for number in 0..jobs {
        let (name, every, shards, singleton) = (
            format!("j{number}"),
            period + number % period,
            1 + usize::from(number % 5 == 0),
            number % 2 == 0,
        );
        world.create(spec(
            &name,
            "work",
            &format!(
                "schedule=@every {every}s|missed=all|overlap=queue|shards={shards}|singleton={singleton}"
            ),
        ));
        for time in (1..=seconds / every).map(|nth| start + SignedDuration::from_secs(nth * every)) {
            due.extend((0..shards).map(|shard| (name.clone(), time, shard)));
        }
    }
    let services =
        [0, 1, 2].map(|number| world.create(spec(&format!("s{number}"), "work", "singleton=true")));
    let (stray, machines, started, done) = Default::default();
    let mut storm = JobChaos {
        world,
        dice: Rng(seed),
        start,
        second: 0,
        leader: 0,
        term: 0,
        stray,
        machines,
        started,
        done,
    };
    (0..seconds + 120).for_each(|second| storm.step(second < seconds));
    assert_eq!(due.difference(&storm.done).next(), None, "a run was lost with seed {seed}");
    let now = start + SignedDuration::from_secs(storm.second);
    assert!(storm.started.iter().all(|(_, due, ..)| *due <= now), "a run came before its time");
    assert!(services.iter().all(|id| storm.world.running(id).len() == 1), "{}", storm.world.table());
}

#[test]
fn no_run_is_lost_and_no_singleton_runs_twice_in_many_storms() {
    (0..seeds()).for_each(|seed| storm(seed, 12, 20, 300));
}

#[test]
fn two_thousand_jobs_come_through_ten_minutes_of_storm() {
    storm(1, 2000, 120, 600);
}
