//! Tests of the objects that an application owns, and of their removal by the managers.

use crate::applications::Fixture;
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Fixture>] = &[
    case("an object that someone else has created is a conflict, and nothing is created", foreign_objects),
    case("generated passwords go only with the volumes, and not while others use them", passwords),
    full("projects share a network with an explicit name", shared_network),
    full("configs that exceed one request are deployed and reloaded", large_configs),
];

/// Cases for three managers.
pub const CLUSTER_CASES: &[Case<Fixture>] =
    &[full("a removal outlives its client and the leader, and waits for a node that is down", killed)];

/// Returns the names of the cluster's networks, secrets and configs, and of node 1's volumes.
fn objects(fixture: &Fixture) -> String {
    let lists = ["network ls --filter name=_", "secret ls", "config ls", "volume ls"];
    let lists = lists.map(|list| fixture.gantry().ok(&format!("{list} --format {{{{.Name}}}}")));
    Vec::from_iter(lists.iter().flat_map(|list| list.lines()).filter(|name| !name.contains("gwbridge")))
        .join(" ")
}

fn foreign_objects(fixture: &Fixture) {
    let file = "services:
  web: {image: sample:1, configs: [page]}
configs:
  page: {content: ours}";
    fixture.ensure_swarm();
    fixture.write("compose.yaml", file);
    let planned = fixture.done(&["up", "--dry-run"]);
    let name = planned.lines().find_map(|line| line.strip_prefix("create config ")).expect("a config");
    let (docker, label) = (fixture.nodes.docker(1), "--label com.docker.stack.namespace=app");
    for (flags, content, cause) in [("", "ours", "belongs to"), (label, "theirs", "different content")] {
        assert_eq!(docker.with_input(&format!("config create {flags} {name} -"), content.as_bytes()).code, 0);
        let refused = fixture.try_up(file, &[]);
        let parts = ["compose.yaml:4:", "configs.page", cause];
        assert!(refused.code == 1 && parts.iter().all(|part| refused.err.contains(part)), "{refused:?}");
        assert_eq!(
            (objects(fixture), fixture.gantry().ok("resource ls -q application")),
            (name.into(), "".into())
        );
        docker.ok(&format!("config rm {name}"));
    }
    docker.ok("network create -d overlay app_default");
    assert!(fixture.try_up(file, &[]).err.contains("external: true"));
    fixture.done(&["down"]);
    docker.ok("network rm app_default");

    // `docker stack deploy` creates its objects like this.
    docker.ok(&format!("network create -d overlay {label} app_default"));
    assert_eq!(docker.with_input(&format!("config create {label} {name} -"), b"ours").code, 0);
    fixture.up(file);
    assert_eq!(docker.get(&format!("configs/{name}")).expect("the config")["GantryApplication"], "app");
    fixture.done(&["down"]);
    assert_eq!(objects(fixture), "");
}

fn passwords(fixture: &Fixture) {
    let file = "services:
  db: {image: sample:1, secrets: [password], volumes: ['data:/data']}
volumes: {data: {}}
secrets:
  password: {external: true, name: app_password, x-gantry: {generate: true}}
x-gantry: {url: 'db://app:{password}@db'}";
    let (gantry, password) = (fixture.gantry(), || fixture.exec("db", &["cat", "/run/secrets/password"]));
    fixture.ensure_swarm();
    gantry.ok("secret create app_password /etc/passwd");
    assert!(fixture.try_up(file, &[]).err.contains("secret app_password: it already exists"));
    gantry.ok("secret rm app_password");
    fixture.up(file);
    let first = password();
    let client = "name: client\nservices: {web: {image: sample:1, x-gantry: {addons: {URL: app}}}}";
    gantry.ok(&format!("up -f {}", fixture.write("client.yaml", client).display()));
    assert_eq!(
        gantry.ok("compose -p client exec -T web cat /run/gantry/env/URL"),
        format!("db://app:{first}@db")
    );

    for flags in
        [&["down", "--volumes"][..], &["down", "--volumes", "--dry-run"], &["down", "--volumes", "db"]]
    {
        let refused = fixture.compose(flags);
        assert!(refused.code == 1 && refused.err.contains("in use by service client_web"), "{refused:?}");
    }
    let kept = fixture.compose(&["down"]);
    assert!(kept.code == 0 && kept.err.contains("network app_default was not removed"), "{kept:?}");
    fixture.up(file);
    assert_eq!((password(), first.len()), (first.clone(), 64));
    // The client's first release still refers to the URL.
    let unbound = "name: client\nservices: {web: {image: sample:1}}";
    gantry.ok(&format!("up -f {}", fixture.write("client.yaml", unbound).display()));
    fixture.done(&["down", "--volumes"]);
    assert_eq!(gantry.ok("secret ls -q"), "");
    gantry.ok("down -p client");
    fixture.done(&["down"]);
    assert_eq!(objects(fixture), "");
    fixture.up(file);
    assert_ne!(password(), first);
}

