//! Manager failures: losing one or two temporarily, or one permanently.

use crate::cluster_faults::observer::ObservedService;
use acceptance::cluster::{WAIT_TIMEOUT, running, values};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full(
        "one_of_three_managers_lost_others_write_within_5_s",
        one_of_three_managers_lost_others_write_within_5_s,
    ),
    full("two_lost_reads_go_on_and_writes_fail_at_once", two_lost_reads_go_on_and_writes_fail_at_once),
    full("overloaded managers keep their leader and lose no node", overload).serial(),
    case("a_node_that_dies_is_replaced_by_the_others", a_node_that_dies_is_replaced_by_the_others),
];

/// Returns the leader's node number, as reported by node `ask`.
pub fn leader(nodes: &Nodes, ask: usize) -> usize {
    let table = nodes.docker(ask).ok_args(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
    (1..=3)
        .find(|n| table.contains(&format!("{} Leader", nodes.hostname(*n))))
        .unwrap_or_else(|| panic!("no leader: {table}"))
}

fn overload(nodes: &Nodes) {
    const BUSY_THREADS: usize = 80;
    const CLIENTS_PER_MANAGER: usize = 10;
    let _base = nodes.service("base").replicas(30).create();
    let observe = || {
        let logs = Vec::from_iter((1..=3).map(|number| nodes.daemon_log(number)));
        let count = |text| logs.iter().map(|log| log.matches(text).count()).sum::<usize>();
        let tasks = nodes.docker(1).ok("service ps -q base");
        (leader(nodes, 1), count("is now the swarm leader"), count("a node is down"), tasks)
    };
    let (before, end) = (observe(), Instant::now() + Duration::from_secs(45));
    assert!(before.1 > 0, "the log reports elections");
    std::thread::scope(|scope| {
        for _ in 0..BUSY_THREADS {
            scope.spawn(|| while Instant::now() < end {});
        }
        for docker in nodes.all().iter().flat_map(|it| [it; CLIENTS_PER_MANAGER]) {
            scope.spawn(move || {
                while Instant::now() < end {
                    docker.get("tasks").expect("a slow answer");
                }
            });
        }
    });
    assert_eq!(observe(), before);
}

fn one_of_three_managers_lost_others_write_within_5_s(nodes: &Nodes) {
    let _base = nodes.service("base").replicas(3).create();
    let lost = leader(nodes, 1);
    let other = lost % 3 + 1;
    nodes.kill_daemon(lost);
    let start = Instant::now();
    // The request waits for the next leader, so no retry is needed.
    nodes.docker(other).ok("service update -d --label-add written=yes base");
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    println!("  a write was taken {:.1} s after the leader was killed", start.elapsed().as_secs_f64());
    nodes.start_daemon(lost);
    wait::until("three managers again", WAIT_TIMEOUT, || {
        let answer = nodes.docker(lost).try_run(["node", "ls", "--format", "{{.ManagerStatus}}"]);
        wait::that(
            answer.out.lines().filter(|l| *l == "Reachable" || *l == "Leader").count() == 3,
            format!("{answer:?}"),
        )
    });
}

fn two_lost_reads_go_on_and_writes_fail_at_once(nodes: &Nodes) {
    let base = ObservedService::new(nodes, nodes.service("base").replicas(3));
    // With etcd, availability depends on etcd's quorum.
    match nodes.etcd() {
        Some(etcd) => (0..2).for_each(|member| etcd.kill(member)),
        None => (2..=3).for_each(|number| nodes.kill_daemon(number)),
    }
    let cause = if nodes.etcd().is_some() { "no quorum" } else { "too few managers" };
    let docker = nodes.docker(1);
    wait::until("writes fail with a clear error", WAIT_TIMEOUT, || {
        let start = Instant::now();
        let answer = docker.try_run(["service", "scale", "-d", "base=4"]);
        let said = format!("{}{}", answer.out, answer.err);
        wait::that(
            said.contains(cause) && start.elapsed() < Duration::from_secs(5),
            format!("{:?} {said}", start.elapsed()),
        )
    });
    // Writes wait while an election is still possible. After that, they fail immediately and no leader is
    // shown.
    let start = Instant::now();
    let answer = docker.try_run(["service", "scale", "-d", "base=4"]);
    assert!(answer.code != 0 && start.elapsed() < Duration::from_secs(1), "{:?} {answer:?}", start.elapsed());
    assert!(!docker.ok("node ls").contains("Leader"));
    assert!(docker.ok("service ls").contains("base"));
    let mut watch = UnixStream::connect(docker.socket()).expect("a connection");
    watch.write_all(b"GET /services?watch=1 HTTP/1.0\r\n\r\n").expect("a request");
    let status = BufReader::new(watch).lines().next().expect("a response").expect("a line");
    assert!(status.contains("503"), "{status}");
    assert!(docker.ok("node ls").contains(&nodes.hostname(2)));
    let look = &base.from(1).container;
    let answers = docker.ok(&format!("exec {look} /sample-server get http://base/ 30"));
    assert_eq!(values(&answers, "host").len(), 3, "{answers}");
    match nodes.etcd() {
        Some(etcd) => etcd.revive(),
        None => (2..=3).for_each(|number| nodes.start_daemon(number)),
    }
    wait::until("writes are taken again", WAIT_TIMEOUT, || {
        let answer = docker.try_run(["service", "scale", "-d", "base=4"]);
        wait::that(answer.code == 0 && answer.err.is_empty(), answer.err)
    });
    running(nodes, 2, "base", 4);
}

/// Eight seconds for rescheduling, plus slack for queries on a busy machine.
const RESCHEDULE_TIMEOUT: Duration = Duration::from_secs(10);

fn a_node_that_dies_is_replaced_by_the_others(nodes: &Nodes) {
    let base = ObservedService::new(nodes, nodes.service("base").replicas(4));
    // Docker's default heartbeat. The leader is killed unless it is node 1, which has the registry.
    nodes.docker(1).ok("swarm update --dispatcher-heartbeat 5s");
    let leader = leader(nodes, 1);
    let dying = if leader == 1 { 3 } else { leader };
    let other = 5 - dying;
    println!("  node {dying} dies, node {leader} leads");
    nodes.playground().kill_node(dying).unwrap_or_else(|e| panic!("{e}"));
    let start = Instant::now();
    wait::until("four tasks run on the two others", Duration::from_secs(45), || {
        // Without a leader the command may fail.
        let table = nodes.docker(other).try_run([
            "service",
            "ps",
            "base",
            "--filter",
            "desired-state=running",
            "--format",
            "{{.Node}} {{.CurrentState}}",
        ]);
        let good = |line: &&str| line.contains(" Running") && !line.starts_with(&nodes.hostname(dying));
        wait::that(table.out.lines().filter(good).count() == 4, table.out + &table.err)
    });
    let took = start.elapsed();
    println!("  the tasks ran elsewhere {:.1} s after the node died", took.as_secs_f64());
    assert!(took <= RESCHEDULE_TIMEOUT, "the tasks ran elsewhere only {took:?} after the node died");
    wait::until("only living tasks answer", WAIT_TIMEOUT, || {
        let look = &base.from(1).container;
        let answer = nodes.docker(1).try_run(["exec", look, "/sample-server", "get", "http://base/", "40"]);
        wait::that(
            answer.code == 0 && values(&answer.out, "host").len() == 4,
            format!("{} {}", answer.out, answer.err),
        )
    });
}
