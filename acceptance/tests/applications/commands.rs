//! The standard `docker compose` subcommands, across all nodes.

use crate::applications::Fixture;
use acceptance::docker::answer;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::Value;
use std::time::{Duration, Instant};

pub const CASES: &[Case<Fixture>] = &[
    full("services are made, started and removed one by one", step_by_step),
    full("events and statistics come from all nodes", events_and_statistics),
    case("the end of a container is waited for", waits),
    full("a test run ends with the status of its tests, and stops the rest", test_run),
    full("one container becomes an image and an archive", one_container),
    full("containers end as soon as the user says", impatience),
    case("one service is removed with its volumes, and the rest runs on", one_service),
    full("volumes without names begin anew when asked", renewal),
    full("anonymous volumes are renewed for the services that share them too", shared_renewal),
    full("output is shown until it is interrupted, and the application runs on", attached),
    full("what a flag can't do is refused, and nothing changes", refusals),
    full("a command runs under the names of its service", aliases),
];

/// Two services, one of which has two replicas and an anonymous volume.
const TWO_SERVICES: &str = "services:
  a: {image: sample:1, command: [sleep, '1000'], volumes: [/kept, 'data:/data'], scale: 2}
  b: {image: sample:1, command: [sleep, '1000']}
volumes: {data: {}}
";

fn step_by_step(bench: &Fixture) {
    bench.write("compose.yaml", TWO_SERVICES);
    let running = || {
        let mut names: Vec<String> =
            bench.done(&["ps", "--format", "{{.Name}}"]).lines().map(str::to_owned).collect();
        names.sort();
        names.join(" ")
    };
    bench.done(&["create"]);
    assert_eq!(running(), "", "nothing runs yet");
    bench.done(&["start"]);
    assert_eq!(running(), "app-a-1 app-a-2 app-b-1", "as many as the file says");
    let volumes = bench.done(&["volumes", "-q"]);
    assert_eq!(volumes.lines().count(), 3, "{volumes}");
    assert_eq!(bench.done(&["volumes", "-q", "b"]), "");
    let told = bench.compose(&["rm", "-f"]);
    assert!(told.code == 0 && told.err.contains("no stopped services"), "{}", told.err);
    bench.done(&["stop", "a"]);
    bench.done(&["rm", "-f", "-v"]);
    assert_eq!(running(), "app-b-1", "what runs stays");
    assert_eq!(bench.done(&["volumes", "-q"]), "app_data", "what has a name stays");
    assert_ne!(bench.compose(&["start", "a"]).code, 0, "it is gone");
    bench.done(&["rm", "-fs", "b"]);
    assert_eq!(bench.nodes.docker(1).ok("service ls -q"), "");
    bench.up(TWO_SERVICES);
    assert_eq!(running(), "app-a-1 app-a-2 app-b-1");
    let of_b = || bench.nodes.docker(1).ok("ps -q --filter name=app-b-1");
    let old = of_b();
    let other = TWO_SERVICES
        .replace("'1000']}\nvolumes", "'2000']}\n  c: {image: sample:1, command: [sleep, '1000']}\nvolumes");
    bench.write("compose.yaml", &other);
    bench.done(&["up", "--no-recreate"]);
    assert_eq!(
        (running().as_str(), of_b()),
        ("app-a-1 app-a-2 app-b-1 app-c-1", old),
        "only what is missing is made"
    );
}

fn events_and_statistics(bench: &Fixture) {
    bench.up(TWO_SERVICES);
    let used = bench.done(&["stats", "--no-stream", "--format", "{{.Name}} {{.PIDs}}"]);
    let mut used: Vec<&str> = used.lines().collect();
    used.sort_unstable();
    assert_eq!(used, ["app-a-1 1", "app-a-2 1", "app-b-1 1"]);
    bench.done(&["kill", "b"]);
    let told = || {
        let told = bench.done(&["events", "--json", "--since", "5m", "--until", "0s", "b"]);
        let events =
            told.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{line}: {e}")));
        events.collect::<Vec<Value>>()
    };
    wait::until("the end of the container is told", Duration::from_secs(10), || {
        let events = told();
        assert!(
            events.iter().all(|event| event["service"] == "b" && event["type"] == "container"),
            "{events:?}"
        );
        let has = |action: &str| events.iter().any(|event| event["action"] == action);
        wait::that(has("start") && has("die"), format!("{events:?}"))
    });
    let line = bench.done(&["events", "--since", "5m", "--until", "0s", "a"]);
    assert!(line.contains(" container start ") && line.contains("name=app-a-2"), "{line}");
    assert!(!line.contains("com.docker.compose"), "{line}");
}

