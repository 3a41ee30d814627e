//! `gantry up` preserves Compose's container lifecycle. [`differential`] compares it with Docker. The other
//! tests cover features that Docker lacks: rollbacks, load balancing, tasks and alerts.

mod differential;

use crate::applications::Fixture;
use crate::applications::updates::site;
use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, values};
use acceptance::docker::answer;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, Suite, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use gantry_cli::playground;
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

const CASES: &[Case<Fixture>] = &[
    case("an unhealthy first start is not killed, and up succeeds when it has finished", slow_first_start),
    case("docker stop and start keep the container and its task", stop_and_start),
    case("start, restart and restart policies keep the container, also for docker compose", kept_container),
    full("up keeps the containers of services that only follow their dependency", kept_dependents),
    case("an update is rolled back only if it cannot have written data", rollback_hazard),
    full("status names a container that a user has stopped", stopped_status),
    full("up gives up at its timeout, and leaves the containers alone", timeout),
    full("an unhealthy update of a stateless service is rolled back without a lost request", sick_update),
    full("an unhealthy replica gets requests only if none is healthy", sick_replicas),
    full("after a shutdown, all but a one-off writer run again", |bench| reboot(bench, shut_down)),
    full("after a power failure, all but a one-off writer run again", |bench| reboot(bench, lose_power)),
    full("restart delays double, and restarts are counted", backoff),
];

/// A health check that passes once `/ok` exists. The high retry count keeps it from ever reporting
/// `unhealthy`.
const READY_CHECK: &str = "healthcheck: {test: test -e /ok, interval: 200ms, retries: 1000}";

/// Registers the tests of this module.
pub fn register(suite: &mut Suite) {
    suite.add("applications::lifecycle", || Fixture::new(1), &[CASES]);
    suite.add("applications::lifecycle", || (), &[differential::CASES]);
}

/// Returns a service that runs a script, with the application's directory at `/w`.
fn writer(script: &str, keys: &str) -> String {
    format!("{{image: sample:1, volumes: ['.:/w'], command: [sh, -c, '{script}'], {keys}}}")
}

/// Reads a file that containers have written to `/w`.
fn written(bench: &Fixture, name: &str) -> String {
    fs::read_to_string(bench.nodes.path("app").join(name)).unwrap_or_default()
}

/// Waits until the managers report the `wanted` running and desired container counts.
fn await_containers(bench: &Fixture, wanted: &str) {
    wait::until(&format!("the application has {wanted} containers"), WAIT_TIMEOUT, || {
        let listed = bench.compose(&["ls", "--format", "{{.Containers}}"]);
        wait::that(listed.out.trim() == wanted, listed.out + &listed.err)
    });
}

fn slow_first_start(bench: &Fixture) {
    let keys = "restart: unless-stopped, healthcheck: {test: test -e /ok, interval: 100ms, retries: 1}";
    let db = writer("echo start >> /w/log; exec sleep 1000", keys);
    let file = bench.write("compose.yaml", &format!("services: {{db: {db}}}"));
    let mut up = ChildGuard(vec![bench.gantry().spawn(&format!("up -f {}", file.display()))]);
    let docker = bench.nodes.docker(1);
    wait::until("it stays unhealthy, and the managers know it", WAIT_TIMEOUT, || {
        let health = docker.get("containers/app-db-1/json")?["State"]["Health"].take();
        let tasks = docker.list("tasks")?;
        let is_reported = tasks.iter().any(|task| task["Status"]["GantryCondition"] == "unhealthy");
        wait::that(is_reported && health["FailingStreak"].as_u64() > Some(10), format!("{health} {tasks:?}"))
    });
    await_containers(bench, "0/1");
    bench.exec("db", &["touch", "/ok"]);
    let ended = answer(wait::finish(&mut up.0[0]).expect("the client ends"));
    assert!(ended.code == 0 && ended.err.contains("unhealthy container"), "{ended:?}");
    assert_eq!(written(bench, "log"), "start\n");
}

fn stop_and_start(bench: &Fixture) {
    bench.up("services: {web: {image: sample:1, restart: always, ports: ['8080:80']}}");
    let docker = bench.nodes.docker(1);
    let id = docker.ok("ps -aq --no-trunc");
    docker.ok("stop app-web-1");
    await_containers(bench, "0/1");
    assert_eq!(bench.done(&["ps", "-q"]), "");
    assert_eq!(
        bench.done(&["ps", "-a", "--format", "{{.State}}: {{.Error}}"]),
        "exited: container app-web-1 was stopped by a user"
    );
    docker.ok("start app-web-1");
    await_containers(bench, "1/1");
    wait::until("it gets requests again", WAIT_TIMEOUT, || {
        bench.nodes.try_from_outside("http://NODE1:8080/")
    });
    assert_eq!(bench.done(&["ps", "-aq"]), id);
    bench.done(&["pause"]);
    await_containers(bench, "0/1");
    bench.done(&["unpause"]);
    await_containers(bench, "1/1");
    assert_eq!(docker.list("tasks").map(|tasks| tasks.len()), Ok(1));
}

