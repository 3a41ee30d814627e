//! ACME certificates are renewed before they expire, and kept if renewal fails.

use crate::http_ingress::certificates::{AUTHORITY, DNS, issuer, pebble};
use crate::http_ingress::python;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, full};
use acceptance::wait;
use std::io::Write;

pub const CASES: &[Case<Nodes>] = &[
    full("a certificate is renewed before it ends, and no request fails", renewed),
    full("without an ACME server that gives a new one, the old certificate stays, and it is said why", stays),
];

fn has_one(nodes: &Nodes, node: usize, host: &str) -> Result<(), String> {
    let issuer = issuer(nodes, node, host)?;
    wait::that(issuer.contains("Pebble"), issuer)
}

fn renewed(nodes: &Nodes) {
    // Renewal is due after 28 seconds. Managers check every three seconds, and the order takes a few more.
    let _servers = pebble(nodes, 42);
    let _shop = nodes.service("fresh").flags("--label gantry.http.host=fresh.example").create();
    for node in [2, 3] {
        wait::until("there is a certificate", WAIT_TIMEOUT, || has_one(nodes, node, "fresh.example"));
    }
    let mut client = python::visit("renewal.py");
    client.arg(AUTHORITY).arg(nodes.path("pebble.pem")).arg("fresh.example");
    client.args([2, 3].map(|node| nodes.address(node).to_string()));
    let mut client = nodes.spawn_on(1, client);
    let ended = wait::finish(&mut client).unwrap_or_else(|e| panic!("wait for the client: {e}"));
    assert!(ended.status.success(), "the client has said why");
}

fn stays(nodes: &Nodes) {
    let servers = pebble(nodes, 6);
    let _old = nodes.service("old").flags("--label gantry.http.host=old.example").create();
    let says = |host: &str, reason: &str| {
        wait::until(&format!("gantry doctor says {reason:?}"), WAIT_TIMEOUT, || {
            let told = nodes.gantry(1, &["doctor"]).out;
            let line = told
                .lines()
                .find(|line| line.contains(&format!("Failed to obtain a certificate for {host}")));
            wait::that(line.is_some_and(|line| line.contains(reason)), told)
        });
    };
    wait::until("there is a certificate", WAIT_TIMEOUT, || has_one(nodes, 2, "old.example"));
    let mut dns = nodes.connect_on(1, DNS).unwrap_or_else(|e| panic!("connect to the DNS server: {e}"));
    let order = "POST /set-default-ipv4 HTTP/1.0\r\nContent-Length: 9\r\n\r\n{\"ip\":\"\"}";
    dns.write_all(order.as_bytes()).unwrap_or_else(|e| panic!("no host leads anywhere: {e}"));
    says("old.example", "could not resolve");
    drop(servers);
    let _new = nodes.service("new").flags("--label gantry.http.host=new.example").create();
    says("new.example", "refused");
    has_one(nodes, 2, "old.example")
        .unwrap_or_else(|reason| panic!("the old certificate has gone: {reason}"));
}
