//! `gantry status` and `gantry alert`.

use acceptance::cluster::image;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, full};
use acceptance::wait;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("status names a service that runs out of memory, and is clean afterwards", out_of_memory),
    full("a manager lists the alerts of other nodes", other_nodes),
    full("a silence mutes the alert of a worker until it is removed or expires", silences),
    full("status never succeeds on a manager without a leader", no_leader),
];

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the status of node 1 is complete and has no critical alert. The machine's disk may raise
/// warnings.
fn await_healthy(nodes: &Nodes, summary: &str) {
    wait::until("the status is clean", WAIT_TIMEOUT, || {
        let status = nodes.gantry(1, &["status"]);
        wait::that(status.code <= 1 && status.out.contains(summary), status.out + &status.err)
    });
}

fn out_of_memory(nodes: &Nodes) {
    let _once = nodes.service("once").flags("--restart-condition none").runs("true").submit();
    await_healthy(nodes, "3/3 nodes ready, 1/1 services ready");
    let greedy = nodes
        .service("greedy")
        .flags("--limit-memory 16m --restart-delay 1s")
        .runs_script("x=$(yes)")
        .submit();
    let expected = [
        "CRITICAL TaskFails: greedy",
        "restarts in the last 10 minutes: ",
        "non-zero exit (137): out of memory (limit 16 MiB)",
        "the service's first failure, run `gantry service logs --tail 50 ",
    ];
    wait::until("the status names the service", WAIT_TIMEOUT, || {
        let status = nodes.gantry(1, &["status"]);
        wait::that(status.code == 2 && expected.iter().all(|part| status.out.contains(part)), status.out)
    });
    drop(greedy);
    await_healthy(nodes, "1/1 services ready");
}

fn other_nodes(nodes: &Nodes) {
    let flags = "--name sick --health-cmd false --health-interval 200ms --health-retries 1";
    nodes.docker(2).ok(&format!("run -d {flags} {}", image(nodes)));
    wait::until("node 1 lists the alert of node 2", WAIT_TIMEOUT, || {
        let listed = nodes.gantry(1, &["alert", "ls", "--format", "{{.ID}} {{.Node}} {{.Advice}}"]).out;
        let is_expected = |line: &str| {
            line.starts_with("ContainerUnhealthy/sick node2 ")
                && line.contains("`gantry --node node2 inspect")
        };
        wait::that(listed.lines().any(is_expected), listed)
    });
    assert!(nodes.cli(1).ok("alert ls -q").lines().any(|line| line == "ContainerUnhealthy/sick"));
    nodes.docker(2).ok("rm -f sick");
}

fn silences(nodes: &Nodes) {
    let gantry = nodes.cli(1);
    gantry.ok(&format!("node demote {}", nodes.hostname(3)));
    let flags = "--name broken --restart always";
    nodes.docker(3).ok(&format!("run -d {flags} {} sh -c false", image(nodes)));
    let await_state = |node: usize, state: &str| {
        wait::until(&format!("the alert is {state} on node {node}"), WAIT_TIMEOUT, || {
            let listed = nodes.gantry(node, &["alert", "ls", "--format", "{{.ID}} {{.State}}"]).out;
            wait::that(listed.contains(&format!("ContainerFails/broken {state}")), listed)
        });
    };
    await_state(1, "firing");
    let id = gantry.ok("alert silence ContainerFails/broken --comment known");
    let listed = gantry.ok("alert silence ls --format {{.ID}}:{{.Matcher}}:{{.CreatedBy}}:{{.Comment}}");
    assert_eq!(listed, format!("{id}:ContainerFails/broken:root:known"));
    await_healthy(nodes, " 1 silenced. ");
    await_state(3, "silenced");
    gantry.ok(&format!("alert silence rm {id}"));
    await_state(1, "firing");
    gantry.ok("alert silence ContainerFails --duration 5s");
    wait::until("the expired silence is removed", WAIT_TIMEOUT, || {
        let listed = gantry.ok("alert silence ls -q");
        wait::that(listed.is_empty(), listed)
    });
    await_state(3, "firing");
    nodes.docker(3).ok("rm -f broken");
}

fn no_leader(nodes: &Nodes) {
    await_healthy(nodes, "3/3 nodes ready");
    nodes.kill_daemon(2);
    nodes.kill_daemon(3);
    wait::until("the status names the missing leader", WAIT_TIMEOUT, || {
        let status = nodes.gantry(1, &["status"]);
        assert!(matches!(status.code, 2 | 3), "{status:?}");
        wait::that(status.code == 2 && status.out.contains("CRITICAL NoLeader"), status.out)
    });
    assert_eq!(nodes.gantry(2, &["status"]).code, 3, "its daemon does not run");
    nodes.start_daemon(2);
    nodes.start_daemon(3);
    await_healthy(nodes, "3/3 nodes ready");
}
