//! Jobs under daemon, node and network failures.

use crate::jobs::{attempts, begins, create, has, job, ok, runs};
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::recorder::Recorder;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use gantry_model::job::AttemptState::{Interrupted, Running, Succeeded};
use gantry_model::job::RunState;
use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::process::Command;

pub const CASES: &[Case<Nodes>] = &[
    full("shards of a dead node are taken over, and finished ones stay finished", failover),
    full("a run goes on while its daemon restarts, and a call is made again", restart),
    full("commands follow their operations across a crash of the manager", followers),
    case("a singleton ends with its monitor, and is made again", monitor),
    full("runs that were due without managers are made up for, or dropped", missed),
    full("singletons of a node that is cut off end before they start elsewhere", |nodes| {
        fenced(nodes, || nodes.playground().set_link(3, false).expect("the link"));
    }),
    full("singletons of a dead daemon end before they start elsewhere", |nodes| {
        fenced(nodes, || nodes.kill_daemon(3))
    }),
    full("singletons end before they start elsewhere while all of Gantry's processes are stopped", |nodes| {
        let mut stopped = Vec::new();
        fenced(nodes, || stopped = stop_supervisors(nodes, 3));
        for pid in stopped {
            // The watchdogs have died.
            let _ = kill_process(pid, Signal::CONT);
        }
    }),
];

fn failover(nodes: &Nodes) {
    create(
        nodes,
        "work",
        "--shards 6",
        "echo at work; [ $GANTRY_SHARD -lt 3 -o $GANTRY_ATTEMPT = 2 ] || sleep 600",
    );
    ok(nodes, "run -d work");
    attempts(nodes, "work", 3, Succeeded);
    let run = attempts(nodes, "work", 3, Running);
    assert_eq!(run.attempts().filter(|attempt| attempt.node == nodes.hostname(3)).count(), 2);
    nodes.playground().kill_node(3).expect("the node");
    assert_eq!(attempts(nodes, "work", 4, Succeeded).attempts().count(), 7);
    has(&ok(nodes, "history work 1"), &["interrupted", "its node is not responding"]);
    has(&job(nodes, "logs work").err, &["read the log on node3"]);
}

fn followers(nodes: &Nodes) {
    let (witness, cli) = (Recorder::default(), nodes.cli(2));
    let mount = format!("--mount type=bind,src={},dst=/w", witness.dir());
    let there = format!("--constraint node.hostname==node3 {mount}");
    create(nodes, "long", &there, "until [ -e /w/go ]; do sleep 0.1; done");
    cli.ok(&format!("service create -d --no-resolve-image --name all --mode global {IMAGE} sleep 600"));
    acceptance::cluster::running(nodes, 1, "all", 3);
    let update = "service update --no-resolve-image --update-delay 4s --env-add A=1 all";
    let mut clients = ChildGuard(vec![cli.spawn("job run long"), cli.spawn(update)]);
    attempts(nodes, "long", 1, Running);
    wait::until("a task is updated", WAIT_TIMEOUT, || {
        let tasks = cli.ok("service ps all");
        wait::that(tasks.contains("Shutdown"), tasks)
    });
    nodes.kill_daemon(2);
    nodes.start_daemon(2);
    std::fs::write(format!("{}/go", witness.dir()), "").expect("a file");
    for client in &mut clients.0 {
        let answer = acceptance::docker::answer(wait::finish(client).expect("the client ends"));
        assert_eq!(answer.code, 0, "{answer:?}");
    }
}

fn restart(nodes: &Nodes) {
    let witness = Recorder::default();
    let there = format!("--constraint node.hostname==node3 --mount type=bind,src={},dst=/w", witness.dir());
    let work = "echo begun; until [ -e /w/go ]; do sleep 0.1; done; echo ended";
    create(nodes, "long", &format!("{there} --singleton"), work);
    create(
        nodes,
        "warm",
        &format!("{there} --resident stdin --restart-delay 0s"),
        &format!("while read l; do {work}; echo gantry:exit 0; done"),
    );
    for name in ["long", "warm"] {
        ok(nodes, &format!("run -d {name}"));
        wait::until("it has begun", WAIT_TIMEOUT, || {
            wait::that(ok(nodes, &format!("logs {name}")) == "begun", name)
        });
    }
    nodes.kill_daemon(3);
    std::fs::write(format!("{}/go", witness.dir()), "").expect("the file");
    nodes.start_daemon(3);
    assert_eq!(begins(nodes, "long", "succeeded")[0].attempts().count(), 1);
    assert_eq!(ok(nodes, "logs long"), "begun\nended");
    has(&begins(nodes, "warm", "succeeded")[0].shards[0].attempts[0].reason, &["daemon restarted"]);
}

