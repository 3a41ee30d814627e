//! Rotation of the CA, and nodes whose certificates expired while they were switched off.

use super::{await_answer, await_output, eventually, join, service_on, with_image};
use acceptance::cluster::running;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};

pub const CASES: &[Case<()>] = &[
    case("the CA is rotated under load", rotation),
    full("a rotation waits for a node that is down, and lets nodes join", rotation_with_absent_node),
    full("a single node starts its services after a year", single_node_after_a_year),
    full("a cluster comes back after a year, but a removed node does not", cluster_after_a_year),
];

fn rotation(_: &()) {
    let nodes = with_image(Nodes::up(4));
    let (docker, gantry) = (nodes.docker(1), nodes.cli(1));
    service_on(&nodes, 4, "web", "-p 8080:80");
    await_answer(&nodes, 2, 8080, "web");
    let backup = nodes.path("backup").display().to_string();
    gantry.ok(&format!("swarm backup {backup}"));
    let secrets =
        || ["swarm ca", "swarm join-token -q worker", "swarm store key"].map(|line| gantry.ok(line));
    let [old_ca, old_token, store_key] = secrets();

    let mut rotation = docker.spawn("swarm ca --rotate --quiet");
    let mut round = 0;
    eventually("the rotation ends", || {
        round += 1;
        nodes.from_outside("http://NODE2:8080/");
        let created = nodes.docker(round % 3 + 1).with_input(&format!("config create config{round} -"), b"x");
        assert_eq!(created.code, 0, "{}", created.err);
        rotation.try_wait().unwrap().inspect(|status| assert!(status.success())).is_some()
    });
    let [ca, token, same_key] = secrets();
    assert!(ca != old_ca && token != old_token && same_key == store_key);
    assert_eq!(ca.matches("BEGIN CERTIFICATE").count(), 1);
    assert_eq!(docker.ok("node ls --format {{.TLSStatus}}"), ["Ready"; 4].join("\n"));

    // New connections need the new certificates.
    (1..=4).for_each(|number| nodes.kill_daemon(number));
    (1..=4).for_each(|number| nodes.start_daemon(number));
    eventually("a write succeeds", || docker.try_run(["service", "scale", "-d", "web=2"]).code == 0);
    running(&nodes, 1, "web", 2);
    await_output(&nodes, 1, &format!("swarm restore --dry-run {backup}"), "The backup from");
    nodes.docker(4).ok("swarm leave");
    let rejected = nodes.docker(4).fails(&format!("swarm join --token {old_token} {}", nodes.address(1)));
    assert!(rejected.err.contains("does not match fingerprint"), "{}", rejected.err);
    join(&nodes, 4, "worker", "");
}

fn rotation_with_absent_node(_: &()) {
    let nodes = super::standalone(3);
    let gantry = nodes.cli(1);
    gantry.ok("swarm init");
    join(&nodes, 2, "worker", "");
    let old = gantry.ok("swarm ca");
    nodes.kill_daemon(2);
    gantry.ok("swarm ca --rotate --detach");
    let rejected = gantry.fails("swarm ca --rotate").err;
    assert!(rejected.contains("still waiting") && rejected.contains(&nodes.hostname(2)), "{rejected}");
    await_output(&nodes, 1, "node ls --format {{.TLSStatus}}", "Ready\nNeeds Rotation");
    join(&nodes, 3, "manager", "");
    assert!(gantry.ok("swarm ca").starts_with(&old));
    nodes.start_daemon(2);
    eventually("the old CA is no longer trusted", || !gantry.ok("swarm ca").contains(&old));
    await_output(&nodes, 1, "node ls --format {{.TLSStatus}}", "Ready\nReady\nReady");
}

/// Starts nodes whose clocks [`switch_off_for_a_year`] can advance.
fn with_clocks(count: usize) -> Nodes {
    // libfaketime leaves files in /dev/shm when a process is killed.
    let prelude = r#"if [ -e "$0.later" ]; then
        mount -t tmpfs shm /dev/shm
        export FAKETIME=+1y FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
        export LD_PRELOAD="$(echo /usr/lib/*/faketime/libfaketimeMT.so.1)"
    fi"#;
    super::wrapped(count, prelude)
}

fn switch_off_for_a_year(nodes: &Nodes) {
    let numbers = || 1..=nodes.all().len();
    numbers().for_each(|number| super::stop_node(nodes, number));
    std::fs::write(nodes.path("gantry.later"), "").unwrap();
    numbers().for_each(|number| nodes.start_daemon(number));
    let time: jiff::Timestamp = nodes.docker(1).ok("info -f {{.SystemTime}}").parse().unwrap();
    assert!(time.duration_since(jiff::Timestamp::now()).as_hours() > 360 * 24, "the daemon's time is {time}");
}

fn single_node_after_a_year(_: &()) {
    let nodes = with_clocks(1);
    let compose = nodes.path("compose.yaml");
    let service = format!("{{image: '{IMAGE}', restart: always, ports: ['8080:80']}}");
    std::fs::write(&compose, format!("services: {{web: {service}}}")).unwrap();
    let up = format!("up -d -p app -f {}", compose.display());
    nodes.cli(1).ok(&up);
    switch_off_for_a_year(&nodes);
    await_answer(&nodes, 1, 8080, "web");
    nodes.cli(1).ok(&format!("{up} --force-recreate"));
}

fn cluster_after_a_year(_: &()) {
    let nodes = with_clocks(5);
    service_on(&nodes, 4, "web", "-p 8080:80");
    nodes.kill_daemon(5);
    nodes.docker(1).ok(&format!("node rm --force {}", nodes.hostname(5)));
    switch_off_for_a_year(&nodes);
    eventually("a write succeeds", || nodes.docker(2).try_run(["service", "scale", "-d", "web=2"]).code == 0);
    running(&nodes, 1, "web", 2);
    await_answer(&nodes, 3, 8080, "web");
    await_output(&nodes, 5, "info", "is not in this swarm");
    await_output(&nodes, 1, "node ls --format {{.Status}}", &["Ready"; 4].join("\n"));
    assert_eq!(nodes.docker(1).ok("node ls -q").lines().count(), 4);
}
