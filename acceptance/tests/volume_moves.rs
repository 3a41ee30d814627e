//! `gantry volume move` between real nodes. The planner's `volume_moves` interrupts a move in every phase,
//! and the engine's `volumes::transfer` tests the copy.

use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use std::path::{Path, PathBuf};
use std::process::Command;

const CASES: &[Case<Nodes>] = &[
    case("a volume moves with its service, and back", there_and_back),
    full("PostgreSQL loses no committed row in a move", postgres),
    full("a move outlives the daemons of its source, its target and the leader", killed_daemons),
    full("a full target leaves the volume where it was", full_target),
    full("a move is refused for a plain container, and can be cancelled", refused_and_cancelled),
    full("a manager relays a move between nodes that cannot reach each other", relayed),
    full("a worker sends its volumes directly, and can be promoted again", worker),
    full("a drain moves the node's volumes on request", drain),
    full("a restore of the store does not bring back a move", restored),
];

/// Logs each start and stop to the volume. Shutdown blocks while the volume contains a file named `hold`.
const SCRIPT: &str = "trap 'while test -e /data/hold; do sleep 0.1; done; echo stop >> /data/log; exit' TERM; echo start >> /data/log; while :; do sleep 0.1; done";

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("volume_moves", three_nodes, &[CASES]);
}

fn three_nodes() -> Nodes {
    let nodes = Nodes::up(3);
    (1..=3).for_each(|number| nodes.import_quick_to_stop(number));
    nodes
}

/// Creates the service `db`, with the volume `data` on node 2.
fn create_with(nodes: &Nodes, flags: &str, script: &str) {
    nodes.docker(2).ok("volume create --label team=shop data");
    let words = "service create -d --no-resolve-image --name db".split(' ').chain(flags.split_whitespace());
    nodes.docker(1).ok_args(&words.chain(["sample:1", "/bin/sh", "-c", script]).collect::<Vec<_>>());
    running(nodes, 1, "db", 1);
    wait::until("the node reports the volume's id", WAIT_TIMEOUT, || {
        let refusal = nodes.cli(1).fails(&command(nodes, "", 2)).err;
        wait::that(refusal.contains("it is already on node"), refusal)
    });
}

fn create(nodes: &Nodes) {
    create_with(nodes, "--mount src=data,dst=/data --stop-signal TERM --stop-grace-period 2m", SCRIPT);
    await_service(nodes, 2);
}

/// Returns a volume's mount point on the host.
fn content(nodes: &Nodes, node: usize, volume: &str) -> PathBuf {
    nodes.docker(node).ok_args(&["volume", "inspect", "--format", "{{.Mountpoint}}", volume]).into()
}

fn staging(nodes: &Nodes, node: usize) -> PathBuf {
    nodes.docker(node).ok("volume create probe");
    content(nodes, node, "probe").ancestors().nth(3).expect("the data directory").join("staging")
}

fn sh(nodes: &Nodes, script: &str) -> String {
    let (node, id) = nodes.container_of("db");
    nodes.docker(node).ok_args(&["exec", &id, "sh", "-ec", script])
}

fn command(nodes: &Nodes, flags: &str, target: usize) -> String {
    format!("volume move {flags} data {}", nodes.hostname(target))
}

/// Waits until the move reaches one of `phases`, and returns the phase and its message.
fn await_phase(nodes: &Nodes, phases: &[&str]) -> (String, String) {
    wait::until(&format!("the move is in one of {phases:?}"), WAIT_TIMEOUT * 2, || {
        let status = nodes.docker(1).get("gantry/resources/volume-move/data")?["Status"].clone();
        let [phase, message] =
            ["Phase", "Message"].map(|key| status[key].as_str().unwrap_or_default().to_owned());
        wait::that(phases.contains(&phase.as_str()), status.to_string()).map(|()| (phase, message))
    })
}

/// Waits until the service runs on node `home` with all lines from earlier tasks in its log, and returns the
/// log.
fn await_service(nodes: &Nodes, home: usize) -> String {
    wait::until("the service runs with its whole log", WAIT_TIMEOUT, || {
        let (node, id) = nodes.try_container_of("db")?;
        let log = nodes.docker(node).try_run(["exec", &id, "cat", "/data/log"]).out;
        let is_whole = log.replace("start\nstop\n", "") == "start\n";
        wait::that(node == home && is_whole, format!("on node {node}: {log}")).map(|()| log)
    })
}

