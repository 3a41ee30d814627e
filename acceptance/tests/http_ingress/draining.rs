//! Requests during a rolling update. The sample image exits as soon as it gets its stop signal.

use super::{answers, asks, failed};
use acceptance::cluster::{WAIT_TIMEOUT, values};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use std::io::{Read, Write};
use std::net::TcpStream;

pub const CASES: &[Case<Nodes>] = &[
    case("a task is stopped only after its requests from all nodes have finished", open_requests),
    full("an endless response leaves a task its grace period for the stop signal", endless_response),
    full("an update waits for the routed port, and then switches versions once", slow_start),
];

const FLAGS: &str = "--label gantry.http.host=web.example --update-order start-first";

/// Sends POST requests through every node. Unlike GET requests, the proxy cannot retry them.
pub fn posts(nodes: &Nodes, path: &'static str) -> Traffic {
    let post = |node| -> RequestFn {
        let address = format!("{}:80", nodes.address(node));
        Box::new(move || request::post_at(&address, "web.example", path, ""))
    };
    Traffic::start((1..=3).map(post).collect(), failed)
}

fn open_requests(nodes: &Nodes) {
    // If idle connections delayed the stop, the old task would outlast the test.
    let web = nodes.service("web").flags(FLAGS).flags("--stop-grace-period 10m").create();
    answers(nodes, "web.example");
    let ((node, old), traffic) = (web.container(), posts(nodes, "?ms=3000"));
    nodes.docker(1).ok("service update -d --env-add VERSION=2 web");
    wait::until("the old task has stopped", WAIT_TIMEOUT, || {
        wait::that(!web.containers_on(node).contains(&old), "it is running")
    });
    let (count, failures) = traffic.stop();
    assert!(failures.is_empty(), "{count} requests, {failures:?}");
}

fn endless_response(nodes: &Nodes) {
    let script = r"trap 'sleep 2; exit 7' TERM
        respond() { until [ -s /request ]; do sleep 0.1; done; printf 'HTTP/1.1 200 OK\r\n\r\n'; sleep 600; }
        respond | busybox nc -l -p 80 >/request & wait";
    let flags = "--stop-signal TERM --stop-grace-period 4s";
    let web = nodes.service("web").flags(FLAGS).flags(flags).runs_script(script).create();
    let (node, container) = web.container();
    let mut client = wait::until("the proxy listens", WAIT_TIMEOUT, || {
        TcpStream::connect((nodes.address(node), 80)).map_err(|error| error.to_string())
    });
    client.write_all(b"GET / HTTP/1.1\r\nHost: web.example\r\n\r\n").expect("a request");
    let mut status = [0; 12];
    client.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");
    nodes.docker(1).ok("service update -d --force web");
    assert_eq!(nodes.docker(node).ok(&format!("wait {container}")), "7");
}

fn slow_start(nodes: &Nodes) {
    let service =
        nodes.service("web").flags(FLAGS).flags("--update-failure-action rollback --update-monitor 2s");
    let _web = service.runs_script("sleep ${DELAY:-0}; exec /sample-server").create();
    answers(nodes, "web.example");
    let traffic = Traffic::start(asks(nodes, &[1, 2, 3], "web.example", ""), failed);
    nodes.docker(1).ok("service update -d --env-add VERSION=2 --env-add DELAY=12 web");
    let mut seen = Vec::new();
    wait::until("the update has completed", WAIT_TIMEOUT, || {
        seen.extend(values(&super::ask(nodes, 1, "web.example", "")?, "version"));
        let status = nodes.docker(1).get("services/web")?["UpdateStatus"].take();
        wait::that(status["State"] == "completed", status.to_string())
    });
    seen.dedup();
    let (count, failures) = traffic.stop();
    assert!(failures.is_empty() && seen == ["1", "2"], "{count} requests, {failures:?}, versions {seen:?}");
}
