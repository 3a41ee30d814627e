//! The routing mesh: every node serves published ports, and tasks see the client's address.

use acceptance::cluster::{WAIT_TIMEOUT, image, values};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case(
        "every_node_answers_for_all_tasks_and_keeps_the_client",
        every_node_answers_for_all_tasks_and_keeps_the_client,
    ),
    full("a_node_reaches_all_tasks_through_another_node", a_node_reaches_all_tasks_through_another_node),
    full("host_mode_answers_only_where_it_runs", host_mode_answers_only_where_it_runs),
    full("ports_come_and_go_with_updates", ports_come_and_go_with_updates),
];

fn every_node_answers_for_all_tasks_and_keeps_the_client(nodes: &Nodes) {
    let front = nodes.service("front").replicas(4).publish("8060:80");
    let _front = front.publish("published=8061,target=80,protocol=udp").create();
    for number in 1..=3 {
        let answers = wait::until(&format!("all tasks answer through node {number}"), WAIT_TIMEOUT, || {
            let answers: Result<Vec<String>, String> =
                (0..24).map(|_| nodes.try_from_outside(&format!("http://NODE{number}:8060/"))).collect();
            let answers = answers?.join("\n");
            if values(&answers, "host").len() == 4 { Ok(answers) } else { Err(answers) }
        });
        let clients = values(&answers, "client");
        let outside = format!("{}:", nodes.outside_address());
        assert!(clients.iter().all(|c| c.starts_with(&outside)), "node {number}: {clients:?}, not {outside}");
        let datagrams = (0..8)
            .map(|_| nodes.udp_from_outside(&format!("NODE{number}:8061")))
            .collect::<Vec<_>>()
            .join("\n");
        assert!(values(&datagrams, "client").iter().all(|c| c.starts_with(&outside)), "{datagrams}");
        assert!(nodes.on_node(number, "http://127.0.0.1:8060/").contains("host="));
    }
}

/// Includes the hairpin case, in which the task runs on the requesting node.
fn a_node_reaches_all_tasks_through_another_node(nodes: &Nodes) {
    let _around = nodes.service("around").global().publish("8064:80").publish("8064:80/udp").create();
    for number in 1..=3 {
        wait::until("the port answers", WAIT_TIMEOUT, || {
            nodes.try_from_outside(&format!("http://NODE{number}:8064/"))
        });
    }
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        let there = nodes.address(to);
        // Each connection goes to a random task. The chance that 40 connections miss one of three tasks is
        // about 10^-7. Node `to` learns of remote tasks slightly later than of its own, and no request may
        // fail meanwhile.
        wait::until(&format!("node {from} reaches all tasks through node {to}"), WAIT_TIMEOUT, || {
            let ask = |_| nodes.on_node(from, &format!("http://{there}:8064/"));
            let answers = (0..40).map(ask).collect::<Vec<_>>().join("\n");
            wait::that(values(&answers, "host").len() == 3, answers)
        });
        let in_container = nodes
            .docker(from)
            .ok(&format!("run --rm {} /sample-server get http://{there}:8064/ 40", image(nodes)));
        assert_eq!(values(&in_container, "host").len(), 3, "in a container on node {from}: {in_container}");
    }
}

fn host_mode_answers_only_where_it_runs(nodes: &Nodes) {
    let there = format!("--constraint node.hostname=={}", nodes.hostname(2));
    let _local = nodes.service("local").publish("mode=host,published=8062,target=80").flags(&there).create();
    wait::until("node 2 answers", WAIT_TIMEOUT, || nodes.try_from_outside("http://NODE2:8062/"));
    assert!(nodes.try_from_outside("http://NODE1:8062/").is_err());
}

fn ports_come_and_go_with_updates(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _changing = nodes.service("changing").create();
    assert!(nodes.try_from_outside("http://NODE1:8063/").is_err());
    docker.ok("service update -d --publish-add 8063:80 changing");
    wait::until("the port answers", WAIT_TIMEOUT, || nodes.try_from_outside("http://NODE3:8063/"));
    docker.ok("service update -d --publish-rm 8063:80 changing");
    wait::until("the port is closed", WAIT_TIMEOUT, || match nodes.try_from_outside("http://NODE3:8063/") {
        Ok(answer) => Err(answer),
        Err(_) => Ok(()),
    });
    let before = docker.inspect("changing");
    docker.ok("service update -d --publish-add 80 changing");
    wait::until("a port is chosen", WAIT_TIMEOUT, || {
        let port = docker.inspect("changing")["Endpoint"]["Ports"][0]["PublishedPort"].as_u64();
        wait::that(port.is_some_and(|p| (30_000..=32_767).contains(&p)), before["Endpoint"].to_string())
    });
}
