//! Checks for new images behind an application's tags, and their deployment in a window.

use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::private_registry::{self, PrivateRegistry};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

pub const CASES: &[Case<Fixture>] = &[
    case("a new image is reported, deployed in the window, and stays rolled back", updates),
    full("a working image follows one that has failed, and other services stay", after_failure),
    full("an unchanged service gets new registry credentials without a restart", new_credentials),
];

fn updates(bench: &Fixture) {
    let (tag, docker) = (format!("{}/moving:1", bench.nodes.registry()), bench.nodes.docker(1));
    let build = |version: &str| {
        let recipe =
            bench.write("image/Dockerfile", &format!("FROM sample:1\nRUN echo {version} > /version\n"));
        bench.gantry().ok(&format!("build -q --push -t {tag} {}", recipe.with_file_name("").display()));
    };
    build("one");
    docker.ok(&format!("pull -q {tag}"));
    let first = docker.ok(&format!("image inspect --format {{{{.Id}}}} {tag}"));
    // Another machine publishes the later versions, so this node's tag stays.
    let publish = |version: &str| {
        build(version);
        docker.ok(&format!("tag {first} {tag}"));
    };
    let file = |settings: &str| {
        format!(
            "x-gantry: {{image-updates: {settings}}}
services:
  web: {{image: '{tag}', volumes: [data:/data]}}
  local: {{image: sample:1}}
volumes: {{data: }}
"
        )
    };
    let await_status = |status: &str| {
        wait::until(status, WAIT_TIMEOUT, || {
            let found = bench.done(&["updates", "--format", "{{.Service}} {{.Status}}"]);
            wait::that(found.starts_with(&format!("web {status}")) && found.lines().count() == 1, found)
        });
    };
    let version = || bench.exec("web", &["cat", "/version"]);
    let typo = bench.try_up(&file("{window: Sunnday 03:00}"), &[]);
    assert!(typo.code != 0 && typo.err.contains("image-updates.window"), "{typo:?}");
    bench.up(&file("true"));
    await_status("up to date");
    bench.exec("web", &["sh", "-c", "echo before > /data/file"]);

    publish("two");
    bench.up(&file("true"));
    await_status("available");
    wait::until("the alert fires", WAIT_TIMEOUT, || {
        let alerts = bench.gantry().ok("alert ls");
        wait::that(alerts.contains("ImageUpdateAvailable"), alerts)
    });
    assert_eq!(version(), "one");

    let always = file("{window: '@every 2s', duration: 5s}");
    bench.up(&always);
    await_status("up to date");
    assert_eq!(version(), "two");
    let releases = bench.done(&["releases", "--format", "{{.Number}} {{.State}} {{.Source}}"]);
    assert!(releases.starts_with("2 current image update: /"), "{releases}");
    // The old tag on this node must not undo the update, or replace the container.
    let container = bench.done(&["ps", "-q", "web"]);
    bench.up(&always);
    assert_eq!((version().as_str(), bench.done(&["ps", "-q", "web"])), ("two", container));

    bench.exec("web", &["sh", "-c", "echo after > /data/file"]);
    bench.done(&["rollback", "--with-data", "--yes", "1"]);
    await_status("skipped");
    assert_eq!(bench.exec("web", &["cat", "/version", "/data/file"]), "one\nbefore");

    bench.done(&["stop"]);
    publish("three");
    await_status("not deployed: release");
    assert_eq!(bench.done(&["ps", "-q"]), "");
    bench.up(&file("false"));
    assert!(bench.compose(&["updates"]).err.contains("image updates are off"));
}

fn after_failure(bench: &Fixture) {
    let tag = format!("{}/moving:1", bench.nodes.registry());
    let publish = |command: &str| {
        let recipe = bench.write("image/Dockerfile", &format!("FROM sample:1\nCMD {command}\n"));
        bench.gantry().ok(&format!("build -q --push -t {tag} {}", recipe.with_file_name("").display()));
    };
    let await_rows = |expected: &str, count: usize| {
        wait::until(expected, WAIT_TIMEOUT * 2, || {
            let found = bench.done(&["updates", "--format", "{{.Status}}"]);
            wait::that(found.matches(expected).count() == count, found)
        });
    };
    publish("sleep 600");
    bench.up(&format!(
        "x-gantry: {{image-updates: {{window: '@every 2s', duration: 5s}}}}
services:
  web: {{image: '{tag}', restart: always}}
jobs:
  report: {{image: '{tag}', triggers: {{manual: true}}}}
  tool: {{image: sample:1, command: 'true', profiles: [tools], triggers: {{manual: true}}}}
"
    ));
    bench.done(&["run", "tool"]);
    await_rows("up to date", 2);
    // The service is rolled back, and the job is not.
    publish("false");
    await_rows("skipped: release 2 failed", 2);
    publish("sleep 700");
    await_rows("up to date", 2);
    assert!(bench.done(&["releases", "--format", "{{.Number}} {{.State}}"]).starts_with("3 current"));
    assert!(bench.gantry().ok("job ls").contains("app_tool"));
    assert!(bench.done(&["rollback", "--dry-run"]).starts_with("roll back to release 1"));
    bench.done(&["rollback"]);
    assert!(bench.gantry().ok("job ls").contains("app_tool"));
    await_rows("skipped", 2);
    wait::until("no alert recommends the image", WAIT_TIMEOUT, || {
        let alerts = bench.gantry().ok("alert ls");
        wait::that(!alerts.contains("ImageUpdateAvailable"), alerts)
    });
}

fn new_credentials(bench: &Fixture) {
    let registry = PrivateRegistry::start(&bench.nodes, 5443);
    registry.trust();
    let (tag, file) = (registry.image("private"), bench.nodes.path("app/compose.yaml"));
    let with_password = |password: &str| {
        let auths = json!({"auths": {&registry.host: {"auth": STANDARD.encode(format!("anna:{password}"))}}});
        bench.gantry().with("DOCKER_AUTH_CONFIG", auths.to_string())
    };
    bench.gantry().ok(&format!("tag sample:1 {tag}"));
    with_password(private_registry::PASSWORD).ok(&format!("push {tag}"));
    bench.write(
        "compose.yaml",
        &format!("x-gantry: {{image-updates: true}}\nservices: {{web: {{image: '{tag}'}}}}"),
    );
    let containers = [("expired", "check failed"), (private_registry::PASSWORD, "up to date")].map(
        |(password, status)| {
            with_password(password).ok(&format!("up -f {}", file.display()));
            wait::until(status, WAIT_TIMEOUT, || {
                let found = bench.done(&["updates", "--format", "{{.Status}}"]);
                wait::that(found.starts_with(status), found)
            });
            bench.done(&["ps", "-q"])
        },
    );
    assert_eq!(containers[0], containers[1]);
}
