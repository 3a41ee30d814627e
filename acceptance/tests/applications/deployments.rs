//! Manager-driven deployments and their interaction with scale-to-zero and the Docker CLI.

use crate::applications::Fixture;
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::{http, wait};
use serde_json::{Value, json};

pub const CASES: &[Case<Fixture>] = &[
    case("a dry run shows old and new values, but no secret", dry_run),
    full("a service that is scaled to zero is deployed, verified and rolled back", scaled_to_zero),
    full("Docker's client does not undo a rollback", scale_after_rollback),
    full("a release and its image expire when a later one succeeds", expiry),
    full("docker stack deploy and gantry up take turns", stack_deploy),
    full("down waits for the containers of a stack that Docker deployed", down_of_stack),
    full("a waiting deployment does not get a config that replaced its own", replaced_config),
    full("a deployment through the API needs no labels, and can be rolled back", through_api),
    full("an external object is not found by a prefix of its id", external_names_are_exact),
];

/// Cases for three managers.
pub const CLUSTER_CASES: &[Case<Fixture>] =
    &[case("a deployment finishes after the client and the leader are killed", killed)];

fn killed(bench: &Fixture) {
    // The test controls when the first service becomes healthy.
    let text = "services:
  db:
    image: sample:1
    command: sleep 1000
    healthcheck: {test: test -f /ready, interval: 100ms, start_period: 10m, start_interval: 200ms}
    deploy: {placement: {constraints: [node.hostname == HOST]}}
  web:
    image: sample:1
    depends_on: {db: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.hostname == HOST]}}
";
    let nodes = &bench.nodes;
    let file = bench.write("compose.yaml", &text.replace("HOST", &nodes.hostname(2)));
    let client = ChildGuard(vec![bench.gantry().spawn(&format!("up -f {}", file.display()))]);
    wait::until("the first container runs", WAIT_TIMEOUT, || {
        wait::that(nodes.docker(2).ok("ps --format {{.Names}}") == "app-db-1", "it does not")
    });
    assert_eq!(nodes.docker(1).ok("node inspect --format {{.ManagerStatus.Leader}} self"), "true");
    assert_eq!(nodes.cli(3).ok("releases -p app --format {{.State}}"), "deploying");
    drop(client);
    nodes.kill_daemon(1);
    nodes.docker(2).ok("exec app-db-1 touch /ready");
    wait::until("the next leader finishes the deployment", WAIT_TIMEOUT, || {
        let answer = nodes.cli(3).try_run(["releases", "-p", "app", "--format", "{{.State}}"]);
        wait::that(answer.out.trim() == "current", answer.out + &answer.err)
    });
    assert_eq!(nodes.docker(2).ok("exec app-web-1 echo runs"), "runs");
    nodes.start_daemon(1);
}

fn replaced_config(bench: &Fixture) {
    let text = "services:
  db:
    image: sample:1
    command: sleep 1000
    healthcheck: {test: test -f /ready, interval: 100ms, start_period: 10m, start_interval: 200ms}
  web:
    image: sample:1
    depends_on: {db: {condition: service_healthy}}
    configs: [page]
configs: {page: {external: true}}
";
    bench.ensure_swarm();
    let (docker, file) = (bench.nodes.docker(1), bench.write("compose.yaml", text));
    let id = docker.ok("config create page /etc/passwd");
    let mut client = ChildGuard(vec![bench.gantry().spawn(&format!("up -f {}", file.display()))]);
    wait::until("the first container runs", WAIT_TIMEOUT, || {
        wait::that(docker.ok("ps --format {{.Names}}") == "app-db-1", "it does not")
    });
    assert!(docker.fails("config rm page").err.contains("needed for a rollback"));
    bench.gantry().ok("resource rm release app.release-1");
    docker.ok("config rm page");
    docker.ok("config create page /etc/passwd");
    docker.ok("exec app-db-1 touch /ready");
    let answer = acceptance::docker::answer(wait::finish(&mut client.0[0]).expect("the client ends"));
    assert!(answer.code == 1 && answer.err.contains(&format!("config not found: {id}")), "{answer:?}");
}

