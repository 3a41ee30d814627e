//! Dependency-ordered startup and zero-downtime updates.

use crate::applications::Fixture;
use acceptance::suite::{Case, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use std::time::{Duration, Instant};

pub const CASES: &[Case<Fixture>] = &[
    case("an application runs on a node in no cluster without an open port", without_a_port),
    full("services start after those that they need", order),
    case("an update loses no request", update),
    full("a published port that no program uses holds nobody up", unused_port),
    full("a bad version is taken back", bad_version),
    full("an application stays when its node makes a swarm", becomes_a_swarm),
    full("Docker's client scales a service, and nothing else changes", scaled_by_docker),
    full("a service update runs the image that the same tag now names", moved_tag),
];

/// Cases that are also run on three nodes.
pub const SHARED_CASES: &[Case<Fixture>] =
    &[case("a service starts when others are healthy or done", conditions)];

/// Returns a Compose file for a web server that serves `text`.
pub fn site(text: &str) -> String {
    format!(
        "name: shop
services:
  web:
    image: sample:1
    command: [/bin/busybox, httpd, -f, -p, '80', -h, /www]
    ports: ['8080:80']
    configs: [{{source: page, target: /www/index.html}}]
    healthcheck: {{test: wget -qO- http://127.0.0.1/, interval: 200ms}}
configs: {{page: {{content: '{text}'}}}}
"
    )
}

fn without_a_port(bench: &Fixture) {
    bench.up(&site("one"));
    assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), "one");
    let info = bench.nodes.docker(1).get("info").unwrap_or_default();
    assert_eq!(info["Swarm"]["LocalNodeState"], "inactive", "Docker's clients see no swarm");
    let refused = |port: u16| std::net::TcpStream::connect((bench.nodes.address(1), port)).is_err();
    assert!(refused(2377) && refused(7946) && !refused(8080), "only the published port is open");
    let again = bench.up(&site("one"));
    assert!(again.contains("web: running"), "{again}");
    let down = bench.compose(&["down"]);
    assert_eq!(down.code, 0, "{}", down.err);
    assert!(bench.nodes.try_from_outside("http://NODE1:8080/").is_err());
    assert_eq!(bench.nodes.docker(1).ok("ps -aq"), "");
}

/// The Docker CLI omits unknown spec fields when it sends an update.
fn scaled_by_docker(bench: &Fixture) {
    bench.up("name: shop
services:
  db: {image: 'sample:1', ports: ['127.0.0.1:8080:80']}
");
    let docker = bench.nodes.docker(1);
    let first = docker.ok("ps --quiet --filter name=shop-db-1");
    docker.ok("service scale --detach=false shop_db=2");
    assert_eq!(docker.ok("ps --quiet --filter name=shop-db-1"), first, "the first container goes on");
    assert_ne!(docker.ok("ps --quiet --filter name=shop-db-2"), "", "the second one has its name");
    let outside = std::net::TcpStream::connect((bench.nodes.address(1), 8080));
    assert!(outside.is_err(), "the port is open for everybody");
}

fn moved_tag(bench: &Fixture) {
    let (docker, gantry) = (bench.nodes.docker(1), bench.gantry());
    docker.ok("create --name base sample:1");
    let build =
        |version: &str| docker.ok_args(&["commit", "-c", &format!("ENV BUILD={version}"), "base", "x:dev"]);
    build("1");
    bench.up("services: {web: {image: 'x:dev', init: true, command: sleep 1000}}");
    let update = "service update -d --no-resolve-image --force --image x:dev app_web";
    for (client, version) in [(docker, "2"), (&gantry, "3")] {
        let image = build(version);
        client.ok(update);
        wait::until("the new image runs", acceptance::cluster::WAIT_TIMEOUT, || {
            let running = docker.ok(&format!("ps -q --filter ancestor={image}"));
            wait::that(!running.is_empty(), docker.ok("ps"))
        });
    }
}

fn order(bench: &Fixture) {
    let told = bench.up("services:
  db:
    image: sample:1
    command: [sh, -c, 'sleep 0.5; touch /data/ready; sleep 1000']
    volumes: ['data:/data']
    healthcheck: {test: test -f /data/ready, interval: 100ms, retries: 100}
  migrate:
    image: sample:1
    command: [sh, -c, 'test -f /data/ready && touch /data/done && echo migrated']
    volumes: ['data:/data']
    depends_on: {db: {condition: service_healthy}}
  web:
    image: sample:1
    command: [sh, -c, 'test -f /data/done && sleep 1000']
    volumes: ['data:/data:ro']
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: {}}
");
    assert!(told.contains("web: waiting for migrate") && told.contains("migrate: done"), "{told}");
    let logs = bench.compose(&["logs", "migrate"]);
    assert_eq!(logs.out.trim(), "migrate-1 | migrated", "{}", logs.err);
    let ps = bench.compose(&["ps"]).out;
    assert!(ps.contains("app-web-1") && !ps.contains("app-migrate"), "{ps}");
}

/// Each service exits permanently if it starts too early.
fn conditions(bench: &Fixture) {
    bench.up("services:
  db:
    image: sample:1
    command: [sh, -c, 'mkdir /www; /bin/busybox httpd -p 80 -h /www; sleep 0.5; echo > /www/ready; sleep 1000']
    healthcheck: {test: test -f /www/ready, interval: 100ms, retries: 100}
  migrate:
    image: sample:1
    command: [sh, -c, 'wget -qO /dev/null http://db/ready && sleep 0.5 && cat /proc/uptime']
    restart: 'no'
    depends_on: {db: {condition: service_healthy}}
  web:
    image: sample:1
    command: [sh, -c, 'cat /proc/uptime > /started; sleep 1000']
    depends_on: {migrate: {condition: service_completed_successfully}}
");
    // All nodes share the host's clock.
    let seconds = |text: String| -> f64 {
        text.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("no time: {text}"))
    };
    let ended = seconds(bench.done(&["logs", "--no-log-prefix", "migrate"]));
    let started = seconds(bench.exec("web", &["cat", "/started"]));
    assert!(ended <= started, "web has started at {started}, and migrate has ended at {ended}");
}

/// Starts clients that send requests continuously.
fn visitors(bench: &Fixture) -> Traffic {
    let url = format!("http://{}:8080/", bench.nodes.address(1));
    let ask = || -> RequestFn {
        let url = url.clone();
        Box::new(move || request::get(&url))
    };
    Traffic::start(vec![ask(), ask()], |_, answer| answer.as_ref().err().cloned())
}

fn update(bench: &Fixture) {
    bench.up(&site("one"));
    let visitors = visitors(bench);
    // The last two versions have no health check, like the example in docs/guides/applications.md.
    let unchecked = |text| site(text).replace("healthcheck:", "x-healthcheck:");
    for (text, file) in [("two", site("two")), ("three", unchecked("three")), ("four", unchecked("four"))] {
        bench.up(&file);
        assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), text);
    }
    bench.done(&["rollback", "-q"]);
    assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), "three");
    let (asked, lost) = visitors.stop();
    assert!(asked > 50 && lost.is_empty(), "{} of {asked} requests were lost: {lost:?}", lost.len());
}

