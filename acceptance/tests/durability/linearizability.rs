//! Records reads and versioned writes of one object through all managers under faults, and checks that the
//! history is that of a single compare-and-swap register.

use super::{ALL, create_config, power_cycle, random};
use crate::stores::await_three_managers;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::http::try_request;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

pub const CASES: &[Case<Nodes>] = &[
    case("a power cut of all managers loses no acknowledged write", |nodes| {
        run(nodes, &[Fault::Blackout], 0)
    }),
    // The padding makes the managers take a snapshot after some 60 writes.
    full("writes are linearizable under faults, on Raft", |nodes| run(nodes, &FAULTS.repeat(3), 250_000)),
];
pub const ETCD_CASES: &[Case<Nodes>] =
    &[full("writes are linearizable under faults, on etcd", |nodes| run(nodes, &FAULTS.repeat(3), 0))];

const FAULTS: [Fault; 5] = [Fault::Partition, Fault::Pause, Fault::Kill, Fault::PowerCut, Fault::Blackout];
/// The number of writes that must succeed before and during each fault.
const WRITES: u64 = 10;
const PATH: &str = "/v1.45/configs/register";

#[derive(Debug, Clone, Copy)]
enum Fault {
    Partition,
    Pause,
    Kill,
    PowerCut,
    /// A power cut of all nodes.
    Blackout,
}

/// An operation on the register. Each write has a value of its own.
#[derive(Debug, Clone, Copy)]
enum Operation {
    Read(u64),
    Write {
        old: u64,
        new: u64,
    },
    /// A write that was refused because the register no longer had this value.
    Conflict(u64),
}

struct Register;

impl Specification for Register {
    type State = u64;
    type Operation = Operation;

    fn init() -> u64 {
        0
    }

    fn apply(operation: &Operation, state: &u64) -> (bool, u64) {
        match *operation {
            Operation::Read(value) => (value == *state, *state),
            Operation::Write { old, new } => (old == *state, new),
            Operation::Conflict(old) => (old != *state, *state),
        }
    }
}

/// An operation with the logical times of its call and, if its outcome is known, of its response.
type Record = (u64, Option<u64>, Operation);

#[derive(Default)]
struct Recorder {
    clock: AtomicU64,
    records: Mutex<Vec<Record>>,
    /// Every value that any read has returned.
    seen: Mutex<BTreeSet<u64>>,
    acknowledged: AtomicU64,
    /// Odd during a fault, when a manager without a quorum may answer a read from its own copy.
    epoch: AtomicU64,
    is_over: AtomicBool,
}

