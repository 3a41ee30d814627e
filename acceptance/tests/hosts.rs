//! Gantry on real hosts and networks: other firewalls, NAT, IPv6, encryption, certificates and platforms.

mod certificates;
mod encryption;
mod firewalls;
mod networks;
mod platforms;

use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{self, IMAGE, Nodes, Setup};
use acceptance::suite::Suite;
use acceptance::{request, wait};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add(
        "hosts",
        || (),
        &[firewalls::CASES, networks::CASES, encryption::CASES, certificates::CASES, platforms::CASES],
    );
}

/// Starts nodes that all have the sample image.
fn with_image(nodes: Nodes) -> Nodes {
    (1..=nodes.all().len()).for_each(|number| nodes.import_quick_to_stop(number));
    nodes
}

/// Starts nodes that are not in a cluster.
fn standalone(count: usize) -> Nodes {
    dissolve(with_image(Nodes::up(count)))
}

/// Makes all nodes leave their cluster.
fn dissolve(nodes: Nodes) -> Nodes {
    for docker in nodes.all() {
        docker.ok("swarm leave --force");
    }
    nodes
}

/// Starts nodes whose `gantry` is a shell script. The script runs `prelude` and then the real executable.
fn wrapped(count: usize, prelude: &str) -> Nodes {
    let setup = Setup::new(count);
    let wrapper = setup.path("gantry");
    std::fs::write(&wrapper, format!("#!/bin/sh\n{prelude}\nexec {} \"$@\"", nodes::gantry().display()))
        .unwrap();
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
    with_image(setup.run_by(wrapper).up())
}

/// Kills a node's daemon and containers. Its link stays up.
fn stop_node(nodes: &Nodes, number: usize) {
    nodes.playground().kill_node(number).unwrap();
    nodes.playground().set_link(number, true).unwrap();
}

/// Joins a node to the cluster of node 1.
fn join(nodes: &Nodes, number: usize, role: &str, flags: &str) {
    let token = nodes.docker(1).ok(&format!("swarm join-token -q {role}"));
    nodes.docker(number).ok(&format!("swarm join --token {token} {flags} {}", nodes.address(1)));
}

/// Creates a service with one task on node `number`, and waits for it.
fn service_on(nodes: &Nodes, number: usize, name: &str, flags: &str) {
    let place = format!("--constraint node.hostname=={}", nodes.hostname(number));
    nodes
        .docker(1)
        .ok(&format!("service create -d --no-resolve-image --name {name} {place} {flags} {IMAGE}"));
    acceptance::cluster::running(nodes, 1, name, 1);
}

/// Waits until a port of a node answers a request from outside the cluster for `host`.
#[track_caller]
fn await_answer(nodes: &Nodes, number: usize, port: u16, host: &str) -> String {
    let address = format!("{}:{port}", nodes.address(number));
    let ask = || request::get_within(Duration::from_secs(2), &address, host, "/");
    wait::until(&format!("{address} answers for {host}"), WAIT_TIMEOUT, ask)
}

/// Returns whether a port of a node accepts a connection from outside the cluster.
fn is_open(nodes: &Nodes, number: usize, port: u16) -> bool {
    TcpStream::connect_timeout(&SocketAddr::from((nodes.address(number), port)), Duration::from_secs(1))
        .is_ok()
}

/// Returns whether a container can open a TCP connection to `address`.
fn connects(nodes: &Nodes, number: usize, container: &str, address: &str) -> bool {
    let (host, port) = address.rsplit_once(':').unwrap();
    let command = ["exec", container, "nc", "-w", "2", host, port, "-e", "true"];
    nodes.docker(number).try_run(command).code == 0
}

/// Waits until `is_met` returns true.
#[track_caller]
fn eventually(what: &str, mut is_met: impl FnMut() -> bool) {
    wait::until(what, WAIT_TIMEOUT, || wait::that(is_met(), "not yet"));
}

/// Waits until the output of a `gantry` command on node `number` contains `text`.
#[track_caller]
fn await_output(nodes: &Nodes, number: usize, command: &str, text: &str) {
    wait::until(&format!("`{command}` prints {text:?}"), WAIT_TIMEOUT, || {
        let answer = nodes.cli(number).try_run(command.split_whitespace());
        let output = answer.out + &answer.err;
        wait::that(output.contains(text), output)
    });
}
