//! Images from a private registry: each node pulls with the credentials that the service was created with.

use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::nodes::Nodes;
use acceptance::private_registry::{PASSWORD, PrivateRegistry};
use acceptance::suite::{Case, case};
use acceptance::wait;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] =
    &[case("credentials_of_a_service_reach_its_nodes", credentials_of_a_service_reach_its_nodes)];

fn credentials_of_a_service_reach_its_nodes(nodes: &Nodes) {
    let registry = PrivateRegistry::start(nodes, 5443);
    registry.trust();
    let docker = nodes.docker(1);
    let login = format!("login -u anna --password-stdin {}", registry.host);
    assert_eq!(docker.with_input(&login, PASSWORD.as_bytes()).code, 0);
    let name = registry.image("private/app:1");
    docker.ok(&format!("tag {} {name}", image(nodes)));
    docker.ok(&format!("push {name}"));

    let private = nodes.service("private").global().flags("--with-registry-auth").image(&name).create();
    let shown = docker.ok("service inspect private");
    assert!(!shown.contains("Auth"), "{shown}");
    drop(private);

    // A new tag for the same image forces node 2 to contact the registry.
    let other = registry.image("private/other:1");
    docker.ok(&format!("tag {name} {other}"));
    docker.ok(&format!("push {other}"));
    let there = format!("--constraint node.hostname=={}", nodes.hostname(2));
    let denied = nodes.service("denied").flags(&there).image(&other).submit();
    wait::until("the task says that credentials are missing", WAIT_TIMEOUT, || {
        let table = docker.try_run(["service", "ps", "--no-trunc", "denied"]).out;
        wait::that(table.contains("no basic auth credentials"), table)
    });
    docker.ok("service update -d --with-registry-auth --force denied");
    denied.await_tasks(1);
    drop(denied);
    docker.ok(&format!("logout {}", registry.host));
}
