//! `gantry backup recover`. The old server keeps running, as in a drill, but loses its project directory.

use super::backups::Destination;
use super::{Members, await_alert};
use crate::applications::Fixture;
use crate::dashboard::{Dashboard, browse};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::random::Random;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Fixture>] = &[
    case("a lost server is recovered with its data, images and files", server),
    full("a recovery resumes after power cuts", power_cuts),
    full("data that was added after the backup keeps its application stopped", added_data),
    full("a recovery is confirmed in the dashboard", in_dashboard),
    full("a renamed service gets the backup of its earlier name", renamed),
    full("a recovery names bad input, and changes nothing", bad_input),
];

pub const CLUSTER_CASES: &[Case<Fixture>] = &[full("a cluster is recovered node by node", cluster)];

/// `web` exits unless all data is back when it starts.
const FILE: &str = r#"
x-gantry: {backup: true}
services:
  db:
    image: sample:1
    volumes: [data:/data, ./log:/log]
    environment: {PASSWORD: "${PASSWORD}"}
  web:
    build: .
    command: [sh, -c, 'test ! -s /log/new -o -e /log/row && exec sleep 999']
    volumes: ['./web.conf:/web.conf:ro', './log:/log:ro']
    depends_on: [db]
    stop_signal: SIGKILL
  report:
    image: sample:1
    command: ["true"]
    x-gantry: {job: {schedule: "@every 1s"}}
volumes: {data: {}}
"#;

/// Waits until the state backup lists the latest backups of the services.
pub fn await_state_backup(fixture: &Fixture) {
    let get = |path: &str| fixture.nodes.docker(1).get(&format!("gantry/resources/{path}"));
    wait::until("the state is backed up", 4 * WAIT_TIMEOUT, || {
        let (config, histories) = (get("backup-config/default")?, get("backup-history")?);
        let mut lines = Vec::new();
        for history in histories.as_array().into_iter().flatten() {
            let (name, spec) = (history["Metadata"]["Name"].as_str().unwrap_or_default(), &history["Spec"]);
            let taken = spec["Backups"]
                .as_array()
                .and_then(|all| all.iter().rfind(|it| it["IsComplete"] == true)?["ID"].as_str());
            lines.extend(taken.map(|id| format!("{name} {id}\n")));
            lines.extend(spec["Parent"]["ID"].as_str().map(|id| format!("{name} from {id}\n")));
        }
        lines.sort();
        let hash = gantry_model::digest::Digest::from_content(lines.concat().as_bytes()).hex();
        wait::that(
            config["Status"]["RecordedBackups"] == hash && config["Status"]["Error"] == "",
            config.to_string(),
        )
    });
}

/// Takes the project directory away from the old server.
pub fn lose_project(fixture: &Fixture) {
    std::fs::rename(fixture.nodes.path("app"), fixture.nodes.path("lost")).expect("move the project");
}

fn back_up_and_lose(fixture: &Fixture) -> Destination {
    let (destination, gantry) = (Destination::new(fixture), fixture.gantry());
    fixture.write(".env", "PASSWORD=geheim");
    fixture.write("web.conf", "setting");
    fixture.write("Dockerfile", "FROM sample:1\nRUN echo built > /version");
    fixture.up(FILE);
    fixture.exec("db", &["sh", "-c", "echo saved | tee /data/row /log/row /log/new"]);
    gantry.ok("service create --name notes --mount source=notes,target=/data sample:1");
    gantry.ok("backup create --detach app_web");
    gantry.ok("backup create app_db");
    wait::until("both backups are complete", WAIT_TIMEOUT, || {
        let listed = gantry.ok("backup ls --format {{.Status}}");
        wait::that(listed == "ok\nok\nnone", listed)
    });
    await_state_backup(fixture);
    lose_project(fixture);
    destination
}

fn read(nodes: &Nodes, service: &str, files: &str) -> String {
    let (number, id) = nodes.container_of(service);
    nodes.docker(number).ok(&format!("exec {id} cat {files}"))
}

fn check_data(new: &Nodes) {
    assert_eq!(read(new, "app_db", "/data/row /log/row"), "saved\nsaved");
    assert_eq!(read(new, "app_web", "/version /log/row /web.conf"), "built\nsaved\nsetting");
}