/// Waits until no node other than `home` has a full or partial copy of the volume.
fn await_single_copy(nodes: &Nodes, home: usize) {
    for node in 1..=3 {
        let staging = staging(nodes, node);
        wait::until("one copy is left", WAIT_TIMEOUT, || {
            let has_volume = nodes.docker(node).try_run(["volume", "inspect", "data"]).code == 0;
            wait::that(
                has_volume == (node == home) && !staging.join("data").exists(),
                format!("not on node {node}"),
            )
        });
    }
    assert_eq!(nodes.cli(1).ok("volume ls --cluster --format {{.Node}}"), nodes.hostname(home));
}

/// Starts a move and blocks it while the service is stopping. Returns the path of the `hold` file.
fn start_and_hold(nodes: &Nodes, source: usize, target: usize) -> PathBuf {
    let hold = content(nodes, source, "data").join("hold");
    std::fs::write(&hold, "").expect("create a file");
    nodes.cli(1).ok(&command(nodes, "--detach", target));
    wait::until("the next task waits for the move", WAIT_TIMEOUT, || {
        let tasks = nodes.docker(1).ok("service ps --no-trunc --format {{.CurrentState}}:{{.Error}} db");
        wait::that(
            tasks.lines().any(|task| task.starts_with("Pending") && task.contains("volume data is moving")),
            tasks,
        )
    });
    hold
}

/// Unblocks the container held by [`start_and_hold`].
fn release(nodes: &Nodes, hold: &Path) {
    let (node, id) = nodes.container_of("db");
    std::fs::remove_file(hold).expect("remove a file");
    wait::until("the container ends", WAIT_TIMEOUT, || {
        wait::that(!nodes.docker(node).ok("ps -q").contains(&id), "it runs")
    });
}

fn there_and_back(nodes: &Nodes) {
    create(nodes);
    sh(nodes, "echo row > /data/a; ln /data/a /data/b; chown 7:8 /data/a; chmod 4750 /data/a");
    for (target, starts) in [(3, 2), (2, 3)] {
        assert!(nodes.cli(1).ok(&command(nodes, "", target)).ends_with("data: Moved"));
        assert_eq!(nodes.container_of("db").0, target);
        assert_eq!(await_service(nodes, target).matches("start").count(), starts);
        assert_eq!(sh(nodes, "stat -c %u:%g:%a:%h /data/b"), "7:8:4750:2");
        assert_eq!(nodes.docker(target).ok("volume inspect --format {{.Labels.team}} data"), "shop");
        await_single_copy(nodes, target);
    }
    let home = nodes.hostname(2);
    for docker in [nodes.docker(1), nodes.docker(3)] {
        let refusal = docker.fails("run --rm -v data:/data sample:1 true").err;
        assert!(refusal.contains(&format!("volume data is on node {home}")), "{refusal}");
        assert!(refusal.contains(&format!("gantry --node {home}")), "{refusal}");
    }
    nodes.docker(2).ok("run --rm -v data:/data sample:1 cat /data/a");
    // The container of the task that ran on node 3 outlives the volume there.
    let old = nodes.docker(3).ok("ps -aq --latest");
    let refusal = nodes.docker(3).fails(&format!("run --rm --volumes-from {old} sample:1 true")).err;
    assert!(refusal.contains(&format!("volume data is on node {home}")), "{refusal}");
    nodes.docker(1).ok("volume create --label com.docker.compose.volume=data data");
    let refusal = nodes.docker(1).fails("run --rm -v data:/data sample:1 true").err;
    assert!(refusal.contains("that Docker Compose created"), "{refusal}");
    nodes.docker(1).ok("volume rm data");
    let refusal = nodes.docker(1).fails("volume rm data").err;
    assert!(refusal.contains(&format!("Node {home} has it")), "{refusal}");
    nodes.docker(3).ok("volume create data");
    let backup = nodes.docker(3).try_run(["run", "--rm", "-v", "data:/data", "sample:1", "true"]);
    assert!(backup.code == 0 && backup.err.contains("gets a separate volume"), "{backup:?}");
}

