//! Services keep their data: they stay with their volumes, only one container writes at a time, and nothing
//! that they need is pruned. The planner's simulation (`volumes::model`) tries far more sequences without
//! real nodes.

mod accidents;
mod initialization;
mod model;

use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use std::path::PathBuf;

const CLUSTER_CASES: &[Case<Nodes>] = &[
    case("a service waits for the node with its volume, and says so", waits),
    case("a local directory pins a Swarm service unless it opts out", local_directory),
    full("a service does not start on a volume that was lost", lost),
    full("a restored volume draws its service to its node", restored),
    full("an image's volume outlives its task", image_volume),
    full("a moved volume keeps its last writes, also through a restore of the store", moved),
    full("the first task's anonymous volume has one writer", anonymous_writer),
    full("PostgreSQL keeps every committed row through everyday commands", postgres),
];

const APPLICATION_CASES: &[Case<Fixture>] = &[
    case("prune and rm spare the volumes and images of a stopped application", prune),
    full("prune, rm and down spare the networks and secrets that others need", shared_objects),
    full("container prune spares the container of a task that is about to start", prepared_container),
    full("a container and its successor never write at once", one_writer),
    full("a Compose file can give each replica its own volume", per_replica),
    full("a change that leaves an anonymous volume behind warns or is refused", left_behind),
    full("down --volumes keeps a volume that has become external", external),
];

const CLUSTER_APPLICATION_CASES: &[Case<Fixture>] = &[
    full("a bind mount pins its service to the node where up first ran", pinned),
    full("compose run goes to the worker that has the volume, with the image and the secrets", one_off),
    full("ps, stop and down say that a container's node is down", unreachable),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("volumes", three_nodes, &[CLUSTER_CASES]);
    suite.add("volumes::model", || Fixture::new(3), &[model::CASES]);
    suite.add("volumes", || Fixture::new(1), &[APPLICATION_CASES, accidents::CASES, initialization::CASES]);
    suite.add("volumes", || Fixture::new(3), &[CLUSTER_APPLICATION_CASES]);
}

fn three_nodes() -> Nodes {
    let nodes = Nodes::up(3);
    (1..=3).for_each(|number| nodes.import_quick_to_stop(number));
    nodes
}

/// Creates the service `db`.
fn create(nodes: &Nodes, flags: &str, image_and_command: &[&str]) {
    let common = "service create -d --no-resolve-image --name db --restart-delay 200ms";
    let words = common.split(' ').chain(flags.split_whitespace()).chain(image_and_command.iter().copied());
    nodes.docker(1).ok_args(&words.collect::<Vec<_>>());
}

/// Waits for a container of `db` other than `old`, and returns its node and id.
fn next_container(nodes: &Nodes, old: &str) -> (usize, String) {
    wait::until("a new container runs", WAIT_TIMEOUT, || {
        let (node, id) = nodes.try_container_of("db")?;
        wait::that(id != old, "it is the old one").map(|()| (node, id))
    })
}

fn await_reason(nodes: &Nodes, reason: &str) {
    wait::until(&format!("the task says: {reason}"), WAIT_TIMEOUT, || {
        let tasks = nodes.docker(1).ok("service ps --no-trunc --format {{.CurrentState}}:{{.Error}} db");
        wait::that(tasks.lines().any(|task| task.starts_with("Pending") && task.contains(reason)), tasks)
    });
}

fn scale_to_zero(nodes: &Nodes) {
    nodes.docker(1).ok("service scale -d db=0");
    wait::until("the containers are gone", WAIT_TIMEOUT, || {
        let left: String = nodes.all().iter().map(|docker| docker.ok("ps -aq --filter name=db.")).collect();
        wait::that(left.is_empty(), left)
    });
}

fn other(node: usize) -> usize {
    node % 3 + 1
}