fn dry_run(bench: &Fixture) {
    let write = |version: u32| {
        bench.write("password", &format!("hunter{version}"));
        let environment = format!("[VERSION={version}, DB_PASSWORD=hunter{version}]");
        let service = format!(
            "{{image: sample:1, environment: {environment}, secrets: [db], mem_limit: {version}00m}}"
        );
        bench.write(
            "compose.yaml",
            &format!("services: {{web: {service}}}\nsecrets: {{db: {{file: password}}}}"),
        );
    };
    write(1);
    bench.done(&["up"]);
    write(2);
    let shown = bench.done(&["up", "--dry-run"]);
    let lines = [
        "environment.VERSION: 1 -> 2",
        "deploy.resources.limits.memory: 100m -> 200m",
        "environment.DB_PASSWORD: (hidden)",
    ];
    assert!(lines.iter().all(|line| shown.contains(line)) && !shown.contains("hunter"), "{shown}");
    bench.done(&["up"]);
    let back = bench.compose(&["rollback", "--dry-run"]);
    assert!(
        back.out.contains("roll back to release 1") && back.out.contains("environment.VERSION: 2 -> 1"),
        "{back:?}"
    );
    assert!(back.err.contains("service web will use an earlier version of the secret"), "{back:?}");
    assert_eq!(bench.done(&["releases", "-q"]), "2\n1");
    let secrets = bench.nodes.docker(1).ok("secret ls -q").replace('\n', " ");
    let refusal = bench.nodes.docker(1).fails(&format!("secret rm {secrets}")).err;
    assert!(refusal.contains("gantry resource rm release app.release-1"), "{refusal}");
    assert_eq!(
        bench.nodes.docker(1).ok("config ls -q"),
        "",
        "`docker config rm` cannot reach releases or the secret key"
    );
}

fn scaled_to_zero(bench: &Fixture) {
    let text = |more: &str| {
        let autoscale = "{min: 0, max: 1, at-once: 10, idle: 1s, calm: 1s}";
        format!(
            "services: {{web: {{image: sample:1, expose: ['80'], x-gantry: {{host: a.test, autoscale: {autoscale}}}, {more}}}}}"
        )
    };
    let docker = bench.nodes.docker(1);
    let asleep = || {
        wait::until("it is scaled to zero", WAIT_TIMEOUT, || {
            wait::that(docker.ok("ps -q").is_empty(), "it runs")
        })
    };
    bench.up(&text("user: root"));
    asleep();
    let told = bench.up(&text("user: root"));
    assert!(told.contains("web: up to date (scaled to zero)"), "{told}");
    let failed = bench.try_up(&text("command: ['false']"), &[]);
    assert!(failed.code == 1 && failed.err.contains("failed and was rolled back"), "{}", failed.err);
    asleep();
    docker.ok("service update -d --args false app_web");
    wait::until("an update by Docker's client is rolled back, too", WAIT_TIMEOUT, || {
        let seen = docker.ok("service inspect --format {{.UpdateStatus.State}}{{.Spec.TaskTemplate.ContainerSpec.Args}} app_web");
        wait::that(seen.starts_with("rollback_completed") && !seen.contains("false"), seen)
    });
    bench.up(&text("hostname: second"));
    asleep();
    bench.done(&["rollback"]);

    let stored = || {
        let spec = docker.get("services/app_web").expect("the service")["Spec"].clone();
        let is_stopped = spec["TaskTemplate"]["Placement"].to_string().contains("node.id==(stopped)");
        (spec["Mode"]["Replicated"]["Replicas"].as_u64(), is_stopped)
    };
    for start in ["start", "up"] {
        bench.done(&["stop"]);
        assert_eq!(stored(), (Some(0), true));
        bench.done(&[start]);
        // The API reports the autoscaler's replica count, which returns to zero after a second.
        assert!(!stored().1, "{start}");
    }
}