fn kept_container(bench: &Fixture) {
    let script = "echo run >> /runs; wc -l < /runs; until rm /exit 2> /dev/null; do sleep 0.1; done; exit 1";
    let file = |version: u32| {
        format!(
            "services:
  web: {{image: sample:1, restart: always, environment: [V={version}], command: [sh, -c, '{script}']}}
  seed: {{image: sample:1, restart: 'no', command: 'true'}}"
        )
    };
    bench.up(&file(1));
    bench.up(&file(2));
    let (docker, id) = (bench.nodes.docker(1), bench.done(&["ps", "-q", "web"]));
    let compose = |command: &str| {
        let file = bench.nodes.path("app/compose.yaml");
        docker.by(acceptance::docker::compose()).ok(&format!("-f {} {command}", file.display()));
    };
    let log = |runs: u32| Vec::from_iter((1..=runs).map(|run| run.to_string())).join("\n");
    let await_run = |runs: u32| {
        wait::until(&format!("run {runs} of the container"), WAIT_TIMEOUT, || {
            let seen = docker.ok("logs app-web-1");
            wait::that(seen == log(runs), seen)?;
            let running = bench.done(&["ps", "-q", "web"]);
            wait::that(running == id, running)
        });
    };
    let output = fs::File::create(bench.nodes.path("followed")).expect("a file");
    let mut follow = bench.gantry().command(["compose", "-p", "app", "logs", "-f", "--no-log-prefix", "web"]);
    let _follower = ChildGuard(vec![follow.stdout(output).spawn().expect("a client")]);
    bench.done(&["restart"]);
    await_run(2);
    bench.done(&["stop"]);
    bench.done(&["start"]);
    await_run(3);
    docker.ok("exec app-web-1 touch /exit");
    await_run(4);
    bench.done(&["stop"]);
    compose("start");
    await_run(5);
    assert_eq!(bench.done(&["logs", "--no-log-prefix", "web"]), log(5));
    let await_follower = |runs: u32| {
        wait::until("the follower has printed each line once", WAIT_TIMEOUT, || {
            let followed = fs::read_to_string(bench.nodes.path("followed")).unwrap_or_default();
            wait::that(followed.trim() == log(runs), followed)
        });
    };
    await_follower(5);
    // Each line belongs to one task. The first version's container has been removed with its task.
    let lines = docker.ok("service logs --raw app_web");
    let mut lines = Vec::from_iter(lines.lines());
    lines.sort_unstable();
    assert_eq!(lines.join("\n"), log(5));
    let tasks = docker.ok("service ps -q app_web");
    let previous = tasks.lines().nth(1).expect("an earlier task");
    assert_eq!(docker.ok(&format!("service logs --raw --tail 1 {previous}")), "4");
    compose("restart");
    await_run(6);
    await_follower(6);
    assert_eq!(bench.done(&["ps", "-aq", "web"]), id);

    bench.done(&["up", "--force-recreate"]);
    assert_eq!(bench.exec("web", &["cat", "/runs"]), "run");
}

fn kept_dependents(bench: &Fixture) {
    let file = "services:
  db: {image: sample:1}
  side: {image: sample:1, command: sleep 1000, network_mode: 'service:db'}
  web: {image: sample:1, depends_on: {db: {condition: service_started, restart: true}}}";
    bench.up(file);
    let ids = bench.done(&["ps", "-q"]);
    bench.done(&["stop"]);
    bench.up(file);
    assert_eq!(bench.done(&["ps", "-q"]), ids);

    let side = bench.done(&["ps", "-q", "side"]);
    bench.up(&file.replace("db: {image: sample:1}", "db: {image: sample:1, environment: [V=2]}"));
    assert_eq!(bench.done(&["ps", "-q", "side"]), side);
    assert_eq!(bench.exec("side", &["hostname"]), bench.exec("db", &["hostname"]));
    bench.exec("side", &["wget", "-qO-", "http://127.0.0.1/"]);
}

