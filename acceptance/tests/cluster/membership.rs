//! Leaving and joining the cluster from the CLI.

use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("a_manager_leaves_and_is_removed", a_manager_leaves_and_is_removed),
    full("it_joins_again_by_the_printed_line_and_works", it_joins_again_by_the_printed_line_and_works),
    full("a machine that has the name of another node joins under its own", same_hostname),
];

/// Makes the third node leave and removes it from the cluster.
fn leave(nodes: &Nodes) {
    let (docker, gone) = (nodes.docker(1), nodes.docker(3));
    let refused = gone.fails("swarm leave");
    assert!(refused.err.contains("--force"), "{}", refused.err);
    let name = nodes.hostname(3);
    docker.ok(&format!("node demote {name}"));
    wait::until("node 3 is a worker", WAIT_TIMEOUT, || {
        let answer = gone.try_run(["info", "--format", "{{.Swarm.ControlAvailable}}"]);
        wait::that(answer.out.trim() == "false", answer.out)
    });
    assert!(docker.fails(&format!("node rm {name}")).err.contains("not down"));
    assert!(gone.ok("swarm leave").contains("Node left the swarm"));
    assert_eq!(gone.ok_args(&["info", "--format", "{{.Swarm.LocalNodeState}}"]), "inactive");
    wait::until("node 3 is down", WAIT_TIMEOUT, || {
        let answer = docker.try_run(["node", "rm", &name]);
        wait::that(answer.code == 0, answer.err)
    });
}

fn a_manager_leaves_and_is_removed(nodes: &Nodes) {
    leave(nodes);
    assert_eq!(nodes.docker(1).ok("node ls -q").lines().count(), 2);
}

fn it_joins_again_by_the_printed_line_and_works(nodes: &Nodes) {
    leave(nodes);
    let docker = nodes.docker(1);
    let wrong = nodes.docker(3).fails("swarm join --token SWMTKN-1-0000000000000000000000000000000000000000000000000-0000000000000000000000000 127.0.0.1:1");
    assert!(!wrong.err.is_empty());
    let text = docker.ok("swarm join-token worker");
    let line = text
        .lines()
        .find_map(|l| l.trim().strip_prefix("docker "))
        .unwrap_or_else(|| panic!("no line: {text}"));
    assert!(nodes.docker(3).ok(line).contains("joined a swarm as a worker"));
    wait::until("three nodes are ready", WAIT_TIMEOUT, || {
        let table =
            docker.ok_args(&["node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}"]);
        wait::that(table.lines().filter(|l| l.contains(" Ready")).count() == 3, table)
    });
    let _everyone = nodes.service("everyone").global().publish("8090:80").create();
    for number in 1..=3 {
        wait::until("the mesh has the node again", WAIT_TIMEOUT, || {
            nodes.try_from_outside(&format!("http://NODE{number}:8090/"))
        });
    }
    // A worker rejects cluster API requests, but can run containers on overlay networks.
    assert!(nodes.docker(3).fails("service ls").err.contains("not a swarm manager"));
    let _shared = nodes.overlay("shared", "--attachable");
    nodes.docker(3).ok(&format!("run -d --name from-worker --network shared {} sleep 300", image(nodes)));
    docker.ok(&format!("run -d --name from-manager --network shared {} sleep 300", image(nodes)));
    wait::until("they find each other", WAIT_TIMEOUT, || {
        let answer = docker.try_run(["exec", "from-manager", "ping", "-c", "1", "-W", "1", "from-worker"]);
        wait::that(answer.code == 0, answer.err)
    });
    nodes.docker(3).ok("rm -f from-worker");
    docker.ok("rm -f from-manager");
}

fn same_hostname(nodes: &Nodes) {
    leave(nodes);
    let (cli, name) = (nodes.cli(1), nodes.hostname(3));
    cli.ok(&format!("node update --name {name} {}", nodes.hostname(2)));
    let token = cli.ok("swarm join-token -q worker");
    nodes.docker(3).ok(&format!("swarm join --token {token} {}:2377", nodes.address(1)));
    let own = format!("{name}-{}", &nodes.docker(3).ok("info --format {{.Swarm.NodeID}}")[..6]);
    wait::until("an alert says so", WAIT_TIMEOUT, || {
        let alerts = cli.try_run(["status"]).out;
        wait::that(alerts.contains(&format!("NodeNameDiffers: {own}")), alerts)
    });
    assert!(cli.fails(&format!("node update --name {name} {own}")).err.contains("has the name"));
    for (number, name) in [(2, name), (3, own)] {
        let place =
            format!("--mode global --constraint node.hostname=={name} -e NODE={{{{.Node.Hostname}}}}");
        cli.ok(&format!("service create --name on-{number} {place} {}", image(nodes)));
        assert_eq!(cli.ok(&format!("service ps -q on-{number}")).lines().count(), 1);
        let container = nodes.docker(number).ok(&format!("ps -q --filter name=on-{number}"));
        assert_eq!(nodes.docker(number).ok_args(&["exec", &container, "sh", "-c", "echo $NODE"]), name);
    }
}
