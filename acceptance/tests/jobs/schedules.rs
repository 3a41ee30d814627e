//! Job creation and scheduling.

use crate::jobs::{begins, create, has, job, ok, runs, words};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use jiff::{SignedDuration, Timestamp};

pub const CASES: &[Case<Nodes>] = &[
    case("a job runs by the clock, rests while it is paused, and holds no container", by_the_clock),
    full("calendar times and single dates come, and the nights are marked on which clocks change", forms),
    full("impossible jobs are refused by the name of the flag", refusals),
    full(
        "labels make a job of a service of the stock client, and Docker's own jobs stay as they are",
        labels,
    ),
    case("a Compose file has jobs that reach its services and follow each other", compose),
];

fn by_the_clock(nodes: &Nodes) {
    create(
        nodes,
        "tick",
        "--schedule '*/2 * * * * *' --overlap queue --missed all",
        "echo $GANTRY_JOB $GANTRY_RUN $GANTRY_DUE",
    );
    let first = begins(nodes, "tick", "succeeded succeeded");
    assert_eq!(
        (first[0].due.as_millisecond() % 2000, first[1].due.duration_since(first[0].due).as_secs()),
        (0, 2)
    );
    ok(nodes, "pause tick");
    let paused = Timestamp::now();
    has(&ok(nodes, "ls"), &["tick", "*/2 * * * * *", "paused", "succeeded"]);
    wait::until("no container is left, and a time has passed", WAIT_TIMEOUT, || {
        let left: String = nodes.all().iter().map(|docker| docker.ok("ps -aq")).collect();
        wait::that(left.is_empty() && Timestamp::now().duration_since(paused).as_secs() > 2, left)
    });
    assert_eq!(nodes.cli(3).ok("job logs tick 2"), format!("tick 2 {}", first[1].due));
    let resumed = Timestamp::now();
    ok(nodes, "resume tick");
    let all = runs(nodes, "tick", "it runs again", |runs| runs.iter().any(|run| run.due > resumed));
    assert!(!all.iter().any(|run| (paused..resumed).contains(&run.due)));
    ok(nodes, "update --schedule @yearly --overlap= tick");
    has(&ok(nodes, "inspect --pretty tick"), &["-01-01 00:00:00 UTC", "skip"]);
    ok(nodes, "rm tick");
    has(&job(nodes, "history tick").err, &["job tick not found"]);
}

fn forms(nodes: &Nodes) {
    let soon = Timestamp::now() + SignedDuration::from_secs(5);
    create(nodes, "once", &format!("-s {soon:.0}"), "true");
    create(nodes, "calendar", "-s '*-*-* *:*:0/3' -s @yearly --zone Asia/Kathmandu", "true");
    assert_eq!(begins(nodes, "once", "succeeded")[0].due.as_second(), soon.as_second());
    has(&job(nodes, "next once").err, &["no runs are scheduled"]);
    assert_eq!(begins(nodes, "calendar", "succeeded")[0].due.as_second() % 3, 0);
    create(nodes, "night", "-s '30 2 * * *' --zone Europe/Berlin", "true");
    has(
        &ok(nodes, "next --from 2027-03-27T12:00:00Z -n 2 night"),
        &["03-28 03:00:00 CEST", "does not exist", "03-29 02:30:00"],
    );
    has(
        &ok(nodes, "next --from 2027-10-30T12:00:00Z -n 2 night"),
        &["10-31 02:30:00 CEST", "once", "11-01 02:30:00 CET"],
    );
    for (days, count, last) in [
        ("* * 5L", 1, "Fri 2027-01-29"),
        ("16W * *", 1, "Fri 2027-01-15"),
        ("* * 1#2", 1, "Mon 2027-01-11"),
        // Day of month and day of week are ORed, unless either field starts with `*`.
        ("13 * 1", 3, "Wed 2027-01-13"),
        ("*/2 * 1", 2, "Mon 2027-01-25"),
    ] {
        has(&ok(nodes, &format!("next --from 2027-01-01 -n {count} -s '0 0 {days}'")), &[last]);
    }
}

fn refusals(nodes: &Nodes) {
    for (flags, parts) in [
        ("-s '0 0 30 2 *'", ["--schedule", "never"]),
        ("-s @daily --zone Mars/Olympus", ["--zone", "Mars/Olympus"]),
        ("-s '@every 1s' --timeout 1m", ["--timeout", "every 1s"]),
        ("--shards 1000000", ["--shards", "1 to 1000"]),
        ("--after nobody", ["--after", "no such job: nobody"]),
        ("--restart-max-attempts 3", ["--restart", "--retries"]),
    ] {
        has(&job(nodes, &format!("create --no-resolve-image --name bad {flags} {IMAGE}")).err, &parts);
    }
    assert_eq!(ok(nodes, "ls -q"), "");
    create(nodes, "hen", "", "true");
    create(nodes, "egg", "--after hen", "true");
    has(&job(nodes, "update --after egg hen").err, &["--after", "hen after egg after hen"]);
    has(&job(nodes, "rm hen").err, &["job egg depends on job hen"]);
    ok(nodes, "rm hen egg");
}

fn labels(nodes: &Nodes) {
    let docker = |line: &str| nodes.docker(2).ok_args(&words(&format!("service {line}")));
    docker(&format!(
        "create --no-resolve-image --name stock --label 'gantry.job.schedule=@every 2s' {IMAGE} env"
    ));
    begins(nodes, "stock", "succeeded");
    docker("update -d --env-add COLOUR=green stock");
    wait::until("a run has the new variable", WAIT_TIMEOUT, || {
        let log = ok(nodes, "logs stock");
        wait::that(log.contains("COLOUR=green"), log)
    });
    docker(&format!("create --no-resolve-image --name own --mode replicated-job --replicas 3 {IMAGE} true"));
    has(&docker("ls --filter name=own"), &["3/3 completed"]);
    assert_eq!(ok(nodes, "ls --format {{.Name}}"), "stock");
}

fn compose(nodes: &Nodes) {
    let file = nodes.path("jobs.yaml");
    let text = format!(
        "name: shop
services:
  web: {{image: '{IMAGE}', x-gantry: {{singleton: true}}}}
  import:
    image: {IMAGE}
    command: /sample-server get http://web/health
    depends_on: [web]
    x-gantry: {{schedule: ['0 2,14 * * *', '@every 3s'], job: {{retries: 5, backoff: 1s}}}}
  report:
    image: {IMAGE}
    command: sh -c 'echo $$GANTRY_SHARD_PARAMETER'
    x-gantry: {{job: {{after: import, shards: [north=1, south=2]}}}}
"
    );
    std::fs::write(&file, text).expect("the file");
    nodes.cli(1).ok(&format!("up -f {}", file.display()));
    begins(nodes, "shop_report", "succeeded");
    has(&ok(nodes, "logs shop_import 1"), &["ok"]);
    assert_eq!(ok(nodes, "logs --raw --shard south shop_report 1"), "2");
    nodes.cli(1).ok(&format!("compose -f {} stop", file.display()));
    assert_eq!(ok(nodes, "ls --format {{.State}}"), "stopped\nstopped");
    nodes.cli(1).ok(&format!("compose -f {} down", file.display()));
    assert_eq!(ok(nodes, "ls -q"), "");
}