fn scale_after_rollback(bench: &Fixture) {
    for version in ["good", "bad"] {
        bench.write("Dockerfile", &format!("FROM sample:1\nRUN echo {version} > /version\n"));
        assert_eq!(bench.try_up("services: {web: {build: .}}", &["--build"]).code, 0);
    }
    bench.done(&["rollback"]);
    let docker = bench.nodes.docker(1);
    docker.ok("service scale app_web=2");
    docker.ok("service update --env-add A=b app_web");
    for container in ["app-web-1", "app-web-2"] {
        assert_eq!(docker.ok(&format!("exec {container} cat /version")), "good");
    }
}

fn expiry(bench: &Fixture) {
    let docker = bench.nodes.docker(1);
    let up =
        |more: &str| bench.try_up(&format!("services: {{web: {{build: ., {more}}}}}"), &["--build"]).code;
    bench.write("Dockerfile", "FROM sample:1\nLABEL first=1\n");
    assert_eq!(up("scale: 0"), 0);
    let is_kept = || {
        docker.ok("image prune -f");
        !docker.ok("images -aq --filter label=first").is_empty()
    };
    bench.write("Dockerfile", "FROM sample:1\n");
    for number in 2..=10 {
        assert_eq!(up(&format!("scale: 0, hostname: h{number}")), 0);
    }
    assert_eq!((up("command: ['/missing']"), is_kept()), (1, true));
    assert_eq!((up("scale: 0"), is_kept()), (0, false));
}

fn stack_deploy(bench: &Fixture) {
    bench.ensure_swarm();
    let docker = bench.nodes.docker(1);
    let await_privileged = |wanted: &str| {
        wait::until("one container runs", WAIT_TIMEOUT, || {
            let ids = docker.ok("ps -q");
            let seen = docker
                .try_run(["inspect", "--format", "{{.HostConfig.Privileged}}"].into_iter().chain(ids.lines()))
                .out;
            wait::that(seen.trim() == wanted, seen)
        });
    };
    let privileged = "services: {web: {image: sample:1, privileged: true}}";
    bench.up(privileged);
    let file =
        bench.write("stack.yaml", "version: '3'\nservices: {web: {image: 'sample:1'}}").display().to_string();
    let answer = docker.try_run(["stack", "deploy", "--resolve-image", "never", "-c", &file, "app"]);
    assert!(answer.code == 0 && answer.err.contains("will lose the settings"), "{answer:?}");
    await_privileged("false");
    bench.up(privileged);
    await_privileged("true");
}

fn down_of_stack(bench: &Fixture) {
    bench.ensure_swarm();
    let docker = bench.nodes.docker(1);
    // As PID 1, `sleep` ignores the stop signal, so its container outlives the service.
    let slow = "{image: 'sample:1', command: sleep 1000, stop_grace_period: 2s, networks: [host]}";
    let text =
        format!("version: '3.8'\nservices: {{a: {slow}, b: {slow}}}\nnetworks: {{host: {{external: true}}}}");
    let file = bench.write("stack.yaml", &text).display().to_string();
    docker.ok(&format!("stack deploy --resolve-image never -c {file} app"));
    wait::until("both containers run", WAIT_TIMEOUT, || {
        let ids = docker.ok("ps -q");
        wait::that(ids.lines().count() == 2, ids)
    });
    for (command, left) in [("down -p app app_a", 1), ("down -p app", 0)] {
        bench.gantry().ok(command);
        assert_eq!(docker.ok("ps -aq").lines().count(), left, "{command}");
    }
}

