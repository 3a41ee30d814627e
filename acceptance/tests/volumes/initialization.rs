//! Health checks of Swarm services while a task initializes or migrates its data.

use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case};
use acceptance::wait;
use serde_json::Value;

pub const CASES: &[Case<crate::applications::Fixture>] =
    &[case("a health check does not interrupt initialization or a migration", |it| {
        it.ensure_swarm();
        slow_start(&it.nodes);
    })];

fn slow_start(nodes: &Nodes) {
    let docker = nodes.docker(1);
    // Returns the container of the latest task, once that task is in `state` and is not `old`.
    let await_task = |state: &str, old: &str| {
        wait::until(state, WAIT_TIMEOUT, || {
            let tasks = docker.ok("service ps -q db");
            let latest = tasks.lines().next().ok_or_else(String::new)?;
            let task = docker.get(&format!("tasks/{latest}"))?;
            let text = |path: &str| task["Status"].pointer(path).and_then(Value::as_str).unwrap_or_default();
            let status = format!("{} {}", text("/State"), text("/GantryCondition"));
            let id = text("/ContainerStatus/ContainerID");
            wait::that(status.starts_with(state) && !id.is_empty() && id != old, status)
                .map(|()| id.to_owned())
        })
    };
    let become_healthy = |id: &str| {
        docker.ok(&format!("exec {id} touch /ready"));
        assert_eq!(await_task("running", ""), id);
    };
    let create = "service create -d --no-resolve-image --name db --mount src=data,dst=/data --restart-delay 0s \
                  --health-interval 100ms --health-retries 1 --health-cmd";
    docker.ok_args(&Vec::from_iter(create.split(' ').chain(["test -e /ready", "sample:1"])));
    let first = await_task("starting unhealthy", "");
    become_healthy(&first);

    docker.ok("tag sample:1 sample:2");
    docker.ok("service update -d --no-resolve-image --update-monitor 100ms --image sample:2 db");
    let second = await_task("starting unhealthy", &first);
    become_healthy(&second);
    let await_update = |state: &str| {
        wait::until(state, WAIT_TIMEOUT, || {
            let status = docker.ok("service inspect --format {{.UpdateStatus.State}} db");
            wait::that(status.starts_with(state), status)
        });
    };
    await_update("completed");

    // Swarm replaces a task that was healthy, and also its successors.
    docker.ok(&format!("exec {second} rm /ready"));
    wait::until("two tasks have failed", WAIT_TIMEOUT, || {
        let tasks = docker.ok("service ps --no-trunc db");
        wait::that(tasks.matches("Failed").count() >= 2, tasks)
    });
}