fn waits(nodes: &Nodes) {
    create(nodes, "--mount src=data,dst=/data", &["sample:1"]);
    let (home, first) = next_container(nodes, "");
    let host = nodes.hostname(home);
    nodes.docker(home).ok(&format!("exec {first} touch /data/row"));
    wait::until("the task reports its volume", WAIT_TIMEOUT, || {
        let record = nodes.cli(1).ok("resource inspect volume data");
        wait::that(!record.contains("Provisional"), record)
    });
    let drained = nodes.cli(1).try_run(["node", "update", "--availability", "drain", &host]);
    assert!(drained.err.contains("db (data)"), "{drained:?}");
    scale_to_zero(nodes);
    let drained = nodes.cli(1).try_run(["node", "update", "--availability", "drain", &host]);
    assert!(drained.err.contains("db (data)"), "also without a task: {drained:?}");
    let window = format!(
        "maintenance create disk --schedule @yearly --duration 1h --constraint node.hostname=={host}"
    );
    let planned = nodes.cli(1).try_run(window.split(' '));
    assert!(planned.err.contains("db (data) will be down during the window"), "{planned:?}");
    nodes.cli(1).ok("maintenance rm disk");
    nodes.docker(home).ok("volume prune -af");
    assert!(nodes.docker(home).fails("volume rm -f data").err.contains("in use by service db"));
    nodes.docker(1).ok("service scale -d db=1");
    await_reason(nodes, &format!("volume data is on node {host}, which is drained"));
    assert_eq!(
        nodes.cli(1).ok("volume ls --cluster --format {{.Name}}:{{.Node}}:{{.NodeStatus}}"),
        format!("data:{host}:drain")
    );
    let listed = nodes.docker(1).get("gantry/volumes").expect("the bound volumes").to_string();
    assert!(listed.contains(r#""Services":["db"]"#) && listed.contains("which is drained"), "{listed}");
    wait::until("status names the service", WAIT_TIMEOUT, || {
        let status = nodes.cli(1).try_run(["status"]);
        wait::that(status.code == 2 && status.out.contains("Service db is waiting for its data"), status.out)
    });
    nodes.docker(1).ok(&format!("node update --availability active {host}"));
    let (node, second) = next_container(nodes, &first);
    assert_eq!((node, nodes.docker(node).ok(&format!("exec {second} ls /data"))), (home, "row".to_owned()));

    // Once the service is removed, so can the volume be. A new service then starts with an empty one on any
    // node.
    scale_to_zero(nodes);
    nodes.docker(1).ok("service rm db");
    nodes.docker(home).ok("volume rm data");
    create(
        nodes,
        &format!("--mount src=data,dst=/data --constraint node.hostname=={}", nodes.hostname(other(home))),
        &["sample:1"],
    );
    assert_eq!(next_container(nodes, &second).0, other(home));
}

fn lost(nodes: &Nodes) {
    create(nodes, "--mount src=data,dst=/data", &["sample:1"]);
    let (home, first) = next_container(nodes, "");
    nodes.docker(1).ok("service update --force db");
    let (_, second) = next_container(nodes, &first);
    nodes.docker(home).ok(&format!("exec {second} touch /data/row"));
    scale_to_zero(nodes);
    let content = PathBuf::from(nodes.docker(home).ok("volume inspect --format {{.Mountpoint}} data"));
    let directory = content.parent().expect("the volume's directory");
    let aside = directory.with_file_name(".aside");
    let missing = format!("volume data is missing on node {}", nodes.hostname(home));

    // Simulate a disk that is mounted late.
    std::fs::rename(directory, &aside).expect("move the volume away");
    nodes.docker(1).ok("service scale -d db=1");
    await_reason(nodes, &missing);
    std::fs::rename(&aside, directory).expect("move the volume back");
    let (node, third) = next_container(nodes, &second);
    assert_eq!(nodes.docker(node).ok(&format!("exec {third} ls /data")), "row");

    // Simulate permanent disk loss.
    scale_to_zero(nodes);
    std::fs::remove_dir_all(directory).expect("remove the volume");
    nodes.docker(1).ok("service scale -d db=1");
    await_reason(nodes, &missing);
    let bind = format!("volume bind data {}", nodes.hostname(other(home)));
    let refused = nodes.cli(1).with_input(&bind, b"n\n");
    assert!(refused.code == 1 && refused.out.contains("EMPTY"), "{refused:?}");
    assert_eq!(nodes.cli(1).with_input(&bind, b"y\n").code, 0);
    assert_eq!(next_container(nodes, &third).0, other(home));
}

/// Creates a volume on a node, with a file in it.
fn fill(nodes: &Nodes, node: usize, volume: &str) {
    nodes.docker(node).ok(&format!("run --rm -v {volume}:/v sample:1 touch /v/file"));
    // Makes the node report its volumes now, instead of within a second.
    nodes.docker(node).ok(&format!("volume create {volume}"));
}

fn restored(nodes: &Nodes) {
    for node in [2, 3] {
        fill(nodes, node, "data");
    }
    create(nodes, "--mount src=data,dst=/data", &["sample:1"]);
    await_reason(nodes, "volume data exists on several nodes");
    nodes.cli(1).ok(&format!("volume bind -f data {}", nodes.hostname(3)));
    let (node, first) = next_container(nodes, "");
    assert_eq!((node, nodes.docker(node).ok(&format!("exec {first} ls /data"))), (3, "file".to_owned()));
    let await_alert = |is_raised: bool| {
        wait::until("the alert follows the copy", WAIT_TIMEOUT, || {
            let alerts = nodes.docker(1).get("gantry/alerts")?.to_string();
            wait::that(alerts.contains("VolumeDuplicated") == is_raised, alerts)
        });
    };
    await_alert(true);
    nodes.docker(2).ok("volume prune -af");
    assert!(nodes.docker(2).fails("volume rm data").err.contains("in use by service db"));
    nodes.docker(2).ok("volume rm -f data");
    await_alert(false);

    // If only one node has the volume, it is chosen automatically.
    fill(nodes, 2, "only");
    nodes.docker(1).ok("service update --mount-rm /data --mount-add src=only,dst=/only db");
    assert_eq!(next_container(nodes, &first).0, 2);
}

fn moved(nodes: &Nodes) {
    let script =
        "trap 'sleep 2; touch /data/last; exit' TERM; touch /data/first; while :; do sleep 0.1; done";
    create(nodes, "--mount src=data,dst=/data --stop-signal TERM", &["sample:1", "sh", "-c", script]);
    let (home, first) = next_container(nodes, "");
    wait::until("the task runs", WAIT_TIMEOUT, || {
        let state = nodes.docker(1).ok("service ps --format {{.CurrentState}} db");
        wait::that(state.starts_with("Running"), state)
    });
    let store = nodes.path("store").display().to_string();
    nodes.cli(1).ok(&format!("swarm backup {store}"));
    let (target, bind) = (other(home), format!("volume bind -f data {}", nodes.hostname(other(home))));
    assert!(nodes.cli(1).fails(&bind).err.contains("service db still uses the volume"));
    nodes.cli(1).ok("service scale db=0");
    nodes.docker(target).ok("volume create data");
    let [from, to] =
        [home, target].map(|node| nodes.docker(node).ok("volume inspect -f {{.Mountpoint}} data"));
    wait::stdout(std::process::Command::new("cp").args(["-aT", &from, &to]));
    nodes.cli(1).ok(&bind);
    nodes.cli(1).ok(&format!("swarm restore --force {store}"));
    let (node, second) = next_container(nodes, &first);
    assert_eq!(node, target);
    nodes.docker(node).ok(&format!("exec {second} ls /data/first /data/last"));
}

fn anonymous_writer(nodes: &Nodes) {
    let script = "mkdir /data/lock || touch /data/overlap; trap 'sleep 3; rmdir /data/lock; exit' TERM; touch /ready; while :; do sleep 0.1; done";
    create(nodes, "--mount dst=/data --stop-signal TERM", &["sample:1", "sh", "-c", script]);
    let ready = |old: &str| {
        let (node, id) = next_container(nodes, old);
        wait::until("it has its lock", WAIT_TIMEOUT, || {
            wait::that(nodes.docker(node).try_run(["exec", &id, "ls", "/ready"]).code == 0, "it has not")
        });
        (node, id)
    };
    let (_, first) = ready("");
    wait::until("the volume is recorded", WAIT_TIMEOUT, || {
        wait::that(!nodes.cli(1).ok("volume ls --cluster -q").is_empty(), "it is not")
    });
    nodes.docker(1).ok("service scale -d db=0");
    wait::until("the task is told to stop", WAIT_TIMEOUT, || {
        let running = nodes.docker(1).ok("service ps -q --filter desired-state=running db");
        wait::that(running.is_empty(), running)
    });
    nodes.docker(1).ok("service scale -d db=1");
    let (node, second) = ready(&first);
    assert_eq!(nodes.docker(node).ok(&format!("exec {second} ls /data")), "lock");
}

fn image_volume(nodes: &Nodes) {
    for docker in nodes.all() {
        docker.ok("create --name seed sample:1");
        docker.ok_args(&["commit", "--change", "VOLUME /data", "seed", "store:1"]);
    }
    create(nodes, "--update-order start-first --mount dst=/anonymous", &["store:1"]);
    let (home, first) = next_container(nodes, "");
    nodes.docker(home).ok(&format!("exec {first} touch /data/row /anonymous/row"));
    wait::until("both volumes are recorded", WAIT_TIMEOUT, || {
        let volumes = nodes.cli(1).ok("volume ls --cluster -q");
        wait::that(volumes.lines().count() == 2, volumes)
    });
    nodes.docker(1).ok(&format!("node update --availability pause {}", nodes.hostname(home)));
    scale_to_zero(nodes);
    nodes.docker(home).ok("system prune -af --volumes");
    nodes.docker(1).ok("service scale -d db=1");
    await_reason(nodes, "which is paused");
    nodes.docker(1).ok(&format!("node update --availability active {}", nodes.hostname(home)));
    let (node, second) = next_container(nodes, &first);
    nodes.docker(node).ok(&format!("exec {second} ls /data/row /anonymous/row"));
    scale_to_zero(nodes);
    nodes.docker(1).ok("service rm db");
    nodes.docker(home).ok("volume prune -f");
    assert_eq!(nodes.docker(home).ok("volume ls -q") + &nodes.cli(1).ok("volume ls --cluster -q"), "");
}

/// Runs the host's PostgreSQL. Its lock file does not protect it from a second server in another container.
fn postgres(nodes: &Nodes) {
    const BIN: &str = "/usr/lib/postgresql/15/bin";
    let host = [("/usr", "/usr"), ("/usr/lib", "/lib"), ("/usr/lib64", "/lib64")];
    let host = host
        .map(|(source, target)| format!("--mount type=bind,src={source},dst={target},readonly"))
        .join(" ");
    let flags = format!(
        "{host} --mount src=pg,dst=/tmp --user postgres --stop-signal SIGINT --update-order start-first"
    );
    let script = format!(
        "test -e /tmp/pg || {BIN}/initdb -N --no-locale -D /tmp/pg; exec {BIN}/postgres -D /tmp/pg -k /tmp -c jit=off"
    );
    let start = || create(nodes, &flags, &["sample:1", "/bin/sh", "-c", &script]);
    start();
    let (mut container, mut rows) = (String::new(), 0);
    let mut check_and_write = |after: &str| {
        let (node, id) = next_container(nodes, &container);
        let psql = |sql: &str| {
            let done =
                nodes.docker(node).try_run(["exec", &id, &format!("{BIN}/psql"), "-h", "/tmp", "-qAtc", sql]);
            wait::that(done.code == 0, done.err).map(|()| done.out.trim().to_owned())
        };
        let count = "create table if not exists t (n int); select count(*) from t";
        assert_eq!(
            wait::until("PostgreSQL answers", WAIT_TIMEOUT, || psql(count)),
            rows.to_string(),
            "after {after}"
        );
        psql("insert into t select generate_series(1, 1000)").expect("insert rows");
        (container, rows) = (id.clone(), rows + 1000);
        (node, id)
    };
    let (home, _) = check_and_write("the first start");
    let manager = nodes.docker(other(home));

    manager.ok("service update -d --force db");
    let (_, id) = check_and_write("a start-first update");
    nodes.docker(home).ok(&format!("stop {id}"));
    check_and_write("docker stop");
    let refusal = nodes.docker(home).fails(&format!("start {id}")).err;
    assert!(refusal.contains("service db, and that task has terminated"), "{refusal}");
    manager.ok("service rm db");
    start();
    check_and_write("removing and creating the service");
    scale_to_zero(nodes);
    for docker in nodes.all() {
        docker.ok("system prune -af --volumes");
        docker.ok("volume prune -af");
    }
    manager.ok("service scale -d db=1");
    let (_, id) = check_and_write("a scale to zero with prunes");

    nodes.kill_daemon(home);
    wait::until("the replacement waits for the node", WAIT_TIMEOUT, || {
        let tasks = manager.try_run(["service", "ps", "--no-trunc", "db"]).out;
        wait::that(tasks.contains("which is down"), tasks)
    });
    nodes.start_daemon(home);
    nodes.docker(home).ok(&format!("kill {id}"));
    assert_eq!(check_and_write("the loss of its node").0, home);
}

fn local_directory(nodes: &Nodes) {
    let (manager, dir) = (nodes.docker(1), nodes.path("data"));
    std::fs::create_dir(&dir).expect("create a directory");
    let create = format!(
        "service create -q --no-resolve-image --name db --mount type=bind,src={},dst=/data sample:1",
        dir.display()
    );
    let created = manager.try_run(create.split(' '));
    assert!(created.code == 0 && created.err.contains("gantry.pin=false"), "{created:?}");
    let (home, _) = nodes.container_of("db");
    let host = nodes.hostname(home);
    manager.ok(&format!("node update --availability drain {host}"));
    wait::until("the replacement waits for the node", WAIT_TIMEOUT, || {
        let tasks = manager.ok("service ps --no-trunc db");
        wait::that(tasks.contains(&format!("{} is on node {host}, which is drained", dir.display())), tasks)
    });
    let record = format!("_/db:{}", dir.display());
    assert_eq!(nodes.cli(1).ok("volume ls --cluster -q"), record);
    assert!(nodes.cli(1).fails(&format!("resource rm volume {record}")).err.contains("db"));

    manager.ok("service update -d --no-resolve-image --label-add gantry.pin=false db");
    wait::until("the service runs elsewhere, without a pin", WAIT_TIMEOUT, || {
        let tasks =
            manager.ok("service ps --filter desired-state=running --format {{.Node}},{{.CurrentState}} db");
        let pins = nodes.cli(1).ok("volume ls --cluster -q");
        wait::that(tasks.contains(",Running") && !tasks.contains(&*host) && pins.is_empty(), tasks + &pins)
    });
}

fn prune(fixture: &Fixture) {
    let docker = fixture.nodes.docker(1);
    let file = "services: {db: {build: ., volumes: ['data:/data', /anonymous]}}\nvolumes: {data: {}}";
    for version in ["one", "two"] {
        fixture.write("version", version);
        fixture.write("Dockerfile", "FROM sample:1\nCOPY version /\n");
        assert_eq!(fixture.try_up(file, &["--build"]).code, 0);
    }
    fixture.exec("db", &["touch", "/data/row", "/anonymous/row"]);
    fixture.done(&["stop"]);
    // The stopped containers would protect the volumes and the images by themselves.
    docker.ok("container prune -f");
    assert_eq!(docker.ok("ps -aq"), "");
    assert!(docker.fails("rmi app-db").err.contains("needed by service app_db"));
    assert!(docker.fails("volume rm app_data").err.contains("in use by service app_db"));
    docker.ok("system prune -af --volumes");
    docker.ok("volume prune -af");
    fixture.done(&["start"]);
    assert_eq!(fixture.exec("db", &["cat", "/version"]), "two");
    fixture.done(&["rollback", "1"]);
    assert_eq!(fixture.exec("db", &["cat", "/version", "/data/row", "/anonymous/row"]), "one");
    fixture.done(&["down", "-v"]);
    assert_eq!(fixture.gantry().ok("volume ls --cluster -q"), "");
    docker.ok("image prune -af");
    assert_eq!(docker.ok("images -aq"), "");
}

/// The nodes of a test share one file system, so this checks the node of the container, and not only its
/// files.
fn pinned(fixture: &Fixture) {
    let (nodes, home) = (&fixture.nodes, fixture.nodes.hostname(1));
    nodes.import_quick_to_stop(2);
    let file = "services: {db: {image: sample:1, volumes: ['./data:/data']}}";
    let check = |after: &str| {
        assert_eq!(nodes.container_of("app_db").0, 1, "after {after}");
        assert_eq!(fixture.exec("db", &["ls", "/data"]), "row", "after {after}");
    };
    let warnings = fixture.up(file);
    assert!(warnings.contains(&format!("runs only on node {home}")), "{warnings}");
    fixture.exec("db", &["touch", "/data/row"]);
    assert!(nodes.path("app/data/row").exists());

    // From now on, the scheduler prefers the other nodes.
    let load = format!("--name load --replicas 3 --constraint node.hostname=={home}");
    nodes.docker(1).ok(&format!("service create -d --no-resolve-image {load} sample:1"));
    for (stop, start) in [("stop", "start"), ("down", "up")] {
        fixture.done(&[stop]);
        fixture.done(&[start]);
        check(stop);
    }
    fixture.done(&["down"]);
    let up_on_second = |name: &str| {
        let file = fixture.write(name, file).display().to_string();
        nodes.cli(2).try_run(["up", "-p", "app", "-f", &file])
    };
    let refused = up_on_second("copy/compose.yaml");
    assert!(refused.code == 1 && refused.err.contains(&format!("app/data on node {home}")), "{refused:?}");
    let accepted = up_on_second("compose.yaml");
    assert!(accepted.code == 0 && accepted.err.contains("not the files on this node"), "{accepted:?}");
    check("up on another manager");

    let drained = nodes.cli(1).try_run(["node", "update", "--availability", "drain", &home]);
    assert!(drained.err.contains("app_db (") && drained.err.contains("app/data)"), "{drained:?}");
    wait::until("the alert names the path and the node", WAIT_TIMEOUT, || {
        let alerts = nodes.docker(1).get("gantry/alerts")?.to_string();
        let reason = format!("app/data is on node {home}, which is drained");
        wait::that(alerts.contains("VolumeUnavailable") && alerts.contains(&reason), alerts)
    });

    // Only a constraint moves the pin, and removing the constraint does not move it back.
    fixture.done(&["stop"]);
    let placement =
        format!("], deploy: {{placement: {{constraints: [node.hostname == {}]}}}}", nodes.hostname(2));
    assert!(fixture.up(&file.replace(']', &placement)).contains("Nothing was copied"));
    nodes.docker(1).ok(&format!("node update --availability active {home}"));
    fixture.up(file);
    assert_eq!(nodes.container_of("app_db").0, 2);
}

fn one_off(fixture: &Fixture) {
    let (nodes, worker) = (&fixture.nodes, fixture.nodes.hostname(3));
    nodes.docker(1).ok(&format!("node demote {worker}"));
    wait::until("the node is a worker", WAIT_TIMEOUT, || {
        let is_manager = nodes.docker(3).get("info")?["Swarm"]["ControlAvailable"] == true;
        wait::that(!is_manager, "it is a manager")
    });
    fixture.write("Dockerfile", "FROM sample:1\nCOPY word /built\n");
    fixture.write("word", "word ");
    fixture.up(&format!(
        "services:
  db: {{image: sample:1, volumes: ['data:/data'], deploy: {{placement: {{constraints: [node.hostname == {worker}]}}}}}}
  tool: {{build: ., profiles: [tools], volumes: ['data:/data'], secrets: [word]}}
volumes: {{data: {{}}}}
secrets: {{word: {{file: word}}}}"
    ));
    fixture.exec("db", &["sh", "-c", "echo row > /data/row"]);
    let read = fixture.done(&["run", "-T", "-q", "tool", "cat", "/built", "/run/secrets/word", "/data/row"]);
    assert_eq!(read, "word word row");
    fixture.done(&["down", "--volumes"]);
    let left: String =
        nodes.all().iter().map(|docker| docker.ok("ps -aq") + &docker.ok("volume ls -q")).collect();
    assert_eq!(left, "");
}

fn shared_objects(fixture: &Fixture) {
    let (docker, gantry) = (fixture.nodes.docker(1), fixture.gantry());
    docker.ok("network create lan");
    let base = "name: base
services: {proxy: {image: sample:1, secrets: [word]}}
secrets: {word: {environment: PATH}}";
    gantry.ok(&format!("up -f {}", fixture.write("base.yaml", base).display()));
    let secret = docker.ok("secret ls --format {{.Name}}");
    fixture.up(&format!(
        "services: {{web: {{image: sample:1, networks: [lan, base_default], secrets: [word]}}}}
networks: {{lan: {{external: true}}, base_default: {{external: true}}}}
secrets: {{word: {{external: true, name: {secret}}}}}"
    ));
    fixture.up("services: {web: {image: sample:1}}");
    fixture.done(&["stop"]);
    docker.ok("system prune -f");
    assert!(docker.fails("network rm lan").err.contains("in use by a release of app_web"));
    let down = gantry.try_run(["down", "-p", "base"]);
    let kept =
        ["network base_default was not removed".to_owned(), format!("secret {secret} was not removed")];
    assert!(down.code == 0 && kept.iter().all(|line| down.err.contains(line)), "{down:?}");
    fixture.done(&["rollback", "1"]);
    fixture.done(&["down"]);
    gantry.ok("down -p base");
    docker.ok("network rm lan");
    assert_eq!(docker.ok("secret ls -q") + &docker.ok("network ls -q --filter name=base_default"), "");
}

fn prepared_container(fixture: &Fixture) {
    fixture.ensure_swarm();
    let docker = fixture.nodes.docker(1);
    docker.ok("service create -d --no-resolve-image --name late --restart-delay 1h sample:1 busybox false");
    let prepared = wait::until("the next task is prepared", WAIT_TIMEOUT, || {
        let [ended, created] =
            ["exited", "created"].map(|it| docker.ok(&format!("ps -aq --filter status={it}")));
        wait::that(!ended.is_empty() && !created.is_empty(), "it is not").map(|()| created)
    });
    docker.ok("container prune -f");
    assert_eq!(docker.ok("ps -aq"), prepared);
}

fn one_writer(fixture: &Fixture) {
    // The process takes a second to stop, and records an overlap if another one holds the lock.
    let script = "mkdir /data/lock || touch /data/overlap; trap 'sleep 1; rmdir /data/lock; exit' TERM; touch /ready; while :; do sleep 0.1; done";
    let file = |name: &str, version: u32| {
        format!(
            "services:
  {name}:
    image: sample:1
    command: [sh, -c, \"{script}\"]
    stop_signal: SIGTERM
    healthcheck: {{test: test -e /ready, interval: 100ms, retries: 100}}
    environment: [VERSION={version}]
    volumes: ['data:/data']
    deploy: {{update_config: {{order: start-first}}}}
volumes: {{data: {{}}}}"
        )
    };
    let warnings = fixture.up(&file("db", 1));
    assert!(warnings.contains("start-first has no effect"), "{warnings}");
    fixture.up(&file("db", 2));
    assert_eq!(fixture.exec("db", &["ls", "/data"]), "lock", "after an update");
    assert_eq!(fixture.try_up(&file("pg", 2), &["--remove-orphans"]).code, 0);
    assert_eq!(fixture.exec("pg", &["ls", "/data"]), "lock", "after a rename");
    fixture.done(&["rollback"]);
    assert_eq!(fixture.exec("db", &["ls", "/data"]), "lock", "after the rollback of a rename");

    let inherited = |name: &str| {
        file(name, 3)
            .replace("volumes: ['data:/data']", "volumes_from: [store]")
            .replace("services:", "services:\n  store: {image: 'sample:1', volumes: ['data:/data']}")
    };
    let bound = |name: &str, path: &str| file(name, 4).replace("data:/data", &format!("./{path}:/data"));
    std::os::unix::fs::symlink("files", fixture.write("unused", "").with_file_name("link")).expect("a link");
    for (old, new) in [(inherited("db"), inherited("pg")), (bound("db", "files"), bound("pg", "link"))] {
        for text in [&old, &new] {
            let answer = fixture.try_up(text, &["--remove-orphans"]);
            assert_eq!(answer.code, 0, "{}", answer.err);
        }
        assert_eq!(fixture.exec("pg", &["ls", "/data"]), "lock", "after a rename to:\n{new}");
    }
}

fn per_replica(fixture: &Fixture) {
    fixture.up("services: {db: {image: 'sample:1', scale: 2, volumes: ['data:/data']}}\nvolumes: {data: {name: 'data-{{.Task.Slot}}'}}");
    assert_eq!(fixture.nodes.docker(1).ok("volume ls -q"), "data-1\ndata-2");
    fixture.done(&["down", "--volumes"]);
    assert_eq!(fixture.nodes.docker(1).ok("volume ls -q"), "");
}

fn left_behind(fixture: &Fixture) {
    fixture.ensure_swarm();
    let docker = fixture.nodes.docker(1);
    let file = |name: &str| format!("services: {{{name}: {{image: 'sample:1', volumes: [/data]}}}}");
    let stack_deploy = |name: &str| {
        let path = fixture.write("stack.yaml", &file(name));
        format!("stack deploy --detach=false --resolve-image never -c {} app", path.display())
    };
    docker.ok(&stack_deploy("db"));
    docker.ok(&format!("exec {} touch /data/row", fixture.nodes.container_of("app_db").1));
    let volume = docker.ok("volume ls -q");
    let refused = fixture.try_up(&file("db"), &[]);
    assert!(
        refused.code != 0 && refused.err.contains(&format!("mount {volume} at that path")),
        "{refused:?}"
    );

    let named = file("db").replace("/data", "'old:/data'");
    let said = fixture.up(&format!("{named}\nvolumes: {{old: {{external: true, name: {volume}}}}}"));
    assert!(!said.contains("is not copied"), "{said}");
    assert_eq!(fixture.exec("db", &["ls", "/data"]), "row");

    let said = fixture.try_up(&file("db"), &["--yes"]);
    assert!(said.code == 0 && said.err.contains(&format!("will not see the data in {volume}")), "{said:?}");
    assert!(docker.fails(&stack_deploy("db")).err.contains("/data would become empty"));
}

fn unreachable(fixture: &Fixture) {
    let host = fixture.nodes.hostname(3);
    fixture.up(&format!("services: {{db: {{image: 'sample:1', volumes: [/data], deploy: {{placement: {{constraints: [node.hostname == {host}]}}}}}}}}"));
    fixture.nodes.kill_daemon(3);
    wait::until("ps names the cause", WAIT_TIMEOUT, || {
        let listed = fixture.compose(&["ps"]).out;
        wait::that(listed.contains("Unknown (node is down)"), listed)
    });
    for (words, code) in [(&["stop", "--timeout", "1"][..], 1), (&["down"], 0)] {
        let answer = fixture.compose(words);
        assert!(answer.code == code && answer.err.contains(&format!("node {host} is down")), "{answer:?}");
    }
    assert!(fixture.compose(&["start"]).err.contains("application has no services"));
    fixture.nodes.start_daemon(3);
    wait::until("the container is removed", WAIT_TIMEOUT, || {
        let left = fixture.nodes.docker(3).ok("ps -aq");
        wait::that(left.is_empty(), left)
    });
}

fn external(fixture: &Fixture) {
    let file = |volume: &str| {
        format!(
            "services: {{db: {{image: 'sample:1', volumes: ['data:/data', /other]}}}}\nvolumes: {{data: {volume}}}"
        )
    };
    fixture.up(&file("{}"));
    for words in [&["down", "--volumes", "db"][..], &["down", "--volumes"]] {
        fixture.up(&file("{external: true, name: app_data}"));
        fixture.done(words);
        // Now only the Compose file marks the volume as external.
        fixture.done(&["down", "--volumes"]);
        assert_eq!(fixture.nodes.docker(1).ok("volume ls -q"), "app_data");
    }
}