fn through_api(bench: &Fixture) {
    bench.ensure_swarm();
    let docker = bench.nodes.docker(1);
    let submit = |request: Value| docker.call("POST", "gantry/applications/app/deploy", &request);
    let request = |generation: u64, megabytes: u64| {
        let limits = json!({"MemoryBytes": megabytes << 20});
        let template = json!({"ContainerSpec": {"Image": "sample:1"}, "Resources": {"Limits": limits}});
        json!({"Generation": generation, "ReleaseSource": "test", "Services": {"web": {"Spec": {"TaskTemplate": template}}}})
    };
    let assert_limit = |megabytes: u64| {
        let service = docker.get("services/app_web").expect("the service");
        assert_eq!(service["Spec"]["TaskTemplate"]["Resources"]["Limits"]["MemoryBytes"], megabytes << 20);
    };
    for (generation, megabytes) in [(0, 100), (1, 200)] {
        submit(request(generation, megabytes)).expect("it is accepted");
        wait::until("the deployment succeeds", WAIT_TIMEOUT, || {
            let states = bench.gantry().ok("releases -p app --format {{.State}}");
            wait::that(states.starts_with("current"), states)
        });
        assert_limit(megabytes);
    }
    let mut misspelt = request(2, 300);
    misspelt["Services"]["web"]["DependOn"] = json!({"db": {"Condition": "healthy"}});
    let post = |action: &str, body: &Value| {
        http::request(
            docker.socket(),
            "POST",
            &format!("/gantry/applications/app/{action}"),
            &body.to_string(),
        )
    };
    let checked = post("check", &misspelt);
    assert!(checked.head.contains("fields without effect: Services.web.DependOn"), "{checked:?}");
    misspelt["Generation"] = 1.into();
    let refused = post("deploy", &misspelt);
    assert!(
        refused.json()["kind"] == "deployment-conflict" && refused.head.contains("DependOn"),
        "{refused:?}"
    );
    for (refused, reason) in [
        (request(1, 300), "is at generation 2"),
        (json!({"Generation": 2, "ReleaseSource": "typo", "Service": {}}), "at least one service"),
        (json!({"Generation": 2, "ReleaseSource": "x".repeat(4097)}), "at most 4096 bytes"),
    ] {
        let error = submit(refused).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    bench.gantry().ok("rollback -p app");
    assert_limit(100);
    docker.ok("service update -d --limit-memory 300m app_web");
    bench.gantry().ok("rollback -p app");
    assert_limit(100);
}

fn external_names_are_exact(bench: &Fixture) {
    bench.ensure_swarm();
    let docker = bench.nodes.docker(1);
    let word = bench.write("word", "secret").display().to_string();
    for (kind, create) in [
        ("network", "network create -d overlay shared".to_owned()),
        ("secret", format!("secret create shared {word}")),
        ("config", format!("config create shared {word}")),
    ] {
        let id = docker.ok(&create);
        let prefix = &id[..6];
        let up = |name: &str| {
            let file = format!(
                "services: {{web: {{image: 'sample:1', {kind}s: [x]}}}}\n{kind}s: {{x: {{name: '{name}', external: true}}}}"
            );
            let file = bench.write("external.yaml", &file).display().to_string();
            bench.gantry().try_run(["up", "--dry-run", "-p", "app", "-f", &file])
        };
        let answer = up(id.trim());
        assert_eq!(answer.code, i32::from(kind != "network"), "{answer:?}");
        let answer = up(prefix);
        assert!(answer.code == 1 && answer.err.contains(&format!("{kind} {prefix} not found")), "{answer:?}");

        let mut template = json!({"ContainerSpec": {"Image": "sample:1"}});
        match kind {
            "network" => template["Networks"] = json!([{"Target": prefix}]),
            "secret" => template["ContainerSpec"]["Secrets"] = json!([{"SecretName": prefix}]),
            _ => template["ContainerSpec"]["Configs"] = json!([{"ConfigName": prefix}]),
        }
        let request = json!({"Services": {"web": {"Spec": {"TaskTemplate": template}}}});
        let error = docker.call("POST", "gantry/applications/app/deploy", &request).unwrap_err();
        assert!(error.contains("not found") && error.contains(prefix), "{error}");
        docker.ok(&format!("{kind} rm shared"));
    }
}