fn waits(bench: &Fixture) {
    let program = "while [ ! -e /end ]; do sleep 0.1; done; exit 3";
    bench.up(&format!("services: {{a: {{image: sample:1, command: [sh, -c, '{program}'], restart: 'no'}}}}"));
    let file = bench.nodes.path("app").join("compose.yaml").display().to_string();
    let mut waiting = bench.gantry().spawn(&format!("compose -f {file} wait --down-project a"));
    // The container may exit before the exec returns.
    bench.compose(&["exec", "-T", "a", "touch", "/end"]);
    let ended = answer(wait::finish(&mut waiting).unwrap_or_else(|e| panic!("wait for the client: {e}")));
    assert!(
        ended.code == 3 && ended.out.contains("exited with status code 3"),
        "{} {}",
        ended.out,
        ended.err
    );
    assert_eq!(bench.nodes.docker(1).ok("service ls -q"), "", "the application is gone");
}

fn test_run(bench: &Fixture) {
    let text = |command: &str| {
        format!(
            "services:
  db: {{image: sample:1, healthcheck: {{test: 'true', interval: 300ms}}}}
  seed: {{image: sample:1, command: ['true'], depends_on: {{db: {{condition: service_healthy}}}}}}
  tests:
    build: {{dockerfile_inline: 'FROM sample:1'}}
    command: [sh, -c, '{command}']
    depends_on: {{seed: {{condition: service_completed_successfully}}}}
"
        )
    };
    for (command, code) in [("echo all 7 tests pass", 0), ("sleep 1; echo 1 test fails; exit 6", 6)] {
        let answer = bench.try_up(&text(command), &["--exit-code-from", "tests"]);
        assert_eq!(answer.code, code, "{}{}", answer.out, answer.err);
        let said = command.split("echo ").nth(1).and_then(|rest| rest.split(';').next()).unwrap_or_default();
        assert_eq!(answer.out.matches(said).count(), 1, "{}", answer.out);
        assert!(answer.out.contains("tests-1"), "{}", answer.out);
        assert_eq!(bench.done(&["ps", "-q"]), "", "the rest is stopped");
    }
    let answer = bench.try_up(&text("exit 5"), &["--abort-on-container-exit"]);
    assert_eq!(answer.code, 5, "{}{}", answer.out, answer.err);
    bench.done(&["down", "--rmi", "local"]);
    let images = bench.nodes.docker(1).ok("images --format {{.Repository}}");
    assert!(images.contains("sample") && !images.contains("app-tests"), "{images}");
}

fn one_container(bench: &Fixture) {
    bench.up(TWO_SERVICES);
    let place = bench.compose(&["exec", "-T", "--index", "2", "a", "touch", "/mine"]);
    assert_eq!(place.code, 0, "{}", place.err);
    let archive = bench.nodes.path("app").join("files.tar").display().to_string();
    bench.done(&["export", "--index", "2", "-o", &archive, "a"]);
    let listed = wait::output(std::process::Command::new("tar").args(["-tf", &archive]));
    let listed = answer(listed.unwrap_or_else(|e| panic!("list {archive}: {e}"))).out;
    assert!(listed.lines().any(|line| line == "mine"), "{listed}");
    bench.done(&["commit", "--index", "2", "-m", "kept", "a", "kept:1"]);
    let of_node = bench.docker_of("app-a-2");
    assert_eq!(of_node.ok("run --rm kept:1 ls /mine"), "/mine");
    of_node.ok("rmi kept:1");
}

fn impatience(bench: &Fixture) {
    // By default, stopping this container would take its full one-minute grace period.
    let text = "services:
  deaf:
    image: sample:1
    command: [sh, -c, 'trap \"\" TERM; while :; do sleep 1; done']
    stop_grace_period: 1m
  other: {image: sample:1, command: sleep 1000, depends_on: {deaf: {condition: service_started, restart: true}}}
";
    let quickly = |words: &[&str]| {
        let begun = Instant::now();
        bench.done(words);
        assert!(begun.elapsed() < Duration::from_secs(30), "{words:?} took {:?}", begun.elapsed());
    };
    let started = || bench.docker_of("app-other-1").inspect("app-other-1")["State"]["StartedAt"].take();
    bench.up(text);
    let other = started();
    quickly(&["restart", "-t", "0", "--no-deps", "deaf"]);
    assert_eq!(started(), other);
    quickly(&["restart", "-t", "0", "deaf"]);
    assert_ne!(started(), other, "it starts again with the one that it needs");
    bench.write("compose.yaml", &text.replace("sleep 1;", "sleep 2;"));
    quickly(&["up", "-t", "0"]);
    quickly(&["stop", "-t", "0"]);
    bench.done(&["start"]);
    quickly(&["down", "-t", "0"]);
}

