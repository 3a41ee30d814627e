//! Undocumented dockerd behavior that scripts and Compose files rely on.

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, full};
use std::os::unix::fs::chown;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("variables_without_a_value_are_dropped", variables_without_a_value_are_dropped),
    full("copied_files_keep_the_numbers_of_their_owners", copied_files_keep_the_numbers_of_their_owners),
    full("the_runtime_is_also_called_runc", the_runtime_is_also_called_runc),
    full("images_of_one_second_have_an_order", images_of_one_second_have_an_order),
    full("a_created_container_joins_a_network_anew", a_created_container_joins_a_network_anew),
];

fn variables_without_a_value_are_dropped(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name vars -e KEPT=1 -e GONE=1 {IMAGE} sleep 300"));
    let seen = docker.ok("exec -e GONE -e GANTRY_NOT_SET_HERE vars env");
    assert!(seen.lines().any(|line| line == "KEPT=1"), "{seen}");
    assert!(!seen.contains("GONE") && !seen.contains("NOT_SET"), "{seen}");
    docker.ok("rm -f vars");
}

fn copied_files_keep_the_numbers_of_their_owners(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let source = nodes.path("owned");
    std::fs::write(&source, "x").unwrap_or_else(|e| panic!("write: {e}"));
    chown(&source, Some(1234), Some(2345)).unwrap_or_else(|e| panic!("chown: {e}"));
    docker.ok(&format!("run -d --name box -u 1000:1000 {IMAGE} sleep 300"));
    docker.ok(&format!("cp {} box:/tmp/as-it-is", source.display()));
    docker.ok(&format!("cp -a {} box:/tmp/the-users", source.display()));
    assert_eq!(docker.ok_args(&["exec", "box", "stat", "-c", "%u:%g", "/tmp/as-it-is"]), "1234:2345");
    assert_eq!(docker.ok_args(&["exec", "box", "stat", "-c", "%u:%g", "/tmp/the-users"]), "1000:1000");
    docker.ok("rm -f box");
}

fn the_runtime_is_also_called_runc(nodes: &Nodes) {
    let docker = nodes.docker(1);
    for name in ["runc", "io.containerd.runc.v2"] {
        assert_eq!(docker.ok(&format!("run --rm --runtime {name} {IMAGE} echo {name}")), name);
    }
    let other = docker.fails(&format!("run --rm --runtime nothing-such {IMAGE} true"));
    assert!(other.err.contains("unknown or invalid runtime name: nothing-such"), "{}", other.err);
}

fn images_of_one_second_have_an_order(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("create --name source {IMAGE}"));
    for name in ["first", "second", "third"] {
        docker.ok(&format!("commit source ordered:{name}"));
    }
    let list = |filter: &str| docker.ok(&format!("images -q --no-trunc --filter {filter} ordered"));
    let id =
        |name: &str| docker.inspect(&format!("ordered:{name}"))["Id"].as_str().unwrap_or_default().to_owned();
    assert_eq!(list("since=ordered:second"), id("third"));
    assert_eq!(list("before=ordered:second"), id("first"));
    docker.ok("rm source");
    docker.ok("rmi ordered:first ordered:second ordered:third");
}

fn a_created_container_joins_a_network_anew(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create --subnet 10.211.7.0/24 again");
    docker.ok(&format!("create --name joiner --network again {IMAGE} sleep 300"));
    docker.ok("network connect --ip 10.211.7.77 --alias other again joiner");
    docker.ok("start joiner");
    assert_eq!(docker.inspect("joiner")["NetworkSettings"]["Networks"]["again"]["IPAddress"], "10.211.7.77");
    let twice = docker.fails("network connect again joiner");
    assert!(twice.err.contains("already exists in network again"), "{}", twice.err);
    docker.ok("rm -f joiner");
    docker.ok("network rm again");
}
