//! Requests for a service that has no ready task.

use super::ask;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::request::get_within;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::time::Duration;

pub const CASES: &[Case<Nodes>] = &[
    case("the wait timeout is configurable, and the response names it", configured),
    full("a request waits for a service that scales up from zero and starts slowly", slow_start),
    full("a locked node rejects at once the requests that need its daemon", locked),
];

const SCALES_TO_ZERO: &str = "--label gantry.scale.min=0 --label gantry.scale.max=1 \
                              --label gantry.scale.idle=2s --label gantry.scale.calm=1s \
                              --stop-grace-period 1s";

/// Starts a swarm of one node.
pub fn up() -> Nodes {
    let nodes = Nodes::up(1);
    nodes.import_quick_to_stop(1);
    nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    nodes
}

/// Creates a service whose hostname is its name.
fn create(nodes: &Nodes, name: &str, flags: &str, script: &str) {
    let line = format!(
        "service create -d --no-resolve-image --name {name} --label gantry.http.host={name} {flags} \
         --entrypoint sh {IMAGE} -c"
    );
    nodes.docker(1).ok_args(&Vec::from_iter(line.split_whitespace().chain([script])));
}

fn get(nodes: &Nodes, host: &str, seconds: u64) -> Result<String, String> {
    get_within(Duration::from_secs(seconds), &format!("{}:80", nodes.address(1)), host, "")
}

fn await_zero(nodes: &Nodes, name: &str) {
    wait::until("the service has scaled to zero", WAIT_TIMEOUT, || {
        let scale = nodes.docker(1).inspect(name)["GantryScale"].clone();
        let containers = nodes.docker(1).ok(&format!("ps -q --filter name={name}"));
        wait::that(scale["Replicas"] == 0 && containers.is_empty(), format!("{scale} {containers}"))
    });
}

fn configured(nodes: &Nodes) {
    for (name, replicas, reason) in
        [("deaf", 1, "listens on port 80"), ("empty", 0, "has no available tasks")]
    {
        create(
            nodes,
            name,
            &format!("--replicas {replicas} --label gantry.http.wait-timeout=1s"),
            "sleep 600",
        );
        wait::until("the request times out", WAIT_TIMEOUT, || {
            let error = get(nodes, name, 10).expect_err("no task responds");
            wait::that(error.contains(&format!("{reason} after 1s")) && error.contains("wait-timeout"), error)
        });
    }
}

fn slow_start(nodes: &Nodes) {
    create(nodes, "slow", SCALES_TO_ZERO, "sleep 20; exec /sample-server");
    await_zero(nodes, "slow");
    get(nodes, "slow", 90).expect("the first request succeeds");
}

fn locked(nodes: &Nodes) {
    create(nodes, "web", "", "exec /sample-server");
    create(nodes, "idle", SCALES_TO_ZERO, "exec /sample-server");
    create(nodes, "function", "--label gantry.function=stdio", "echo hello");
    let await_responses = || {
        for host in ["web", "idle", "function"] {
            wait::until(&format!("{host} responds"), WAIT_TIMEOUT, || get(nodes, host, 30));
        }
    };
    let docker = nodes.docker(1);
    docker.ok("swarm update --autolock=true");
    let key = docker.ok("swarm unlock-key -q");
    await_responses();
    await_zero(nodes, "idle");
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    ask(nodes, 1, "web", "").expect("running tasks still respond");
    for host in ["function", "idle"] {
        let error = get(nodes, host, 5).expect_err("the swarm is locked");
        assert!(error.contains("503") && error.contains("gantry swarm unlock"), "{error}");
    }
    assert_eq!(docker.with_input("swarm unlock", format!("{key}\n").as_bytes()).code, 0);
    await_responses();
}