fn postgres(nodes: &Nodes) {
    const BIN: &str = "/usr/lib/postgresql/15/bin";
    let host = [("/usr", "/usr"), ("/usr/lib", "/lib"), ("/usr/lib64", "/lib64")];
    let host = host.map(|(source, target)| format!("--mount type=bind,src={source},dst={target},readonly"));
    let flags = format!("{} --mount src=data,dst=/tmp --user postgres --stop-signal SIGINT", host.join(" "));
    let script = format!(
        "test -e /tmp/pg || {BIN}/initdb -N --no-locale -k -D /tmp/pg; exec {BIN}/postgres -D /tmp/pg -k /tmp -c jit=off"
    );
    create_with(nodes, &flags, &script);
    let psql = |sql: &str| -> Result<String, String> {
        let (node, id) = nodes.try_container_of("db")?;
        let done =
            nodes.docker(node).try_run(["exec", &id, &format!("{BIN}/psql"), "-h", "/tmp", "-qAtc", sql]);
        wait::that(done.code == 0, done.err).map(|()| done.out)
    };
    let table = "create table t as select -n as n from generate_series(1, 500000) n";
    wait::until("PostgreSQL answers", WAIT_TIMEOUT, || psql(table));
    let (mut committed, mut next) = (Vec::new(), 0_u64);
    for target in [3, 1] {
        let mut client = nodes.cli(1).spawn(&command(nodes, "", target));
        let status = wait::until("the move ends", WAIT_TIMEOUT * 2, || {
            next += 1;
            committed.extend(psql(&format!("insert into t values ({next})")).ok().map(|_| next.to_string()));
            client.try_wait().expect("ask for the client").ok_or_else(|| "it runs".to_owned())
        });
        assert!(status.success(), "{:?}", wait::finish(&mut client));
        let rows = wait::until("PostgreSQL answers", WAIT_TIMEOUT, || psql("select n from t where n > 0"));
        let lost: Vec<&String> =
            committed.iter().filter(|row| !rows.lines().any(|line| line == row.as_str())).collect();
        assert!(lost.is_empty() && !committed.is_empty(), "{lost:?} of {committed:?}");
        assert_eq!(nodes.container_of("db").0, target);
    }
}

fn killed_daemons(nodes: &Nodes) {
    create(nodes);
    let sum = sh(nodes, "dd if=/dev/urandom of=/data/large bs=1M count=200 2> /dev/null; md5sum /data/large");
    let mut home = 2;
    for victim in ["source", "target", "leader"] {
        for is_stopping in [false, true] {
            let target = home % 3 + 1;
            let table = nodes.docker(1).ok("node ls --format {{.Hostname}}:{{.ManagerStatus}}");
            let leader = (1..=3).find(|node| table.contains(&format!("{}:Leader", nodes.hostname(*node))));
            let killed = match victim {
                "source" => home,
                "target" => target,
                _ => leader.expect("a leader"),
            };
            let hold = is_stopping.then(|| start_and_hold(nodes, home, target));
            if !is_stopping {
                nodes.cli(1).ok(&command(nodes, "--detach", target));
            }
            nodes.kill_daemon(killed);
            nodes.start_daemon(killed);
            if let Some(hold) = hold {
                release(nodes, &hold);
            }
            let (phase, message) = await_phase(nodes, &["succeeded", "failed"]);
            println!(
                "  the {victim} was killed (while the service stopped: {is_stopping}): {phase} {message}"
            );
            if phase == "succeeded" {
                home = target;
            }
            await_service(nodes, home);
            assert_eq!(sh(nodes, "md5sum /data/large"), sum);
            await_single_copy(nodes, home);
            running(nodes, 1, "db", 1);
        }
    }
}

fn full_target(nodes: &Nodes) {
    create(nodes);
    let holder = nodes.playground().node(3).expect("a node").holder().to_string();
    let on_target = |script: String| {
        wait::stdout(Command::new("nsenter").args(["--mount", "--target", &holder, "sh", "-ec", &script]))
    };
    let dir = staging(nodes, 3).display().to_string();
    on_target(format!("mkdir -p {dir}; mount -t tmpfs -o size=80m small {dir}"));

    // The volume outgrows the target while the service stops.
    let hold = start_and_hold(nodes, 2, 3);
    std::fs::write(hold.with_file_name("large"), vec![1_u8; 90 << 20]).expect("write a file");
    release(nodes, &hold);
    assert!(await_phase(nodes, &["failed"]).1.contains("not enough space"));
    let log = await_service(nodes, 2);
    wait::until("status names the move", WAIT_TIMEOUT, || {
        let status = nodes.cli(1).try_run(["status"]).out;
        wait::that(status.contains("not enough space"), status)
    });

    // This time the lack of space is detected before the service stops.
    assert!(nodes.cli(1).fails(&command(nodes, "", 3)).err.contains("not enough space"));
    assert_eq!(await_service(nodes, 2), log);
    wait::until("the copy is removed", WAIT_TIMEOUT, || {
        let left = on_target(format!("ls {dir}"));
        wait::that(left.is_empty(), left)
    });
    on_target(format!("umount --lazy {dir}"));
    await_single_copy(nodes, 2);
}