fn monitor(nodes: &Nodes) {
    create(
        nodes,
        "only",
        "--singleton --user 1000 --constraint node.hostname==node3",
        "[ $GANTRY_ATTEMPT = 2 ] || exec sleep 600",
    );
    ok(nodes, "run -d only");
    attempts(nodes, "only", 1, Running);
    let pid = nodes.docker(3).inspect(&nodes.container_of("only").1)["State"]["Pid"].clone();
    let status = || std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let parent =
        status().lines().find_map(|line| Pid::from_raw(line.strip_prefix("PPid:")?.trim().parse().ok()?));
    nodes.kill_daemon(3);
    kill_process(parent.expect("a monitor"), Signal::KILL).expect("it is killed");
    wait::until("the program has ended", WAIT_TIMEOUT, || {
        wait::that(status().is_empty() || status().contains("zombie"), status())
    });
    nodes.start_daemon(3);
    begins(nodes, "only", "succeeded");
}

fn missed(nodes: &Nodes) {
    let first = Timestamp::now() + SignedDuration::from_secs(10);
    let times = [0, 1, 2].map(|later| format!("-s {}", first + SignedDuration::from_secs(later))).join(" ");
    create(nodes, "all", &format!("{times} --missed all --overlap queue"), "true");
    create(nodes, "last", &times, "true");
    create(nodes, "drop", &format!("{times} --missed drop --deadline 1s"), "true");
    (1..=3).for_each(|number| nodes.kill_daemon(number));
    wait::until("the times have passed", WAIT_TIMEOUT, || {
        wait::that(Timestamp::now().duration_since(first).as_secs() > 3, "")
    });
    (1..=3).for_each(|number| nodes.start_daemon(number));
    begins(nodes, "all", "succeeded succeeded succeeded");
    begins(nodes, "last", "skipped succeeded");
    runs(nodes, "drop", "one record stands for all", |runs| {
        runs.len() == 1 && runs[0].state == RunState::Missed
    });
}

/// Kills a node's daemon, and sends SIGSTOP to the monitors of its containers and to their other descendants.
fn stop_supervisors(nodes: &Nodes, number: usize) -> Vec<Pid> {
    let docker = nodes.docker(number);
    let mut found = Vec::new();
    for id in docker.ok("ps -q").lines() {
        let init = docker.inspect(id)["State"]["Pid"].to_string();
        let status = std::fs::read_to_string(format!("/proc/{init}/status")).expect("read the status");
        let monitor = status.lines().find_map(|line| line.strip_prefix("PPid:")).expect("a parent");
        let mut pending = vec![monitor.trim().to_owned()];
        while let Some(pid) = pending.pop() {
            let children = Command::new("pgrep").args(["-P", &pid]).output().expect("run pgrep").stdout;
            let children = String::from_utf8_lossy(&children);
            pending.extend(children.split_whitespace().filter(|child| *child != init).map(str::to_owned));
            found.extend(pid.parse().ok().and_then(Pid::from_raw));
        }
    }
    // Three monitors, and a watchdog with its child for each of the two singletons.
    assert_eq!(found.len(), 7);
    nodes.kill_daemon(number);
    found.iter().for_each(|pid| kill_process(*pid, Signal::STOP).expect("stop a process"));
    found
}

fn fenced(nodes: &Nodes, fault: impl FnOnce()) {
    let witness = Recorder::default();
    let others = |availability: &str| {
        ["node1", "node2"]
            .map(|node| nodes.docker(1).ok(&format!("node update --availability {availability} {node}")))
    };
    let started = |count| {
        wait::until("all have started", WAIT_TIMEOUT * 2, || {
            wait::that(witness.starts().len() == count, format!("{:?}", witness.starts()))
        })
    };
    others("pause");
    for (name, labels) in [
        // All nodes see the recorder's directory.
        ("service", json!({"gantry.singleton": "true", "gantry.pin": "false"})),
        ("single", json!({"gantry.singleton": "true", "gantry.job.schedule": "@every 1s"})),
        ("plain", json!({"gantry.job.schedule": "@every 1s"})),
    ] {
        nodes
            .docker(1)
            .call("POST", "services/create", &witness.service(name, IMAGE, 600_000, &labels))
            .expect("a service");
    }
    started(3);
    others("active");
    fault();
    started(6);
    // The job without a lease is a control: it proves that the recorder detects overlapping runs.
    let twice: Vec<String> =
        witness.starts().into_iter().filter(|start| start.is_twice).map(|start| start.job).collect();
    assert_eq!(twice, ["plain"]);
    let first = &begins(nodes, "single", "running")[0].shards[0].attempts[0];
    assert!(first.state == Interrupted && first.reason.contains("lease"), "{first:?}");
}