fn bad_version(bench: &Fixture) {
    bench.up(&site("good"));
    let visitors = visitors(bench);
    let answer = bench.try_up(&site("bad").replace("httpd", "no-such-program"), &[]);
    assert_eq!(answer.code, 1, "{}", answer.err);
    assert!(answer.err.contains("the new version failed and was rolled back"), "{}", answer.err);
    assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), "good");
    let (asked, lost) = visitors.stop();
    assert!(lost.is_empty(), "{} of {asked} requests were lost: {lost:?}", lost.len());
    bench.up(&site("good"));
}

fn becomes_a_swarm(bench: &Fixture) {
    bench.up(&site("one"));
    let docker = bench.nodes.docker(1);
    let refusal = docker.fails("swarm join --token SWMTKN-1-x-y 127.0.0.1:1").err;
    assert!(
        refusal.contains("this node runs services of its own") && refusal.contains("shop_web"),
        "{refusal}"
    );
    let visitors = visitors(bench);
    docker.ok(&format!("swarm init --advertise-addr {}", bench.nodes.address(1)));
    assert!(docker.ok("node ls").contains("Leader"));
    wait::until("the service runs on", Duration::from_secs(20), || {
        let line = docker.ok("service ls --format {{.Name}}={{.Replicas}}");
        wait::that(line == "shop_web=1/1", line)
    });
    bench.up(&site("two"));
    assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), "two");
    let (asked, lost) = visitors.stop();
    docker.ok("swarm leave --force");
    assert!(lost.is_empty(), "{} of {asked} requests were lost: {lost:?}", lost.len());
}

fn unused_port(bench: &Fixture) {
    let text = |version: &str| {
        format!(
            "services: {{web: {{image: sample:1, ports: ['8080:80', '8443:443'], environment: {{VERSION: '{version}'}}}}}}"
        )
    };
    for version in ["1", "2"] {
        let begun = Instant::now();
        bench.up(&text(version));
        assert!(begun.elapsed() < Duration::from_secs(20), "it took {:?}", begun.elapsed());
    }
    let told =
        bench.try_up("services: {web: {image: sample:1, ports: ['8443:443']}}", &["--wait-timeout", "4"]);
    assert!(told.code != 0 && told.err.contains("nothing is listening on port 443 yet"), "{}", told.err);
}
