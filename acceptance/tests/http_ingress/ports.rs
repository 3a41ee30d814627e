//! A route and the port on which its containers listen.

use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::CommandOutput;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, full};
use acceptance::traffic::Traffic;
use acceptance::{request, wait};
use std::time::Duration;

pub const CASES: &[Case<Nodes>] = &[
    full("a route to a closed port is reported without traffic, and a slow start is not (NC3)", closed),
    full("a version that listens only on loopback does not replace a working one", loopback),
    full("the tasks of the old version keep their port during an update (L1)", changed),
];

pub fn up() -> Nodes {
    let nodes = Nodes::up(1);
    nodes.import_quick_to_stop(1);
    nodes
}

/// Deploys an application whose service runs a script, with a route to `port`.
fn deploy(nodes: &Nodes, name: &str, script: &str, port: u16, more: &str) -> CommandOutput {
    let route = format!("x-gantry: {{host: {name}.test, port: {port}}}");
    let file =
        format!("services: {{web: {{image: '{IMAGE}', command: [sh, -c, '{script}'], {route}, {more}}}}}");
    let output = nodes.cli(1).with_input(&format!("up --project-name {name} --file -"), file.as_bytes());
    assert_eq!(output.code, 0, "{}", output.err);
    output
}

fn closed(nodes: &Nodes) {
    let cli = nodes.cli(1);
    let slow = deploy(nodes, "slow", "sleep 4; exec /sample-server", 80, "");
    assert!(slow.err.contains("available at http://slow.test") && !slow.err.contains("WARN"), "{}", slow.err);
    let wrong = deploy(nodes, "wrong", "exec /sample-server serve 8080", 80, "");
    let names_both = |text: &str| text.contains("cannot connect to port 80") && text.contains(":8080");
    assert!(names_both(&wrong.err) && !wrong.err.contains("available at"), "{}", wrong.err);
    assert!(names_both(&cli.ok("service hosts")));
    let alerts = |expected: bool| {
        wait::until("the alert", WAIT_TIMEOUT, || {
            let status = cli.try_run(["status"]).out;
            assert!(!status.contains("slow_web"), "{status}");
            wait::that(expected == (status.contains("RouteUnreachable") && names_both(&status)), status)
        });
    };
    alerts(true);
    let corrected = deploy(nodes, "wrong", "exec /sample-server serve 8080", 8080, "");
    assert!(corrected.err.contains("available at http://wrong.test"), "{}", corrected.err);
    alerts(false);

    let file = format!(
        "services: {{web: {{image: '{IMAGE}', command: [sh, -c, 'exec /sample-server serve 81'], healthcheck: {{test: 'true', interval: 1s}},
           x-gantry: {{host: slow.test, port: 80, update: blue-green}}}}}}"
    );
    let staged = cli.with_input("up --project-name slow --file -", file.as_bytes());
    assert!(staged.err.contains("cannot connect to port 80 of the new version"), "{}", staged.err);
    let events = || cli.ok("timeline --type deployment --format {{.Release}}/{{.Status}} slow");
    assert_eq!(events(), "1/succeeded");
    cli.ok("service abort slow_web");
    wait::until("the event", WAIT_TIMEOUT, || wait::that(events().contains("2/canceled"), events()));
    cli.ok("compose -p slow stop");
    // The abort has no second event for the service.
    wait::until("the event", WAIT_TIMEOUT, || {
        wait::that(events() == "1/succeeded\n2/canceled\n/stopped", events())
    });
}

fn loopback(nodes: &Nodes) {
    deploy(nodes, "shop", "exec /sample-server", 80, "");
    let server = "[busybox, httpd, -f, -p, '127.0.0.1:80']";
    let file = format!(
        "services: {{web: {{image: '{IMAGE}', command: {server}, x-gantry: {{host: shop.test, port: 80}}}}}}"
    );
    let failed = nodes.cli(1).with_input("up --project-name shop --file -", file.as_bytes());
    assert!(failed.code != 0 && failed.err.contains("it listens on 127.0.0.1:80"), "{}", failed.err);
    let get = || request::get_at(&format!("{}:80", nodes.address(1)), "shop.test", "");
    get().expect("the old version answers");

    let stop_first = "deploy: {update_config: {order: stop-first}}";
    deploy(nodes, "shop", "exec /sample-server", 80, stop_first);
    let file = file.replace("x-gantry", &format!("{stop_first}, x-gantry"));
    let failed = nodes.cli(1).with_input("up --project-name shop --file -", file.as_bytes());
    assert!(failed.code != 0 && failed.err.contains("it listens on 127.0.0.1:80"), "{}", failed.err);
    wait::until("the old version answers again", WAIT_TIMEOUT, get);
}

fn changed(nodes: &Nodes) {
    let check = |port: u16| {
        format!(
            "healthcheck: {{test: '/sample-server get http://127.0.0.1:{port}', interval: 200ms, start_period: 1m, start_interval: 200ms}}"
        )
    };
    deploy(nodes, "shop", "exec /sample-server", 80, &check(80));
    let address = format!("{}:80", nodes.address(1));
    let get = Box::new(move || request::get_within(Duration::from_secs(4), &address, "shop.test", ""));
    let traffic = Traffic::start(vec![get], |_, answer| answer.clone().err());
    deploy(nodes, "shop", "sleep 8; exec /sample-server serve 8080", 8080, &check(8080));
    assert_eq!(traffic.stop_after(20).1, [""; 0]);
}
