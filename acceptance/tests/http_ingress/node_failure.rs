//! One node loses power while clients send requests to the others.

use crate::http_ingress::{answers, asks, failed};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, full};
use acceptance::traffic::Traffic;
use acceptance::wait;
use std::time::Instant;

pub const CASES: &[Case<Nodes>] =
    &[full("no request fails once the managers know that a node is dead", dies)];

/// Restores Docker's default heartbeat period.
const HEARTBEAT: &str = "swarm update --dispatcher-heartbeat 5s";

fn dies(nodes: &Nodes) {
    let service = |name, host| {
        nodes.service(name).replicas(4).flags(&format!("--label gantry.http.host={host}")).create()
    };
    let apples = service("apples", "apples.example");
    let pears = service("pears", "pears.example");
    nodes.docker(1).ok(HEARTBEAT);
    for (service, host) in [(&apples, "apples.example"), (&pears, "pears.example")] {
        assert!((1..=3).all(|node| !service.containers_on(node).is_empty()), "each node has a task");
        answers(nodes, host);
    }
    let traffic = || {
        let living = |host| asks(nodes, &[1, 2, 1, 2], host, "");
        Traffic::start(living("apples.example").into_iter().chain(living("pears.example")).collect(), failed)
    };
    let before = traffic();
    nodes.playground().kill_node(3).unwrap_or_else(|e| panic!("{e}"));
    let death = Instant::now();
    wait::until("the managers know it", WAIT_TIMEOUT, || {
        let format = "{{.Hostname}} {{.Status}}";
        let table = nodes.docker(1).try_run(["node", "ls", "--format", format]);
        wait::that(table.out.contains(&format!("{} Down", nodes.hostname(3))), table.out + &table.err)
    });
    let known = death.elapsed().as_secs_f64();
    let after = traffic();
    let (count, warnings) = before.stop();
    println!(
        "  until the managers knew it after {known:.1} s, {} of {count} requests failed",
        warnings.len()
    );
    apples.await_tasks(4);
    pears.await_tasks(4);
    let moved = death.elapsed().as_secs_f64();
    let (count, warnings) = after.stop_after(200);
    println!(
        "  from then on {} of {count} requests failed; all tasks ran again after {moved:.1} s",
        warnings.len()
    );
    assert!(warnings.is_empty(), "{count} requests, {warnings:?}");
}
