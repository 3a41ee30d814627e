//! Shared helpers for multi-node tests: pushing the sample image, waiting for services and counting
//! responding tasks.

use crate::nodes::{IMAGE, Nodes};
use crate::wait;
use std::collections::BTreeSet;
use std::time::Duration;

/// Long enough to schedule a task, pull its image and start it on a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a cluster with the sample image in its registry, under the name that [`image`] returns.
pub fn up_with_image(count: usize) -> Nodes {
    with_image(Nodes::up(count))
}

/// Pushes the sample image to the registry of a cluster.
pub fn with_image(nodes: Nodes) -> Nodes {
    nodes.import_quick_to_stop(1);
    let docker = nodes.docker(1);
    docker.ok(&format!("tag {IMAGE} {}", image(&nodes)));
    docker.ok(&format!("push {}", image(&nodes)));
    nodes
}

/// Returns the sample image's reference in the cluster registry.
pub fn image(nodes: &Nodes) -> String {
    format!("{}/sample:1", nodes.registry())
}

/// Waits until `service ls` on node `number` shows `count` running tasks for the service.
pub fn running(nodes: &Nodes, number: usize, service: &str, count: usize) {
    wait::until(&format!("{count} tasks of {service} run"), WAIT_TIMEOUT, || {
        let line = nodes.docker(number).ok_args(&[
            "service",
            "ls",
            "--filter",
            &format!("name={service}"),
            "--format",
            "{{.Replicas}}",
        ]);
        let table = || nodes.docker(number).try_run(["service", "ps", "--no-trunc", service]).out;
        if line.split(' ').next() == Some(&format!("{count}/{count}")) {
            Ok(())
        } else {
            Err(format!("{line}\n{}", table()))
        }
    });
}

/// Returns the distinct `key=…` values in the sample server's responses.
pub fn values(answers: &str, key: &str) -> BTreeSet<String> {
    let prefix = format!("{key}=");
    answers.split_whitespace().filter_map(|w| w.strip_prefix(&prefix)).map(str::to_owned).collect()
}

/// Removes a service and waits until its containers are removed from all reachable nodes.
pub fn remove(nodes: &Nodes, service: &str) {
    nodes.docker(1).ok(&format!("service rm {service}"));
    for docker in nodes.all() {
        wait::until(&format!("the containers of {service} are gone"), WAIT_TIMEOUT, || {
            let left = docker.try_run([
                "ps",
                "-aq",
                "--filter",
                &format!("label=com.docker.swarm.service.name={service}"),
            ]);
            wait::that(left.code != 0 || left.out.trim().is_empty(), left.out)
        });
    }
}
