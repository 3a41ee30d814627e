//! Job execution: overlap policies, retries, priorities, dependency graphs, shards and warm containers.

use crate::jobs::{attempts, begins, create, has, job, ok};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use gantry_model::job::AttemptState::{Interrupted, Running, Succeeded};
use std::collections::BTreeSet;

pub const CASES: &[Case<Nodes>] = &[
    full("runs that overlap are allowed, skipped, queued or replaced", overlaps),
    full("a run is retried with growing pauses, has a time limit, and gives its exit code", retries),
    full("an urgent job pushes another aside, and one without room is dropped at its deadline", priorities),
    case("a graph of jobs runs at once, and again from where it failed", graph),
    case("shards have names and parameters, and are dealt anew when nodes come or go", shards),
    full("a resident job is told to run by a line, and a container that hangs is replaced", by_line),
    case("a resident job is told to run by HTTP", by_http),
];

fn overlaps(nodes: &Nodes) {
    let all = [
        ("allow", "running running"),
        ("skip", "running skipped"),
        ("queue", "running waiting"),
        ("replace", "stopped stopped"),
    ];
    for (overlap, _) in all {
        create(nodes, overlap, &format!("-s '@every 2s' --missed all --overlap {overlap}"), "sleep 600");
    }
    for (overlap, states) in all {
        begins(nodes, overlap, states);
    }
    has(&job(nodes, "run skip").err, &["run 1 has not finished"]);
    ok(nodes, "stop queue 1");
    begins(nodes, "queue", "stopped running");
    ok(nodes, "pause queue");
    assert_eq!(ok(nodes, "history -q --filter state=waiting queue"), "");
}

fn retries(nodes: &Nodes) {
    create(nodes, "flaky", "--retries 2 --backoff 1s", "echo try $GANTRY_ATTEMPT; echo oh >&2; exit 7");
    let ran = job(nodes, "run flaky");
    assert_eq!((ran.code, ran.out.lines().count()), (7, 3), "{ran:?}");
    has(&ran.err, &["oh", "flaky: run 1 failed", "non-zero exit (7)"]);
    let ends: Vec<i64> = begins(nodes, "flaky", "failed")[0]
        .attempts()
        .filter_map(|attempt| Some(attempt.ended_at?.as_millisecond()))
        .collect();
    assert!(ends[1] - ends[0] >= 1000 && ends[2] - ends[1] >= 2000, "{ends:?}");
    assert_eq!(ok(nodes, "history --format {{.Attempt}}:{{.ExitCode}} flaky 1"), "1:7\n2:7\n3:7");
    create(nodes, "slow", "--timeout 3s", "echo begun; sleep 600");
    let ran = job(nodes, "run slow");
    has(&(ran.out + &ran.err), &["begun", "timed out after 3s"]);
}

fn priorities(nodes: &Nodes) {
    let whole = format!("--reserve-cpu {}", nodes.docker(1).ok("info --format {{.NCPU}}"));
    create(nodes, "batch", &format!("{whole} --shards 3"), "sleep 600");
    create(nodes, "equal", &format!("{whole} --deadline 2s"), "true");
    create(nodes, "urgent", &format!("{whole} --priority 10"), "true");
    ok(nodes, "run -d batch");
    attempts(nodes, "batch", 3, Running);
    has(&job(nodes, "run equal").err, &["missed", "within 2s", "insufficient resources on 3 nodes"]);
    ok(nodes, "run urgent");
    attempts(nodes, "batch", 1, Interrupted);
    attempts(nodes, "batch", 3, Running);
    has(&ok(nodes, "history batch 1"), &["a higher-priority job"]);
}