fn refused_and_cancelled(nodes: &Nodes) {
    create(nodes);
    nodes.docker(2).ok("create --name plain -v data:/data sample:1");
    assert!(nodes.cli(1).fails(&command(nodes, "", 3)).err.contains("container plain uses volume data"));
    nodes.docker(2).ok("rm plain");
    let hold = start_and_hold(nodes, 2, 3);
    assert_eq!(
        nodes.cli(1).ok("volume ls --cluster --format {{.Move}}"),
        format!("stopping, to {}", nodes.hostname(3))
    );
    nodes.cli(1).ok("volume move --cancel data");
    release(nodes, &hold);
    assert_eq!(await_service(nodes, 2), "start\nstop\nstart\n");
    await_single_copy(nodes, 2);
}

fn relayed(nodes: &Nodes) {
    create(nodes);
    let sum = sh(nodes, "dd if=/dev/urandom of=/data/large bs=1M count=20 2> /dev/null; md5sum /data/large");
    nodes.cut(2, 3);
    nodes.cli(1).ok(&command(nodes, "", 3));
    await_service(nodes, 3);
    assert_eq!(sh(nodes, "md5sum /data/large"), sum);
    assert!(nodes.daemon_log(3).contains("relaying a node stream"));
}

fn worker(nodes: &Nodes) {
    let host = nodes.hostname(2);
    nodes.docker(1).ok(&format!("node demote {host}"));
    wait::until("the node is a worker", WAIT_TIMEOUT, || {
        let is_manager = nodes.docker(2).ok("info --format {{.Swarm.ControlAvailable}}");
        let listens = nodes.connect_on(3, &format!("{}:2377", nodes.address(2))).is_ok();
        wait::that(is_manager == "false" && listens, "it is a manager, or does not listen")
    });
    create(nodes);
    nodes.cli(1).ok(&command(nodes, "", 3));
    await_service(nodes, 3);
    assert!(!nodes.daemon_log(3).contains("relaying a node stream"));
    nodes.docker(1).ok(&format!("node promote {host}"));
    wait::until("the node is a manager", WAIT_TIMEOUT, || {
        let answer = nodes.docker(2).try_run(["node", "ls"]);
        wait::that(answer.code == 0, answer.err)
    });
}

fn drain(nodes: &Nodes) {
    let flags = format!(
        "--mount src=data,dst=/data --mount dst=/anonymous --stop-signal TERM --constraint node.hostname!={}",
        nodes.hostname(1)
    );
    create_with(nodes, &flags, SCRIPT);
    await_service(nodes, 2);
    sh(nodes, "touch /anonymous/row");
    wait::until("both volumes are recorded and reported", WAIT_TIMEOUT, || {
        let records = nodes.cli(1).ok("volume ls --cluster -q");
        let refusal = nodes.cli(1).fails(&command(nodes, "", 2)).err;
        wait::that(records.lines().count() == 2 && refusal.contains("it is already on node"), refusal)
    });
    let drain =
        |node: usize| format!("node update --availability drain --move-volumes {}", nodes.hostname(node));
    nodes.cli(1).ok(&drain(2));
    await_service(nodes, 3);
    sh(nodes, "ls /anonymous/row");
    assert_eq!(nodes.docker(2).ok("volume ls -q"), "");

    // No node is left that could take the service.
    assert!(nodes.cli(1).fails(&drain(3)).err.contains("was not drained"));
    let availability = |node: usize| {
        nodes.docker(1).ok(&format!("node inspect -f {{{{.Spec.Availability}}}} {}", nodes.hostname(node)))
    };
    assert_eq!([availability(2), availability(3)], ["drain", "active"]);
}

fn restored(nodes: &Nodes) {
    create(nodes);
    let hold = start_and_hold(nodes, 2, 3);
    let backup = nodes.path("store").display().to_string();
    nodes.cli(1).ok(&format!("swarm backup {backup}"));
    release(nodes, &hold);
    await_phase(nodes, &["succeeded"]);
    nodes.cli(1).ok("volume move --cancel data");
    nodes.cli(1).ok(&format!("swarm restore --force {backup}"));
    assert_eq!(nodes.cli(1).ok("resource ls -q volume-move"), "");
    wait::until("the service runs on the target", WAIT_TIMEOUT, || {
        wait::that(nodes.try_container_of("db")?.0 == 3, "it runs elsewhere")
    });
    await_single_copy(nodes, 3);
}