fn stopped_status(bench: &Fixture) {
    bench.up("services: {web: {image: sample:1, restart: always}}");
    let docker = bench.nodes.docker(1);
    docker.ok("stop app-web-1");
    // The alert fires after 30 seconds.
    wait::until("the status names the container", 3 * WAIT_TIMEOUT, || {
        let status = bench.nodes.gantry(1, &["status"]);
        let expected = ["TasksMissing: app_web", "container app-web-1 was stopped by a user"];
        wait::that(status.code == 2 && expected.iter().all(|part| status.out.contains(part)), status.out)
    });
    assert_eq!(docker.ok("ps -a --format {{.State}}"), "exited");
    docker.ok("start app-web-1");
    wait::until("the status is clean", WAIT_TIMEOUT, || {
        let status = bench.nodes.gantry(1, &["status"]);
        // The host's disk usage may raise unrelated warnings.
        wait::that(status.code <= 1 && !status.out.contains("TasksMissing"), status.out)
    });
}

/// Deploys a working version of the `db` service and returns its Compose file.
fn deploy_version_one(bench: &Fixture, keys: &str) -> String {
    let db = writer("echo 1 >> /w/log; touch /ok; exec sleep 1000", &format!("{READY_CHECK}, {keys}"));
    let file = format!("services:\n  db: {db}\n");
    bench.up(&file);
    file
}

/// Returns a version that exits after a write.
fn with_failing_version(file: &str) -> String {
    file.replace("echo 1 >> /w/log;", "echo 2 >> /w/log; exit 3;")
}

fn rollback_hazard(bench: &Fixture) {
    let file = deploy_version_one(bench, "");
    let unstartable = bench.try_up(&file.replace("[sh,", "[/missing,"), &[]);
    assert!(
        unstartable.code == 1 && unstartable.err.contains("failed and was rolled back"),
        "{unstartable:?}"
    );
    assert_eq!(written(bench, "log"), "1\n1\n");

    let failed = bench.try_up(&with_failing_version(&file), &[]);
    let reason = "run `gantry rollback` to restore the previous version: task: non-zero exit (3)";
    assert!(failed.code == 1 && failed.err.contains(reason), "{failed:?}");
    assert_eq!(bench.done(&["ps", "-q"]), "");
    assert_eq!(written(bench, "log"), "1\n1\n2\n");
    bench.done(&["rollback"]);
    assert_eq!(written(bench, "log"), "1\n1\n2\n1\n");
}

fn timeout(bench: &Fixture) {
    let file = with_failing_version(&deploy_version_one(bench, "restart: always"))
        + "  sick: {image: sample:1, healthcheck: {test: 'false', interval: 200ms, retries: 1}}\n";
    let failed = bench.try_up(&file, &["--wait-timeout", "10"]);
    let expected = [
        "service sick: the service did not become healthy in time and was left running",
        "non-zero exit (3)",
    ];
    assert!(failed.code == 1 && expected.iter().all(|part| failed.err.contains(part)), "{failed:?}");
    assert_eq!(bench.done(&["ps", "-a", "--format", "{{.State}} {{.Health}}", "sick"]), "running unhealthy");
    let service = bench.nodes.docker(1).get("services/app_db").expect("the service");
    assert_eq!(service["UpdateStatus"]["State"], "updating");
    let log = written(bench, "log");
    assert!(log.starts_with("1\n2\n2\n") && log.matches('1').count() == 1, "{log}");
}

fn sick_update(bench: &Fixture) {
    bench.up(&site("good"));
    let id = bench.done(&["ps", "-q"]);
    let url = format!("http://{}:8080/", bench.nodes.address(1));
    let ask: RequestFn = Box::new(move || request::get(&url));
    let traffic =
        Traffic::start(vec![ask], |_, page| (page.as_deref() != Ok("good")).then(|| format!("{page:?}")));
    let failed = bench.try_up(&site("bad").replace("wget -qO- http://127.0.0.1/", "'false'"), &[]);
    let reason = "the new version failed and was rolled back: task: unhealthy container";
    assert!(failed.code == 1 && failed.err.contains(reason), "{failed:?}");
    assert_eq!(bench.done(&["ps", "-q"]), id);
    let (asked, wrong) = traffic.stop_after(50);
    assert!(wrong.is_empty(), "{} of {asked} requests did not reach the old version: {wrong:?}", wrong.len());
}