fn server(old: &Fixture) {
    let (destination, new) = (back_up_and_lose(old), Nodes::up(1));
    let (gantry, files) =
        (new.cli(1), || new.sh(1, &format!("find {} -type f | sort", old.nodes.path("backups").display())));
    let before = files();
    let output = gantry.ok(&format!("backup recover --force {}", destination.arguments()));
    assert!(output.contains("stays stopped: volume notes has no backup"), "{output}");
    check_data(&new);
    assert_eq!(gantry.ok("service ls --filter name=notes --format {{.Replicas}}"), "0/0");
    let project = new.sh(1, &format!("cd {}; cat .env compose.yaml; ls -A", old.nodes.path("app").display()));
    assert_eq!(project.trim(), format!("PASSWORD=geheim{FILE}.env\ncompose.yaml\nlog\nweb.conf"));

    await_alert(&new, "RecoveryUnconfirmed", true);
    assert!(gantry.fails("backup create app_db").err.contains("gantry backup confirm --recovery"));
    let has_run = || gantry.ok("events --since 1 --until 0s --filter event=start").contains("app_report");
    assert!(!has_run() && files() == before, "a drill has an effect");
    gantry.ok("backup confirm --recovery");
    wait::until("the job runs", WAIT_TIMEOUT, || wait::that(has_run(), "it has not"));
    gantry.ok("backup create app_db");
    let origins = gantry.ok("backup ls --format {{.Origin}} app_db");
    assert!(
        matches!(Vec::from_iter(origins.lines())[..], [a, b] if !b.starts_with(a) && b.ends_with('*')),
        "{origins}"
    );
}

fn in_dashboard(old: &Fixture) {
    let (destination, new) = (back_up_and_lose(old), Nodes::up(1));
    new.cli(1).ok(&format!("backup recover --force {}", destination.arguments()));
    let dashboard = Dashboard::open(&new, "");
    browse("recovery", &dashboard.address);
    new.cli(1).ok("backup create app_db");
}

fn added_data(old: &Fixture) {
    let (destination, gantry) = (Destination::new(old), old.gantry());
    let file = |mounts: &str| {
        format!(
            "{{x-gantry: {{backup: true}}, volumes: {{data: {{}}, new: {{}}}}, services: {{
              db: {{image: 'sample:1', volumes: [data:/data, {mounts}]}},
              wiki: {{image: 'sample:1', volumes: [./pages:/pages]}}}}}}"
        )
    };
    old.up(&file(""));
    ["db", "wiki"]
        .iter()
        .for_each(|key| drop(old.exec(key, &["sh", "-c", "echo saved | tee /data/row /pages/row; true"])));
    gantry.ok("backup create app_db");
    old.write("conf/file", "");
    old.up(&file("new:/new, ./log:/log, './conf:/conf:ro'"));
    gantry.ok("backup create app_wiki");
    await_state_backup(old);
    lose_project(old);

    let new = Nodes::up(1);
    let output = new.cli(1).ok(&format!("backup recover --force {}", destination.arguments()));
    assert!(output.contains("stays stopped: volume app_new has no backup"), "{output}");
    assert_eq!(new.cli(1).ok("ps -q"), "");
    new.cli(1).ok("compose --project-name app start");
    assert!(new.cli(1).ok("backup recover").contains("a user has started it"));
    assert_eq!([read(&new, "app_db", "/data/row"), read(&new, "app_wiki", "/pages/row")], ["saved"; 2]);
}

fn renamed(old: &Fixture) {
    let (destination, gantry) = (Destination::new(old), old.gantry());
    let file = |key: &str, mounts: &str| {
        format!(
            "{{x-gantry: {{backup: true}}, volumes: {{data: {{}}, logs: {{}}, other: {{}}}}, services: {{
              {key}: {{image: 'sample:1', volumes: [{mounts}]}}, wiki: {{image: 'sample:1', volumes: [other:/data]}}}}}}"
        )
    };
    old.up(&file("db", "data:/data, logs:/logs"));
    old.exec("db", &["sh", "-c", "echo saved > /data/row"]);
    gantry.ok("backup create app_db");
    assert_eq!(old.try_up(&file("postgres", "data:/data"), &["--remove-orphans"]).code, 0);
    gantry.ok("backup create app_wiki");
    await_state_backup(old);

    let new = Nodes::up(1);
    new.cli(1).ok(&format!("backup recover --force {}", destination.arguments()));
    assert_eq!(read(&new, "app_postgres", "/data/row"), "saved");
    new.cli(1).ok("backup confirm --recovery");
    for gantry in [gantry, new.cli(1)] {
        assert_eq!(
            gantry.ok("backup ls --format {{.Repository}} app_postgres").rsplit('/').next(),
            Some("app_db")
        );
        gantry.ok("backup restore --force app_postgres");
    }
}