fn one_service(bench: &Fixture) {
    bench.up("services:
  a: {image: sample:1, command: sleep 1000, volumes: ['own:/own', 'both:/both', /kept]}
  b: {image: sample:1, command: sleep 1000, volumes: ['both:/both']}
volumes: {own: {}, both: {}}
");
    let told = bench.done(&["down", "--dry-run"]);
    assert!(told.contains("remove service a") && told.contains("remove network app_default"), "{told}");
    bench.done(&["down", "--volumes", "a"]);
    assert_eq!(bench.done(&["ps", "--services"]), "b");
    assert_eq!(bench.done(&["volumes", "-q"]), "app_both", "others use it");
}

fn renewal(bench: &Fixture) {
    bench.up("services: {a: {image: sample:1, command: sleep 1000, volumes: [/data, 'named:/named']}}
volumes: {named: {}}");
    bench.exec("a", &["touch", "/data/old", "/named/old"]);
    bench.done(&["up", "-V"]);
    assert_eq!(bench.exec("a", &["sh", "-c", "ls /data /named"]), "/data:\n\n/named:\nold");
}

fn shared_renewal(bench: &Fixture) {
    bench.up("services:
  a: {image: sample:1, command: sleep 1000, volumes: [/data]}
  b: {image: sample:1, command: sleep 1000, volumes_from: ['a:ro']}
");
    bench.exec("a", &["touch", "/data/old"]);
    let refused = bench.compose(&["up", "-V", "a"]);
    assert!(refused.code == 1 && refused.err.contains("service b also mounts those volumes"), "{refused:?}");
    assert_eq!(bench.exec("a", &["ls", "/data"]), "old");
    bench.done(&["up", "-V"]);
    bench.exec("a", &["touch", "/data/new"]);
    assert_eq!(bench.exec("b", &["ls", "/data"]), "new");
}

fn attached(bench: &Fixture) {
    let file = bench.write(
        "compose.yaml",
        "services:
  loud: {image: sample:1, command: [sh, -c, 'echo I am loud; sleep 1000']}
  other: {image: sample:1, command: [sh, -c, 'echo I am not asked; sleep 1000']}
",
    );
    let out = bench.nodes.path("app/shown").display().to_string();
    let line = format!("up -f {} --attach loud", file.display());
    let mut command = bench.gantry().command(line.split(' '));
    let shown = std::fs::File::create(&out).unwrap_or_else(|e| panic!("make {out}: {e}"));
    let mut showing = command.stdout(shown).spawn().unwrap_or_else(|e| panic!("gantry {line}: {e}"));
    wait::until("the output is shown", Duration::from_secs(20), || {
        let shown = std::fs::read_to_string(&out).unwrap_or_default();
        wait::that(shown == "loud-1 | I am loud\n", shown)
    });
    showing.kill().and_then(|()| showing.wait()).unwrap_or_else(|e| panic!("interrupt it: {e}"));
    assert_eq!(bench.done(&["ps", "-q"]).lines().count(), 2);
}

fn refusals(bench: &Fixture) {
    bench.up("services: {a: {image: sample:1, command: sleep 1000}}");
    for (words, told) in [
        (&["--dry-run", "kill"][..], "--dry-run is supported only by `up`"),
        (&["--compatibility", "down"], "shop-web-1"),
        (&["up", "--menu"], "--watch"),
        (&["build", "--print"], "gantry compose config"),
        (&["publish", "--app", "x"], "gantry compose export"),
        (&["bridge", "convert", "-o", "x"], "Kubernetes"),
        (&["alpha", "viz"], "experimental"),
    ] {
        let refused = bench.compose(words);
        assert!(refused.code != 0 && refused.err.contains(told), "{words:?}: {}", refused.err);
    }
    assert_eq!(bench.done(&["ps", "-q"]).lines().count(), 1, "it runs on");
}

fn aliases(bench: &Fixture) {
    bench.up("services: {client: {image: sample:1, command: sleep 1000}}");
    bench.write(
        "compose.yaml",
        "services:
  client: {image: sample:1, command: sleep 1000}
  web: {image: sample:1, networks: {default: {aliases: [shop]}}}
",
    );
    bench.done(&["run", "-d", "--use-aliases", "web"]);
    wait::until("the container answers for its service", Duration::from_secs(10), || {
        let answer = bench.compose(&["exec", "-T", "client", "/sample-server", "get", "http://shop/"]);
        wait::that(answer.code == 0, answer.err)
    });
}