fn graph(nodes: &Nodes) {
    create(nodes, "import", "", "echo imported");
    create(nodes, "left", "--after import", "echo left");
    create(
        nodes,
        "right",
        "--after import --shards a,b",
        "echo right; test $GANTRY_SHARD_NAME$GANTRY_RUN != b1",
    );
    create(nodes, "report", "--after left --after right", "echo reported");
    create(nodes, "alarm", "--after right:failure", "echo alarm");
    create(nodes, "tidy", "--after report:always", "echo tidied");
    let said = |out: &str| {
        let mut words: Vec<&str> = out.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        words.sort_unstable();
        words.join(" ")
    };
    let first = job(nodes, "run import");
    assert_eq!(
        (first.code, said(&first.out).as_str()),
        (1, "alarm imported left right right tidied"),
        "{first:?}"
    );
    has(&first.err, &["report: run 1 skipped", "shard b"]);
    assert_eq!(said(&ok(nodes, "run --failed import")), "reported right tidied");
    assert_eq!(ok(nodes, "history --graph --format {{.Job}} import").lines().count(), 10);
    has(&job(nodes, "run --failed import").err, &["nothing failed"]);
}

fn shards(nodes: &Nodes) {
    let script = "echo $GANTRY_SHARD/$GANTRY_SHARDS $GANTRY_SHARD_NAME $GANTRY_SHARD_PARAMETER";
    create(nodes, "cities", "--shards 'oslo=db 1,rome={{x}},bern'", script);
    create(nodes, "tidy", "--each-node", script);
    for (availability, count) in [("drain", 2), ("active", 3)] {
        nodes.docker(1).ok(&format!("node update --availability {availability} {}", nodes.hostname(3)));
        has(&ok(nodes, "run cities"), &["oslo.1@node", "0/3 oslo db 1", "1/3 rome {{x}}", "2/3 bern"]);
        let run = attempts(nodes, "cities", 3, Succeeded);
        assert_eq!(run.attempts().map(|attempt| &attempt.node).collect::<BTreeSet<_>>().len(), count);
        has(&ok(nodes, "run tidy"), &[&format!("node2.1@node2 | 1/{count} node2")]);
    }
}

fn by_line(nodes: &Nodes) {
    let script = "n=0; while read line; do n=$((n+1)); echo call $n $line; [ $n = 3 ] && sleep 600; echo gantry:exit $((n-1)); done";
    create(nodes, "warm", "--resident stdin --timeout 4s --restart-delay 0s", script);
    has(&ok(nodes, "run warm"), &["call 1 {", r#""job":"warm""#, r#""run":1"#]);
    let second = job(nodes, "run warm");
    assert!(
        second.code == 1 && second.out.starts_with("call 2") && second.out.lines().count() == 1,
        "{second:?}"
    );
    has(&job(nodes, "run warm").err, &["timed out after 4s"]);
    has(&ok(nodes, "run warm"), &["call 1 {", r#""run":4"#]);
    has(&ok(nodes, "logs warm 3"), &["call 3"]);
    create(
        nodes,
        "loud",
        "--resident stdin",
        "while read l; do seq 2000 >&2; printf %16380s .; echo gantry:exit 0; done",
    );
    ok(nodes, "run -q loud");
    let log = job(nodes, "logs loud");
    assert_eq!((log.out.len(), log.err.lines().count()), (16380, 2000));
    create(nodes, "crashes", "--resident stdin", "read l; printf boom; exit 1");
    let ran = job(nodes, "run crashes");
    has(&(ran.out + &ran.err), &["boom", "run 1 failed"]);
}

fn by_http(nodes: &Nodes) {
    let flags = "-s '@every 1s' --overlap queue --missed all --replicas 2 --resident http:80/run?ms=200";
    ok(nodes, &format!("create -d --no-resolve-image --name served {flags} {IMAGE}"));
    let run = &begins(nodes, "served", "succeeded succeeded succeeded")[2];
    assert!(
        run.ended_at.is_some_and(|end| end.duration_since(run.due).as_millis() >= 200)
            && run.shards.len() == 2
    );
    assert_eq!(nodes.docker(1).ok("service ps -q served").lines().count(), 2);
    create(nodes, "refuses", "--resident http:80/run", "busybox httpd -f -h /tmp");
    has(&job(nodes, "run refuses").err, &["POST /run returned"]);
}
