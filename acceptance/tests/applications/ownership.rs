//! Tests of the objects that an application owns, and of their removal by the managers.

use crate::applications::Fixture;
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Fixture>] = &[
    case("an object that someone else has created is a conflict, and nothing is created", foreign_objects),
    case("generated passwords go only with the volumes, and not while others use them", passwords),
    full("a volume that someone else has created is neither taken nor removed", foreign_volumes),
    full("--exit-code-from leaves running services alone, also if it is refused", exit_condition),
    full("projects share a network with an explicit name", shared_network),
    full("configs that exceed one request are deployed and reloaded", large_configs),
];

/// Cases for three managers.
pub const CLUSTER_CASES: &[Case<Fixture>] = &[
    full("a removal outlives its client and the leader, and waits for a node that is down", killed),
    full("a purge removes the data that was set aside, also on a node that was down", purge),
    full("another application's volume on another node is a conflict", foreign_volume_elsewhere),
    full("a rollback outlives its client and the leader", |it| killed_during(it, "rollback 1")),
    full("a restart outlives its client and the leader", |it| killed_during(it, "restart")),
    full("a start outlives its client and the leader", |it| killed_during(it, "start")),
    full("a stop outlives its client and the leader", killed_during_stop),
];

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

fn foreign_volumes(fixture: &Fixture) {
    let file = |key: &str, more: &str| {
        let text = format!(
            "services:
  db: {{image: sample:1, secrets: [password], volumes: ['{key}:/data']}}
volumes: {{{key}: {{{more}}}}}
secrets: {{password: {{external: true, name: {key}-password, x-gantry: {{generate: true}}}}}}"
        );
        fixture.write("other.yaml", &text).display().to_string()
    };
    let gantry = fixture.gantry();
    gantry.ok(&format!("up -p a -f {}", file("b_data", "")));
    gantry.ok("down -p a");
    let before = objects(fixture);
    let refused = gantry.fails(&format!("up -p a_b -f {}", file("data", ""))).err;
    assert!(refused.contains("volume a_b_data already exists, and belongs to another"), "{refused}");
    assert_eq!(objects(fixture), before);
    let refused = gantry.fails(&format!("compose -p a_b -f {} run --rm -T db true", file("data", ""))).err;
    assert!(refused.contains("belongs to another application"), "{refused}");
    // The managers cannot know that the container never ran, so they keep its password and say why.
    let kept = gantry.try_run(["down", "--volumes", "-p", "a_b"]);
    let warning = "data-password was not removed because it is in use by volume a_b_data";
    assert!(kept.code == 0 && kept.err.contains(warning), "{kept:?}");
    gantry.ok("secret rm data-password");

    // A volume that was created by hand keeps its password, also after the services are gone.
    gantry.ok("volume create by-hand");
    gantry.ok(&format!("up -p h -f {}", file("kept", "name: by-hand")));
    gantry.ok("down -p h");
    assert!(gantry.ok("down --volumes --dry-run -p h").contains("keep   secret kept-password"));
    gantry.ok("down --volumes -p h");
    gantry.ok("secret inspect kept-password");
    // Only a one-off container mounts this volume.
    gantry.ok("volume create r_once");
    gantry.ok(&format!("compose -p r -f {} run --rm -T db true", file("once", "")));
    gantry.ok("down --volumes -p r");
    gantry.ok("secret inspect once-password");

    // An explicit name shares the volume. Its data stays, and so does the password for that data.
    gantry.ok(&format!("up -p c -f {}", file("data", "name: a_b_data")));
    let kept = gantry.try_run(["down", "--volumes", "-p", "c"]);
    let parts =
        ["a_b_data was not removed because the application did not create it", "data-password was not"];
    assert!(kept.code == 0 && parts.iter().all(|part| kept.err.contains(part)), "{kept:?}");

    let empty = serde_json::json!({"Services": [], "Volumes": "all"});
    let error = fixture.nodes.docker(1).call("POST", "gantry/applications/a/down", &empty).unwrap_err();
    assert!(format!("{error:?}").contains("expected at least one service"), "{error:?}");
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
    let restarted = fixture.compose(&["restart"]);
    assert!(
        restarted.code == 0 && restarted.err.contains("using the current content of the file"),
        "{restarted:?}"
    );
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

fn purge(fixture: &Fixture) {
    let nodes = &fixture.nodes;
    let place = format!("deploy: {{placement: {{constraints: [node.hostname == {}]}}}}", nodes.hostname(3));
    for version in [1, 2] {
        fixture.up(&format!(
            "x-gantry: {{snapshot: true}}
services: {{db: {{image: sample:1, volumes: ['data:/data'], environment: [V={version}], {place}}}}}
volumes: {{data: {{}}}}"
        ));
    }
    fixture.done(&["rollback", "--with-data", "--yes"]);
    assert!(nodes.docker(3).ok("volume ls -q").contains("app_data.replaced-"));
    nodes.kill_daemon(3);
    wait::until("the node is down", WAIT_TIMEOUT * 2, || {
        let all = nodes.docker(1).try_run(["node", "ls"]).out;
        wait::that(all.contains("Down"), all)
    });
    let request = serde_json::json!({"Volumes": "all", "Purge": true});
    nodes.docker(1).call("POST", "gantry/applications/app/down", &request).expect("start the removal");
    nodes.start_daemon(3);
    wait::until("the volumes are gone", WAIT_TIMEOUT * 2, || {
        let left = nodes.docker(3).ok("volume ls -q");
        wait::that(!left.lines().any(|it| it == "app_data" || it.contains(".replaced-")), left)
    });
}

fn foreign_volume_elsewhere(fixture: &Fixture) {
    let file = |key: &str, more: &str| {
        let text = format!(
            "services: {{db: {{image: sample:1, volumes: ['{key}:/data'], {more}}}}}\nvolumes: {{{key}: {{}}}}"
        );
        fixture.write("other.yaml", &text).display().to_string()
    };
    let placed =
        format!("deploy: {{placement: {{constraints: [node.hostname == {}]}}}}", fixture.nodes.hostname(2));
    fixture.gantry().ok(&format!("up -p a -f {}", file("b_data", &placed)));
    let refused = fixture.gantry().fails(&format!("up -p a_b -f {}", file("data", ""))).err;
    assert!(refused.contains("belongs to another application"), "{refused}");
    assert_eq!(fixture.gantry().ok("resource ls -q application"), "a");
}

fn exit_condition(fixture: &Fixture) {
    let file = |port: u16| {
        format!(
            "services:\n  db: {{image: sample:1}}\n  test: {{image: sample:1, command: 'true', ports: ['{port}:80'], profiles: [test]}}"
        )
    };
    fixture.up(&file(2377));
    let before = fixture.gantry().ok("ps -q");
    let flags = ["--exit-code-from", "test", "test"];
    assert_eq!([2377, 8080].map(|port| fixture.try_up(&file(port), &flags).code), [1, 0]);
    assert_eq!(fixture.try_up(&file(8080), &["--abort-on-container-exit", "test"]).code, 0);
    let failing = format!("{}\n  lint: {{image: sample:1, command: 'false', profiles: [test]}}", file(8080));
    let failed = fixture.try_up(&failing, &["--abort-on-container-exit", "test", "lint"]);
    assert_eq!(failed.code, 1, "{failed:?}");
    assert_eq!(fixture.gantry().ok("ps -q"), before);
}

/// Deploys `db` and `web` on node 2. `db` becomes healthy while the volume has the file `ready`, and `web`
/// stops only while it has the file `stop`.
fn deploy_pair(fixture: &Fixture, version: u32) {
    let node = fixture.nodes.hostname(2);
    fixture.up(&format!(
        "x-common: &common
  image: sample:1
  environment: {{VERSION: {version}}}
  volumes: ['flags:/flags']
  deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}
services:
  db:
    <<: *common
    healthcheck: {{test: test -f /flags/ready, interval: 100ms, start_period: 10m, start_interval: 200ms}}
  web:
    <<: *common
    command: sh -c 'trap \"until test -f /flags/stop; do sleep 0.1; done; exit\" TERM; sleep 1000 & wait'
    stop_signal: SIGTERM
    stop_grace_period: 10m
    depends_on: {{db: {{condition: service_healthy}}}}
volumes: {{flags: {{external: true}}}}"
    ));
}