impl Recorder {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, SeqCst) + 1
    }

    fn record(&self, call: u64, is_known: bool, operation: Operation) {
        self.records.lock().expect("no panic").push((call, is_known.then(|| self.tick()), operation));
    }

    /// Returns the config and its value.
    fn read(&self, socket: &Path) -> Option<(Value, u64)> {
        let (epoch, call) = (self.epoch.load(SeqCst), self.tick());
        let config = try_request(socket, "GET", PATH, "", b"").filter(|it| it.status == 200)?.json();
        let value = config["Spec"]["Labels"]["value"].as_str().map_or(0, |it| it.parse().expect("a number"));
        self.seen.lock().expect("no panic").insert(value);
        if epoch.is_multiple_of(2) && epoch == self.epoch.load(SeqCst) {
            self.record(call, true, Operation::Read(value));
        }
        Some((config, value))
    }

    fn write(&self, socket: &Path, padding: &str) -> Option<()> {
        let (mut config, old) = self.read(socket)?;
        let (path, new) = (format!("{PATH}/update?version={}", config["Version"]["Index"]), self.tick());
        config["Spec"]["Labels"] = json!({"value": new.to_string(), "padding": padding});
        let body = config["Spec"].to_string();
        match try_request(socket, "POST", &path, "application/json", body.as_bytes()) {
            Some(reply) if reply.status == 200 => {
                self.record(new, true, Operation::Write { old, new });
                self.acknowledged.fetch_add(1, SeqCst);
            }
            Some(reply) if reply.body.contains("out of sequence") => {
                self.record(new, true, Operation::Conflict(old));
            }
            _ => self.record(new, false, Operation::Write { old, new }),
        }
        Some(())
    }

    fn await_writes(&self, when: &str) {
        let goal = self.acknowledged.load(SeqCst) + WRITES;
        wait::until(&format!("writes succeed {when}"), 2 * WAIT_TIMEOUT, || {
            wait::that(self.acknowledged.load(SeqCst) >= goal, "too few")
        });
    }

    /// Returns the history. A write with an unknown outcome has taken effect if and only if a read has
    /// returned its value, because every write follows a read, and the history ends with reads.
    fn history(self) -> History<Operation> {
        let seen = self.seen.into_inner().expect("no panic");
        let mut records = self.records.into_inner().expect("no panic");
        records.retain(
            |record| !matches!(record, (_, None, Operation::Write { new, .. }) if !seen.contains(new)),
        );
        println!("  {} operations", records.len());
        let actions = records.into_iter().enumerate().flat_map(|(process, (call, response, operation))| {
            let response = response.unwrap_or(u64::MAX);
            [(call, process, Action::Call(operation)), (response, process, Action::Response(operation))]
        });
        let mut actions = Vec::from_iter(actions);
        actions.sort_by_key(|(time, ..)| *time);
        History::from_actions(actions.into_iter().map(|(_, process, action)| (process, action)).collect())
    }
}

/// Stops the clients even if the test fails.
struct StopGuard<'r>(&'r Recorder);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

fn run(nodes: &Nodes, faults: &[Fault], padding: usize) {
    create_config(nodes, 1, "register");
    let (recorder, padding, mut random) = (Recorder::default(), "x".repeat(padding), random());
    std::thread::scope(|scope| {
        let _stop = StopGuard(&recorder);
        for socket in nodes.all().iter().map(|docker| docker.socket().to_owned()) {
            let (recorder, padding) = (&recorder, &padding);
            scope.spawn(move || {
                while !recorder.is_over.load(SeqCst) {
                    recorder.write(&socket, padding);
                    // This delay bounds the length of the history; it is not synchronization.
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
        }
        for fault in faults {
            recorder.await_writes("without a fault");
            let victim = (nodes.leader() - 1 + usize::from(random.below(3) == 0)) % 3 + 1;
            println!("  {fault:?} of node {victim}");
            recorder.epoch.fetch_add(1, SeqCst);
            inject(nodes, *fault, victim, || recorder.await_writes(&format!("during {fault:?}")));
            ALL.iter().for_each(|number| await_three_managers(nodes, *number));
            recorder.epoch.fetch_add(1, SeqCst);
        }
        recorder.await_writes("at the end");
    });
    for docker in nodes.all() {
        recorder.read(docker.socket()).expect("a last read");
    }
    assert!(WGLChecker::<Register>::is_linearizable(recorder.history()), "the history is not linearizable");
}

fn inject(nodes: &Nodes, fault: Fault, victim: usize, meanwhile: impl FnOnce()) {
    let set_link = |up| nodes.playground().set_link(victim, up).expect("change the link");
    match fault {
        Fault::Partition => {
            set_link(false);
            meanwhile();
            set_link(true);
        }
        Fault::Pause => {
            let status = gantry_cli::playground::status(&nodes.playground().name).expect("the playground");
            let pid = status[victim - 1].pid.expect("a daemon");
            nodes.sh(victim, &format!("kill -STOP {pid}"));
            meanwhile();
            nodes.sh(victim, &format!("kill -CONT {pid}"));
        }
        Fault::Kill => {
            nodes.kill_daemon(victim);
            meanwhile();
            nodes.start_daemon(victim);
        }
        Fault::PowerCut => {
            nodes.cut_power(&[victim]);
            meanwhile();
            nodes.boot(victim);
        }
        Fault::Blackout => power_cycle(nodes, &ALL),
    }
}
