//! Deployments that would start a second writer or leave data behind by accident.

use crate::applications::Fixture;
use acceptance::suite::{Case, case};

pub const CASES: &[Case<Fixture>] = &[
    case("a second writer is refused unless it is allowed", second_writer),
    case("a mount point gets other data only if the user asks for it", switches),
    case("stack deploy notices a renamed writer, and a lost anonymous volume is reported", stack_rename),
];

fn named(service: &str, volume: &str) -> String {
    format!(
        "services:\n  {service}: {{image: 'sample:1', volumes: ['{volume}:/data']}}\nvolumes: {{{volume}: {{}}}}"
    )
}

fn anonymous(service: &str, path: &str) -> String {
    format!("services: {{{service}: {{image: 'sample:1', volumes: [{path}]}}}}")
}

/// Asserts that `compose` fails with an error that has all `words`, and changes no service.
#[track_caller]
fn assert_refused(fixture: &Fixture, command: &[&str], words: &[&str]) {
    let services = || fixture.nodes.docker(1).ok("service ls --format {{.ID}}");
    let (before, answer) = (services(), fixture.compose(command));
    assert!(answer.code == 1 && words.iter().all(|it| answer.err.contains(it)), "{answer:?}");
    assert_eq!(services(), before);
}

fn second_writer(fixture: &Fixture) {
    fixture.up(&named("db", "data"));
    fixture.write("compose.yaml", &named("pg", "data"));
    assert_refused(fixture, &["up"], &["app_pg would write to app_data", "service db", "--remove-orphans"]);
    assert_refused(fixture, &["up", "pg"], &["--remove-orphans"]);
    fixture.done(&["up", "--remove-orphans"]);

    // A service of another profile is not an orphan, and sharing that exists is not refused later.
    let tool = "services:\n  tool: {image: 'sample:1', profiles: [tools], volumes: ['data:/data']}";
    fixture.write("compose.yaml", &named("pg", "data").replace("services:", tool));
    fixture.done(&["up", "tool"]);
    fixture.up(&named("pg", "data"));

    let copy = named("db", "data").replace("data: {}", "data: {name: app_data, external: true}");
    fixture.write("compose.yaml", &format!("name: copy\n{copy}"));
    assert_refused(
        fixture,
        &["up"],
        &["copy_db would write to app_data", "same image", "--allow-shared-volumes"],
    );
    fixture.done(&["up", "--allow-shared-volumes"]);
    fixture.done(&["up", "--force-recreate"]);
}

fn switches(fixture: &Fixture) {
    let files = |service| fixture.exec(service, &["ls", "/data"]);
    fixture.up(&named("db", "old"));
    fixture.exec("db", &["touch", "/data/old"]);
    let warnings = fixture.up(&named("db", "new"));
    assert!(warnings.contains("will not see the data in app_old at /data"), "{warnings}");
    fixture.exec("db", &["touch", "/data/new"]);
    assert_refused(
        fixture,
        &["rollback"],
        &["not see the data in app_new at /data, because it mounts app_old there", "--yes"],
    );
    assert_eq!(files("db"), "new");
    fixture.done(&["rollback", "--yes"]);
    assert_eq!(files("db"), "old");

    fixture.done(&["down"]);
    let stateful =
        named("db", "old").replace("{image", "{x-gantry: {stateful: true}, restart: always, image");
    fixture.write("compose.yaml", &stateful);
    assert_refused(fixture, &["up"], &["will not see the data in app_old at /data", "--yes"]);

    fixture.up(&anonymous("db", "/data"));
    fixture.exec("db", &["touch", "/data/row"]);
    for is_down in [false, true] {
        if is_down {
            fixture.done(&["down"]);
        }
        for file in [anonymous("pg", "/data"), anonymous("db", "/other")] {
            fixture.write("compose.yaml", &file);
            assert_refused(fixture, &["up"], &["will not see the data in app_db_", "--yes"]);
        }
    }
    fixture.up(&anonymous("db", "/data"));
    assert_eq!(files("db"), "row");
    assert_eq!(fixture.try_up(&anonymous("pg", "/data"), &["--remove-orphans", "--yes"]).code, 0);
    assert_eq!(files("pg"), "");
}

fn stack_rename(fixture: &Fixture) {
    let docker = fixture.nodes.docker(1);
    fixture.up(&anonymous("old", "/data"));
    fixture.done(&["down"]);
    let created =
        docker.try_run(["service", "create", "-d", "--no-resolve-image", "--name", "app_old", "sample:1"]);
    assert!(created.code == 0 && created.err.contains("will not see the data in app_old_"), "{created:?}");

    docker.ok(&format!("swarm init --advertise-addr {}", fixture.nodes.address(1)));
    let deploy = |flags: &str, file: String| {
        let path = fixture.write("stack.yaml", &file);
        format!("stack deploy --resolve-image never {flags} -c {} shop", path.display())
    };
    docker.ok(&deploy("-d", named("db", "data")));
    docker.ok("service scale -d shop_db=0");
    let refusal = docker.fails(&deploy("-d", named("pg", "data"))).err;
    assert!(refusal.contains("service shop_db already runs") && refusal.contains("--prune"), "{refusal}");
    docker.ok(&deploy("-d --prune", named("pg", "data")));
    for setting in ["environment: [ROLE=worker]", "deploy: {labels: [gantry.shared-volumes=true]}"] {
        let file = named("other", "data").replace("{image", &format!("{{{setting}, image"));
        docker.ok(&deploy("-d", file));
        docker.ok("service rm shop_other");
    }
}