fn set_flags(fixture: &Fixture, command: &str) {
    fixture.nodes.docker(2).ok(&format!("run --rm -v flags:/flags -w /flags sample:1 {command}"));
}

/// Starts `command`, and kills the client and the leader once the managers have accepted it. `release` then
/// lets the deployment go on, and the next leader must finish it.
fn kill_during(fixture: &Fixture, command: &str, release: &str) {
    let (nodes, cli) = (&fixture.nodes, fixture.nodes.cli(3));
    let has_state = |wanted: &str| {
        let status = nodes.docker(3).get("gantry/applications/app");
        let state =
            status.as_ref().ok().and_then(|it| it["Deployments"].as_array()?.last()?["State"].as_str());
        wait::that(state == Some(wanted), format!("{status:?}"))
    };
    assert_eq!(nodes.docker(1).ok("node inspect --format {{.ManagerStatus.Leader}} self"), "true");
    let client = ChildGuard(vec![cli.spawn(&format!("compose -p app {command}"))]);
    wait::until("the deployment is accepted", WAIT_TIMEOUT, || has_state("running"));
    drop(client);
    nodes.kill_daemon(1);
    set_flags(fixture, release);
    wait::until("the next leader finishes the deployment", WAIT_TIMEOUT * 2, || has_state("succeeded"));
    nodes.start_daemon(1);
}

fn killed_during(fixture: &Fixture, command: &str) {
    let docker = fixture.nodes.docker(2);
    fixture.nodes.import_quick_to_stop(2);
    set_flags(fixture, "touch ready stop");
    (1..=2).for_each(|version| deploy_pair(fixture, version));
    let runs = |names: &str| docker.ok(&format!("inspect --format {{{{.State.StartedAt}}}} {names}"));
    let before = runs("app-db-1 app-web-1");
    if command == "start" {
        fixture.done(&["stop"]);
    }
    set_flags(fixture, "rm ready");
    kill_during(fixture, command, "touch ready");
    let version = if command.starts_with("rollback") { "1" } else { "2" };
    for name in ["app-db-1", "app-web-1"] {
        assert_eq!(docker.ok_args(&["exec", name, "sh", "-c", "echo $VERSION"]), version);
        assert!(!before.contains(&runs(name)), "{name} has not started again");
    }
}

fn killed_during_stop(fixture: &Fixture) {
    fixture.nodes.import_quick_to_stop(2);
    set_flags(fixture, "touch ready");
    deploy_pair(fixture, 1);
    kill_during(fixture, "stop", "touch stop");
    assert_eq!(fixture.nodes.docker(2).ok("ps -q"), "");
}