fn power_cuts(old: &Fixture) {
    let (destination, new) = (back_up_and_lose(old), Nodes::up(1));
    new.move_to_disks("2G");
    let recover = format!("backup recover --force {}", destination.arguments());
    let mut first = new
        .cli(1)
        .command(recover.split(' '))
        .stdout(std::process::Stdio::null())
        .spawn()
        .expect("run gantry");
    let mut random = Random::new(acceptance::random::seed(1));
    for phase in ["waiting", "restoring", "restored"] {
        wait::until("the phase has begun", 2 * WAIT_TIMEOUT, || {
            let found = new.docker(1).get("gantry/resources/recovery/default")?;
            let current = found["Status"]["Services"]["app_db"]["Phase"].as_str().unwrap_or_default();
            let is_earlier = current.is_empty()
                || current == "waiting" && phase != current
                || current == "restoring" && phase == "restored";
            wait::that(!is_earlier, current)
        });
        // This delay randomizes the point of the cut; it is not synchronization.
        std::thread::sleep(std::time::Duration::from_millis(random.below(1500)));
        drop((first.kill(), first.wait()));
        new.cut_power(&[1]);
        new.boot(1);
    }
    new.cli(1).ok(&recover);
    wait::until("both services run", WAIT_TIMEOUT, || {
        new.try_container_of("app_db").and(new.try_container_of("app_web"))
    });
    check_data(&new);
}

fn bad_input(old: &Fixture) {
    let (destination, new) = (back_up_and_lose(old), Nodes::up(1));
    let (gantry, good) = (new.cli(1), destination.arguments());
    std::fs::write(old.nodes.path("wrong"), "x".repeat(20)).expect("write a password");
    for (arguments, cause) in [
        (good.replace("/password", "/wrong"), "wrong password"),
        (format!("{good}/elsewhere"), "has no backup of a cluster"),
        (format!("--cluster other {good}"), "has no backup of cluster other"),
        (format!("--backup app_db=typo {good}"), "there is no backup typo"),
        (String::new(), "no recovery to continue"),
    ] {
        let failure = gantry.fails(&format!("backup recover --force {arguments}")).err;
        assert!(failure.lines().next().is_some_and(|line| line.contains(cause)), "{failure}");
    }
    assert!(gantry.ok(&format!("backup recover --dry-run {good}")).contains("app_db"));
    assert!(gantry.fails(&format!("backup recover {good}")).err.contains("nothing was changed"));
    assert_eq!(gantry.ok("info --format {{.Swarm.LocalNodeState}}"), "inactive");
    assert!(!old.nodes.path("app").exists());
    assert!(
        old.gantry().fails(&format!("backup recover --force {good}")).err.contains("already in a cluster")
    );
}

fn cluster(old: &Fixture) {
    let (destination, gantry) = (Destination::new(old), old.gantry());
    gantry.ok(&format!("node update --label-add disk=fast {}", old.nodes.hostname(3)));
    old.up("
x-gantry: {backup: true}
services:
  db:
    image: sample:1
    volumes: [data:/data]
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
    x-gantry: {stateful: true}
  queue:
    image: sample:1
    volumes: [queue:/data]
    deploy: {placement: {constraints: [node.labels.disk == fast]}}
    x-gantry:
      stateful: true
      backup: {command: cat /data/row, restore-command: '{ echo $$GANTRY_START_REASON; cat; } > /data/row'}
volumes: {data: {}, queue: {}}
");
    (1..=3).for_each(|slot| drop(Members::new(&old.nodes, "app_db").sh(slot, "hostname > /data/row")));
    Members::new(&old.nodes, "app_queue").sh(1, "echo message > /data/row");
    ["db", "queue"].iter().for_each(|key| drop(gantry.ok(&format!("backup create app_{key}"))));
    await_state_backup(old);

    let new = Nodes::up(3);
    (1..=3).rev().for_each(|number| drop(new.cli(number).ok("swarm leave --force")));
    let (gantry, address) = (new.cli(1), new.address(1));
    let first = gantry
        .fails(&format!("backup recover --force --advertise-addr {address} {}", destination.arguments()));
    assert!(first.err.contains(&format!("--node {}=NEW", old.nodes.hostname(2))), "{first:?}");
    let token = gantry.ok("swarm join-token -q worker");
    (2..=3).for_each(|number| drop(new.cli(number).ok(&format!("swarm join --token {token} {address}"))));
    let pair =
        |number: usize| format!("--node {}={}", old.nodes.hostname(number), new.hostname(number % 3 + 1));
    wait::until("the nodes have their names", WAIT_TIMEOUT, || {
        let names = gantry.ok("node ls --format {{.Hostname}}");
        wait::that(names.split_whitespace().count() == 3, names)
    });
    gantry.ok(&format!("backup recover {}", [1, 2, 3].map(pair).join(" ")));
    for slot in 1..=3 {
        let (before, after) = (Members::new(&old.nodes, "app_db"), Members::new(&new, "app_db"));
        assert_eq!(after.sh(slot, "cat /data/row"), format!("db-{slot}"));
        assert_eq!(after.container(slot).0, before.container(slot).0 % 3 + 1);
    }
    let queue = Members::new(&new, "app_queue");
    assert_eq!((queue.container(1).0, queue.sh(1, "cat /data/row")), (1, "bootstrap\nmessage".to_owned()));
}
