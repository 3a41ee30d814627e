//! SIGKILL to a daemon in a cluster: its tasks keep running and are not replaced.

use crate::cluster_faults::observer::{ObservedService, Observer};
use acceptance::cluster::{WAIT_TIMEOUT, running, values};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("a_killed_daemon_keeps_its_tasks", a_killed_daemon_keeps_its_tasks),
    case("daemons_that_die_are_not_called_blocked_ports", daemons_that_die_are_not_called_blocked_ports),
    full("no_request_fails_while_nodes_are_drained", no_request_fails_while_nodes_are_drained),
];

fn a_killed_daemon_keeps_its_tasks(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let stay = ObservedService::new(nodes, nodes.service("stay").replicas(3).publish("8050:80"));
    let tasks = docker.ok_args(&["service", "ps", "-q", "--no-trunc", "stay"]);
    let eye = stay.from(3);
    nodes.kill_daemon(3);
    // The node's containers, DNS, virtual IPs and routing mesh work without the daemon.
    let inside = nodes.in_container_of(eye.process, &["/sample-server", "get", "http://stay/", "30"]);
    assert_eq!(values(&inside, "host").len(), 3, "{inside}");
    let outside: Vec<String> = (0..40).map(|_| nodes.from_outside("http://NODE3:8050/")).collect();
    assert_eq!(values(&outside.join("\n"), "host").len(), 3);
    let away = Instant::now();
    wait::until("some heartbeats are missed", WAIT_TIMEOUT, || {
        wait::that(away.elapsed() > Duration::from_secs(3), "waiting")
    });
    nodes.start_daemon(3);
    wait::until("node 3 is ready", WAIT_TIMEOUT, || {
        let table = docker.ok_args(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        wait::that(table.contains(&format!("{} Ready", nodes.hostname(3))), table)
    });
    running(nodes, 3, "stay", 3);
    assert_eq!(
        docker.ok_args(&["service", "ps", "-q", "--no-trunc", "stay"]),
        tasks,
        "healthy tasks were replaced"
    );
    assert_eq!(nodes.docker(3).ok(&format!("exec {} echo back", eye.container)), "back");
}

fn daemons_that_die_are_not_called_blocked_ports(nodes: &Nodes) {
    let before: Vec<usize> = (1..=3).map(|number| nodes.daemon_log(number).len()).collect();
    // Cause short outages at different phases of the nodes' probe interval.
    for round in 0..6 {
        let number = round % 3 + 1;
        nodes.kill_daemon(number);
        nodes.start_daemon(number);
    }
    // Then cause an outage long enough to be detected.
    nodes.kill_daemon(2);
    wait::until("the other nodes miss node 2", WAIT_TIMEOUT, || {
        let log = nodes.daemon_log(3);
        wait::that(
            log[before[2]..].contains("node2 (") && log[before[2]..].contains("is unreachable from node"),
            log,
        )
    });
    nodes.start_daemon(2);
    wait::until("all nodes are ready and manage", WAIT_TIMEOUT, || {
        let table = nodes.docker(1).try_run(["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]).out;
        let good = |line: &&str| line.starts_with("Ready ") && !line.ends_with("Unreachable");
        wait::that(table.lines().filter(good).count() == 3, table)
    });
    for (number, before) in (1..=3).zip(before) {
        let log = nodes.daemon_log(number);
        assert!(!log[before..].contains("is blocked from node"), "node {number}: {}", &log[before..]);
    }
}

/// Sends requests to a service until `stop` is set. Returns the request count and the failures.
fn requests(eye: &Observer, stop: &AtomicBool) -> (usize, Vec<String>) {
    let (mut count, mut failed) = (0, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let answer = eye.ask(50);
        count += 50;
        if answer.code != 0 {
            failed.push(answer.err);
        }
    }
    (count, failed)
}

fn no_request_fails_while_nodes_are_drained(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let stay = ObservedService::new(nodes, nodes.service("stay").replicas(3).publish("8050:80"));
    let eyes = [stay.from(1), stay.from(2), stay.from(3)];
    let stop = AtomicBool::new(false);
    let results: Vec<_> = std::thread::scope(|scope| {
        let asking = eyes.map(|eye| scope.spawn(|| requests(eye, &stop)));
        // The client threads must stop even if this panics.
        let moved = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            // The server exits immediately on its stop signal, so only correct drain ordering protects
            // clients.
            for drained in [3, 2, 3, 2] {
                docker.ok(&format!("node update --availability drain {}", nodes.hostname(drained)));
                wait::until("the drained node is empty", WAIT_TIMEOUT, || {
                    let left = stay.service.containers_on(drained);
                    wait::that(left.is_empty(), format!("{left:?}"))
                });
                stay.service.await_tasks(3);
                docker.ok(&format!("node update --availability active {}", nodes.hostname(drained)));
            }
        }));
        stop.store(true, Ordering::Relaxed);
        let results = asking.map(|thread| thread.join().expect("a client")).to_vec();
        moved.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        results
    });
    let count: usize = results.iter().map(|(count, _)| count).sum();
    let failed: Vec<&String> = results.iter().flat_map(|(_, failed)| failed).collect();
    println!("  {count} requests, {} groups of 50 with failures", failed.len());
    assert!(failed.is_empty(), "{failed:?}");
}
