//! HTTP request smuggling: ambiguous requests that could desynchronize a proxy and its backend. nginx and
//! HAProxy serve as references.

use crate::http_ingress::{answers, python};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, full};
use acceptance::{request, wait};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

pub const CASES: &[Case<Nodes>] =
    &[full("a service sees no other requests than the router, whatever a client writes", same_requests)];

/// If there is no response within this time, the proxy is assumed to be waiting for more input. It is
/// longer than the time for which a proxy waits for `100 Continue`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// One of the requests in `odd.txt`.
struct AmbiguousRequest {
    name: &'static str,
    /// The interpretation that the backend is allowed to see.
    meant: &'static str,
    bytes: String,
}

fn all() -> Vec<AmbiguousRequest> {
    let lines = include_str!("odd.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let odd = |line: &'static str| {
        let mut parts = line.splitn(3, '|').map(str::trim);
        let mut next = || parts.next().unwrap_or_else(|| panic!("odd.txt: {line}"));
        let (name, meant, mut bytes) = (next(), next(), next().to_owned());
        let usual = "Host: odd.example~Connection: close~";
        for (short, long) in [("$", usual), ("~", "\r\n"), ("\\n", "\n"), ("\\r", "\r"), ("\\t", "\t")] {
            bytes = bytes.replace(short, long);
        }
        AmbiguousRequest { name, meant, bytes }
    };
    lines.map(odd).collect()
}

/// Sends raw bytes on a new connection and waits for it to close.
fn send(address: &str, bytes: &str) {
    let mut stream = TcpStream::connect(address).unwrap_or_else(|e| panic!("connect to {address}: {e}"));
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap_or_else(|e| panic!("set a time limit: {e}"));
    // A proxy may close the connection before it has read everything.
    let _refused = stream.write_all(bytes.as_bytes()).and_then(|()| stream.read_to_end(&mut Vec::new()));
}

/// Returns each request as received by the proxy's backend.
fn seen(address: &str, all: &[AmbiguousRequest]) -> Vec<String> {
    let record =
        || request::get_at(address, "odd.example", "record").unwrap_or_else(|reason| panic!("{reason}"));
    wait::until("the proxy answers", WAIT_TIMEOUT, || request::get_at(address, "odd.example", "record"));
    let after = |odd: &AmbiguousRequest| {
        send(address, &odd.bytes);
        record()
    };
    all.iter().map(after).collect()
}

fn same_requests(nodes: &Nodes) {
    let closed = |name: &str, host| {
        let label = format!("--label gantry.http.host={host} --label gantry.http.maintenance=closed");
        nodes.service(name).replicas(0).flags(&label).create()
    };
    let _closed = [closed("admin", "odd.example/admin"), closed("other", "other.example")];
    let odd = python::service(nodes, "odd", "odd.py").flags("--label gantry.http.host=odd.example");
    let _odd = odd.create();
    let docker = nodes.docker(1);
    let run = format!("run -d --name others --network host {}", python::mounts());
    docker.ok(&format!("{run} {} python3 /programs/odd.py others", python::image(nodes)));
    answers(nodes, "odd.example");
    let all = all();
    let ways = [80, 8091, 8092].map(|port| format!("{}:{port}", nodes.address(1)));
    let [gantry, nginx, haproxy] = std::thread::scope(|scope| {
        let asked = ways.each_ref().map(|way| scope.spawn(|| seen(way, &all)));
        asked.map(|thread| thread.join().unwrap_or_else(|_| panic!("a client panicked")))
    });
    docker.ok("rm -f others");
    let mut wrong = Vec::new();
    for (at, AmbiguousRequest { name, meant, .. }) in all.iter().enumerate() {
        let (seen, others) = (&gantry[at], [&nginx[at], &haproxy[at]]);
        if seen != meant {
            wrong.push(format!("{name}: the service saw {seen:?}, not {meant:?}. The others: {others:?}"));
        } else if !seen.is_empty() && others.iter().all(|seen| seen.is_empty()) {
            wrong.push(format!("{name}: both others refuse it"));
        }
    }
    println!("  {} requests", all.len());
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