fn sick_replicas(bench: &Fixture) {
    bench.up("services:
  web:
    image: sample:1
    scale: 2
    restart: always
    ports: ['8080:80']
    healthcheck: {test: 'test ! -e /sick', interval: 200ms, retries: 2}
");
    let (docker, ids) = (bench.nodes.docker(1), bench.done(&["ps", "-q"]));
    let hosts = [1, 2].map(|number| docker.ok(&format!("exec app-web-{number} hostname")));
    for (change, healthy, serving) in [
        ("app-web-1 touch /sick", "1/2", &hosts[1..]),
        ("app-web-2 touch /sick", "0/2", &hosts[..]),
        ("app-web-1 rm /sick", "1/2", &hosts[..1]),
        ("app-web-2 rm /sick", "2/2", &hosts[..]),
    ] {
        docker.ok(&format!("exec {change}"));
        await_containers(bench, healthy);
        let serving: BTreeSet<String> = serving.iter().cloned().collect();
        wait::until(&format!("after {change}, {serving:?} answer"), WAIT_TIMEOUT, || {
            let pages = (0..30).map(|_| bench.nodes.try_from_outside("http://NODE1:8080/"));
            let pages = pages.collect::<Result<String, _>>()?;
            wait::that(values(&pages, "host") == serving, pages)
        });
    }
    assert_eq!(bench.done(&["ps", "-aq"]), ids);
}

/// Stops the containers as systemd does at a shutdown.
fn shut_down(nodes: &Nodes) {
    let report = playground::status(&nodes.playground().name).expect("the playground").swap_remove(0);
    let line = fs::read_to_string(format!("/proc/{}/cmdline", report.pid.expect("a daemon")));
    let line = line.expect("the daemon's command line");
    nodes.kill_daemon(1);
    let mut halt = Command::new("nsenter");
    halt.args(["-t", &report.node.holder().to_string(), "-m", "-n", "-u"]);
    wait::stdout(halt.args(line.split_terminator('\0')).arg("--halt"));
}

fn lose_power(nodes: &Nodes) {
    nodes.playground().kill_node(1).expect("kill the node");
    crate::upgrade::files::clear(&nodes.run_dir(1));
    nodes.playground().set_link(1, true).expect("connect the node");
}

fn reboot(bench: &Fixture, go_down: fn(&Nodes)) {
    // Exiting with 0 during host shutdown must not count as completion.
    let service = |name: &str, restart: &str| {
        let script = format!("trap \"exit 0\" TERM; echo start >> /w/{name}; while :; do sleep 0.2; done");
        writer(&script, &format!("network_mode: none, stop_signal: SIGTERM, {restart}"))
    };
    bench.up(&format!(
        "services:
  plain: {}
  once: {}
  stopped: {}
  stateless: {{image: sample:1, command: sleep 1000, network_mode: none, restart: 'no'}}
",
        service("plain", ""),
        service("once", "restart: 'no'"),
        service("stopped", "restart: unless-stopped"),
    ));
    let await_starts = |wanted: [usize; 3]| {
        wait::until("the programs have started", WAIT_TIMEOUT, || {
            let starts = ["plain", "once", "stopped"].map(|name| written(bench, name).lines().count());
            wait::that(starts == wanted, format!("{starts:?}"))
        });
    };
    await_starts([1, 1, 1]);
    let docker = bench.nodes.docker(1);
    docker.ok("stop app-stopped-1");
    await_containers(bench, "3/4");

    go_down(&bench.nodes);
    bench.nodes.start_daemon(1);
    await_starts([2, 1, 1]);
    // Any replacement task would be created in the same batch that changes the old task's desired state.
    wait::until("the managers have given up the one-off writer", WAIT_TIMEOUT, || {
        let tasks = bench.gantry().try_run(["service", "ps", "--format", "{{.DesiredState}}", "app_once"]);
        wait::that(tasks.out.trim() == "Shutdown", tasks.out + &tasks.err)
    });
    await_containers(bench, "2/4");
    wait::until("the others run", WAIT_TIMEOUT, || {
        let running = bench.done(&["ps", "--services", "--status", "running"]);
        wait::that(running == "plain\nstateless", running)
    });
    bench.done(&["up"]);
    await_starts([2, 2, 2]);
}

fn backoff(bench: &Fixture) {
    let script = "cat /proc/uptime >> /w/log; test $$(wc -l < /w/log) = 4 && touch /ok && exec sleep 1000";
    bench.up(&format!("services: {{web: {}}}", writer(script, &format!("restart: always, {READY_CHECK}"))));
    let log = written(bench, "log");
    let starts: Vec<f64> = log.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect();
    assert_eq!(starts.len(), 4, "{log}");
    for (pair, delay) in starts.windows(2).zip([1.0, 2.0, 4.0]) {
        assert!(pair[1] - pair[0] > 0.8 * delay, "no delay of {delay} s: {starts:?}");
    }
    let table = bench.done(&["ps"]);
    assert!(table.contains("RESTARTS"), "{table}");
    assert_eq!(bench.done(&["ps", "--format", "{{.Restarts}}"]), "3");
    assert_eq!(bench.nodes.docker(1).inspect("app-web-1")["RestartCount"], 3);
}