fn shared_network(fixture: &Fixture) {
    let file = "services: {web: {image: sample:1, networks: [front]}}\nnetworks: {front: {name: our_proxy}}";
    fixture.up(file);
    let gantry = fixture.gantry();
    gantry.ok(&format!("up -p other -f {}", fixture.write("other.yaml", file).display()));
    assert!(
        fixture
            .compose(&["down"])
            .err
            .contains("our_proxy was not removed because it is in use by service other_web")
    );
    fixture.up(file);
    gantry.ok("down -p other");
    assert_eq!(objects(fixture), "our_proxy");
    fixture.done(&["down"]);
    assert_eq!(objects(fixture), "");
}

fn large_configs(fixture: &Fixture) {
    let write = |letter: &str| {
        (0..10).for_each(|number| drop(fixture.write(&format!("pages/{number}"), &letter.repeat(900_000))));
    };
    let file = |more: &str| {
        format!(
            "services: {{web: {{image: sample:1, configs: [pages], {more}}}}}\nconfigs: {{pages: {{file: pages}}}}"
        )
    };
    write("a");
    assert_eq!(fixture.try_up(&file("cap_add: [UNKNOWN]"), &[]).code, 1);
    assert_eq!(objects(fixture), "");
    fixture.up(&file(""));
    assert!(fixture.up(&file("")).contains("nothing has changed"));
    write("b");
    fixture.done(&["restart"]);
    assert_eq!(fixture.exec("web", &["head", "-c1", "/pages/9"]), "b");
    fixture.done(&["down"]);
    assert_eq!(objects(fixture), "");
}

fn killed(fixture: &Fixture) {
    let nodes = &fixture.nodes;
    let on = |number| {
        format!("deploy: {{placement: {{constraints: [node.hostname == {}]}}}}", nodes.hostname(number))
    };
    // The test decides when the containers stop.
    let slow = "command: sh -c 'until test -f /stop; do sleep 0.1; done', stop_signal: SIGCONT, stop_grace_period: 10m";
    let file = format!(
        "services:
  db: {{image: sample:1, volumes: ['data:/data'], secrets: [word], {slow}, {}}}
  slow: {{image: sample:1, {slow}, {}}}
volumes: {{data: {{}}}}
secrets: {{word: {{environment: PATH}}}}",
        on(1),
        on(2)
    );
    fixture.up(&file);
    let (cli, path) = (nodes.cli(3), nodes.path("app").join("compose.yaml").display().to_string());
    // The container may exit before the command does.
    let stop = |number, container| drop(nodes.docker(number).try_run(["exec", container, "touch", "/stop"]));
    let client = ChildGuard(vec![cli.spawn("down --volumes -p app")]);
    wait::until("the removal is accepted", WAIT_TIMEOUT, || {
        wait::that(cli.ok("service ls -q").is_empty(), "it is not")
    });
    drop(client);
    nodes.kill_daemon(1);
    stop(2, "app-slow-1");
    wait::until("the next leader removes the network and the secret", WAIT_TIMEOUT * 2, || {
        let left =
            ["secret ls -q", "network ls -q --filter name=app_"].map(|line| cli.try_run(line.split(' ')));
        wait::that(left.iter().all(|it| it.code == 0 && it.out.is_empty()), format!("{left:?}"))
    });
    let down = format!("node {} is down", nodes.hostname(1));
    let again = cli.fails("down --volumes -p app").err;
    assert!(again.contains(&down) && again.contains("volume app_data"), "{again}");
    nodes.import_quick_to_stop(3);
    let refused = cli.fails(&format!("up -f {path}")).err;
    assert!(refused.contains("removal of volume app_data waits for node"), "{refused}");
    cli.ok(&format!("up -f {path} --no-deps --scale slow=0 slow"));
    nodes.start_daemon(1);
    stop(1, "app-db-1");
    wait::until("the removal continues", WAIT_TIMEOUT * 2, || {
        let left = nodes.docker(1).ok("ps -aq") + &nodes.docker(1).ok("volume ls -q");
        wait::that(left.is_empty(), left)
    });
    assert_eq!(cli.ok("service ls --format {{.Name}}"), "app_slow");
    assert!(!cli.ok("network ls -q --filter name=app_default").is_empty());
}
