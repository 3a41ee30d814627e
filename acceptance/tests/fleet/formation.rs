//! Self-forming clusters.

use super::await_lines;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const CASES: &[Case<()>] = &[
    case("machines with one secret form one cluster across a partition", partition),
    full("machines behind a DNS name wait for each other, and a lost manager is replaced", dns),
    full("containers reach the metadata service only if that is allowed", metadata),
];

const ROLES: &str = "node ls --format {{.Status}},{{.ManagerStatus}}";

/// Starts machines that have a secret, but know no peer that answers.
fn machines(count: usize) -> Nodes {
    let setup = Setup::new(count);
    let (secret, config) = (setup.path("secret"), setup.path("daemon.json"));
    std::fs::write(&secret, "0123456789abcdef".repeat(2)).expect("write");
    std::fs::write(&config, r#"{"cluster-peers": ["localhost"], "cluster-managers": 3}"#).expect("write");
    let flags = [
        format!("--cluster-secret-file={}", secret.display()),
        format!("--config-file={}", config.display()),
    ];
    setup.flags(&[&flags[0], &flags[1], "--manager-replacement-delay=3s"]).up()
}

fn restart_with(nodes: &Nodes, config: &Value, order: &[usize]) {
    order.iter().for_each(|number| nodes.kill_daemon(*number));
    std::fs::write(nodes.path("daemon.json"), config.to_string()).expect("write");
    order.iter().for_each(|number| nodes.start_daemon(*number));
}

fn await_log(nodes: &Nodes, number: usize, text: &str) {
    wait::until(text, WAIT_TIMEOUT, || {
        wait::that(nodes.daemon_log(number).contains(text), nodes.daemon_log(number))
    });
}

fn partition((): &()) {
    let nodes = machines(5);
    let pairs = || [1, 2].into_iter().flat_map(|one| [3, 4, 5].map(|other| (one, other)));
    pairs().for_each(|(one, other)| nodes.cut(one, other));
    let peers = Vec::from_iter((1..=5).map(|number| nodes.address(number)));
    restart_with(&nodes, &json!({"cluster-peers": peers, "cluster-managers": 3}), &[2, 5, 1, 3, 4]);
    await_lines(&nodes, 4, ROLES, &["Ready,Leader", "Ready,Reachable", "Ready,Reachable"]);
    await_log(&nodes, 1, "too few peers have answered");
    assert_eq!(nodes.docker(1).ok("info --format {{.Swarm.LocalNodeState}}"), "inactive");

    pairs().for_each(|(one, other)| nodes.heal(one, other));
    await_lines(
        &nodes,
        4,
        ROLES,
        &["Ready,Leader", "Ready,Reachable", "Ready,Reachable", "Ready,", "Ready,"],
    );
}

fn dns((): &()) {
    let nodes = machines(4);
    let hosts = String::from_iter((1..=4).map(|number| format!("{} peers.test\n", nodes.address(number))));
    std::fs::write(nodes.path("hosts"), hosts).expect("write");
    for number in 1..=4 {
        let holder = nodes.playground().node(number).expect("a node").holder().to_string();
        let mount = ["--mount", "--target", &holder, "mount", "--bind"];
        wait::stdout(
            std::process::Command::new("nsenter").args(mount).arg(nodes.path("hosts")).arg("/etc/hosts"),
        );
    }
    nodes.kill_daemon(4);
    restart_with(&nodes, &json!({"cluster-peers": ["peers.test"], "cluster-managers": 3}), &[3, 1, 2]);
    await_log(&nodes, 2, &format!("no answer from: {} (", nodes.address(4)));
    nodes.start_daemon(4);
    let is_manager =
        |number: &usize| nodes.docker(*number).ok("info --format {{.Swarm.ControlAvailable}}") == "true";
    let managers = wait::until("three managers", WAIT_TIMEOUT * 2, || {
        let managers = Vec::from_iter((1..=4).filter(is_manager));
        wait::that(managers.len() == 3, format!("{managers:?}")).map(|()| managers)
    });
    await_lines(
        &nodes,
        managers[0],
        ROLES,
        &["Ready,Leader", "Ready,Reachable", "Ready,Reachable", "Ready,"],
    );
    let ids = managers.iter().map(|number| nodes.docker(*number).ok("info --format {{.Swarm.Cluster.ID}}"));
    assert_eq!(BTreeSet::from_iter(ids).len(), 1);

    let worker = (1..=4).find(|number| !managers.contains(number)).expect("a worker");
    nodes.cli(managers[0]).ok(&format!("node update --label-add gantry.manager-eligible=true node{worker}"));
    nodes.playground().kill_node(managers[1]).expect("kill");
    await_lines(&nodes, worker, ROLES, &["Ready,Leader", "Ready,Reachable", "Ready,Reachable", "Down,"]);

    // The machine returns with an empty disk, and has only the secret.
    let data = nodes.playground().node(managers[1]).expect("a node").data.clone();
    std::fs::rename(&data, data.with_extension("old")).expect("rename");
    nodes.playground().set_link(managers[1], true).expect("link");
    nodes.start_daemon(managers[1]);
    await_lines(
        &nodes,
        worker,
        ROLES,
        &["Ready,Leader", "Ready,Reachable", "Ready,Reachable", "Down,", "Ready,"],
    );
}

fn metadata((): &()) {
    let nodes = machines(2);
    nodes.sh(2, "ip address add 169.254.169.254/32 dev eth0");
    nodes.sh(1, &format!("ip route add 169.254.169.254 via {}", nodes.address(2)));
    let _listeners = [80, 53].map(|port| nodes.listen_on(2, &format!("169.254.169.254:{port}")));
    nodes.import_sample(1);
    let reaches = |port: u16| {
        let connect = format!("run --rm {IMAGE} nc -w 5 169.254.169.254 {port} -e true");
        nodes.docker(1).try_run(connect.split(' ')).code == 0
    };
    assert_eq!([reaches(80), reaches(53)], [false, true]);
    nodes.connect_on(1, "169.254.169.254:80").expect("the host itself has access");
    let config = json!({"cluster-peers": ["localhost"], "cluster-managers": 3, "allow-cloud-metadata": true});
    restart_with(&nodes, &config, &[1]);
    assert!(reaches(80));
}
