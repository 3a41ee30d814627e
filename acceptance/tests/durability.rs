//! Tests the guarantees of docs/concepts/guarantees.md on three managers, with power cuts and damaged files.
//! `crash_recovery` tests those of a single engine.
//!
//! `GANTRY_SEED` selects different faults.

mod linearizability;

use crate::stores::await_three_managers;
use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::random::Random;
use acceptance::suite::{Case, Suite, full};
use acceptance::wait;
use gantry_model::volume_move::MovePhase;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const ALL: [usize; 3] = [1, 2, 3];
/// The number of power cuts for each operation.
const ROUNDS: u64 = 6;

const CASES: &[Case<Nodes>] = &[
    full("a power cut during a certificate rotation leaves one cluster", rotation),
    full("a power cut during a restore leaves the old state or the new", restore),
    full("a power cut during a volume move leaves one whole copy", volume_move),
    full("damage to one manager's store does not reach the others", damage),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("durability", three_nodes, &[CASES, linearizability::CASES]);
    suite.add("durability", || three_nodes().on_etcd(), &[linearizability::ETCD_CASES]);
}

fn three_nodes() -> Nodes {
    let nodes = Nodes::up(3);
    nodes.move_to_disks("2G");
    await_three_managers(&nodes, 1);
    nodes
}

fn random() -> Random {
    Random::new(acceptance::random::seed(1))
}

/// Cuts the power of `numbers`, and waits until the cluster is back.
fn power_cycle(nodes: &Nodes, numbers: &[usize]) {
    nodes.cut_power(numbers);
    numbers.iter().for_each(|number| nodes.boot(*number));
    ALL.iter().for_each(|number| await_three_managers(nodes, *number));
}

/// Runs a command [`ROUNDS`] times, each followed by `check`, which learns whether the command had succeeded.
/// The first round cuts the power as soon as it has, and the others at a random point before that.
fn interrupt(nodes: &Nodes, mut command: impl FnMut() -> String, mut check: impl FnMut(bool)) {
    let (mut random, mut millis) = (random(), 0);
    for round in 0..ROUNDS {
        let (line, began) = (command(), Instant::now());
        let mut client = ChildGuard(vec![nodes.cli(1).spawn(&line)]);
        if round == 0 {
            let ended = wait::finish(&mut client.0[0]).expect("the command ends");
            assert!(ended.status.success(), "{line}: {ended:?}");
            millis = u64::try_from(began.elapsed().as_millis()).expect("a short time");
        } else {
            // This delay randomizes the point of the cut; it is not synchronization.
            let point = random.below(millis);
            println!("  {line}: cut after {point} of {millis} ms");
            std::thread::sleep(Duration::from_millis(point));
        }
        let has_succeeded = client.0[0].try_wait().is_ok_and(|it| it.is_some_and(|it| it.success()));
        power_cycle(nodes, &ALL);
        drop(client);
        check(has_succeeded);
    }
}

fn rotation(nodes: &Nodes) {
    let root = |number| {
        wait::until("the rotation has ended", 2 * WAIT_TIMEOUT, || {
            let swarm = nodes.docker(number).get("swarm")?;
            wait::that(swarm["RootRotationInProgress"] == false, "it goes on")?;
            Ok(swarm["TLSInfo"]["TrustRoot"].clone())
        })
    };
    let mut before = root(1);
    let check = |has_succeeded: bool| {
        let now = root(1);
        assert!(!has_succeeded || now != before, "an acknowledged rotation is lost");
        assert!(ALL.iter().all(|number| root(*number) == now));
        before = now;
    };
    interrupt(nodes, || "swarm ca --rotate --quiet".to_owned(), check);
}

fn configs(nodes: &Nodes, number: usize) -> String {
    nodes.docker(number).ok("config ls --format {{.Name}}")
}

fn create_config(nodes: &Nodes, number: usize, name: &str) {
    let created = nodes.docker(number).with_input(&format!("config create {name} -"), b"x");
    assert_eq!(created.code, 0, "{created:?}");
}

fn restore(nodes: &Nodes) {
    let file = nodes.path("swarm.backup").display().to_string();
    create_config(nodes, 1, "saved");
    nodes.cli(1).ok(&format!("swarm backup {file}"));
    let command = || {
        if configs(nodes, 1) == "saved" {
            nodes.docker(1).ok("config rm saved");
            create_config(nodes, 1, "later");
        }
        format!("swarm restore --force {file}")
    };
    interrupt(nodes, command, |has_succeeded| {
        let found = configs(nodes, 1);
        assert!(found == "saved" || found == "later" && !has_succeeded, "{found}");
        assert!(ALL.iter().all(|number| configs(nodes, *number) == found));
    });
}

fn volume_move(nodes: &Nodes) {
    ALL.iter().for_each(|number| nodes.import_quick_to_stop(*number));
    let create =
        "service create -d --no-resolve-image --restart-delay 0s --name db --mount src=data,dst=/data";
    nodes.docker(1).ok(&format!("{create} {IMAGE}"));
    running(nodes, 1, "db", 1);
    // Returns the service's node, and the output of a script in its container.
    let run = |script: &str| {
        wait::until("the service runs", 2 * WAIT_TIMEOUT, || {
            let moved = nodes.docker(1).get("gantry/resources/volume-move/data").unwrap_or_default();
            let phase = serde_json::from_value::<MovePhase>(moved["Status"]["Phase"].clone());
            wait::that(!phase.is_ok_and(MovePhase::is_active), moved.to_string())?;
            let (node, id) = nodes.try_container_of("db")?;
            let answer = nodes.docker(node).try_run(["exec", &id, "sh", "-ec", script]);
            wait::that(answer.code == 0, answer.err).map(|()| (node, answer.out))
        })
    };
    let sums = "cd /data; cat * | md5sum";
    let (home, expected) =
        run(&format!("for n in $(seq 40); do head -c 500000 /dev/urandom > /data/$n; done; {sums}"));
    // The images must survive too, although no container has used them.
    for number in ALL {
        nodes.sh(number, &format!("sync -f {}", nodes.node(number).data.display()));
    }
    let home = std::cell::Cell::new(home);
    let target = || home.get() % 3 + 1;
    let command = || format!("volume move data {}", nodes.hostname(target()));
    interrupt(nodes, command, |has_succeeded| {
        let (node, found) = run(sums);
        assert_eq!(found, expected);
        assert!(node == target() || node == home.get() && !has_succeeded, "on node {node}");
        wait::until("one copy is left", WAIT_TIMEOUT, || {
            let has_copy = |number: &usize| nodes.docker(*number).get("volumes/data").is_ok();
            let copies: Vec<usize> = ALL.into_iter().filter(has_copy).collect();
            wait::that(copies == [node], format!("{copies:?}"))
        });
        home.set(node);
    });
}

/// Returns the path of a file in the store of node `number`.
fn store_file(nodes: &Nodes, number: usize, name: &str) -> PathBuf {
    let data = nodes.node(number).data;
    let found = nodes.sh(number, &format!("find {} -name {name}", data.display()));
    assert_eq!(found.lines().count(), 1, "{name}: {found}");
    nodes.root(number).join(found.trim_start_matches('/'))
}

/// Changes the term of every vote in a Raft log, old copies included.
fn change_votes(content: &mut [u8]) {
    let places = Vec::from_iter((0..content.len()).filter(|at| content[*at..].starts_with(b"\"term\":")));
    assert!(!places.is_empty());
    places.into_iter().for_each(|at| content[at + 7] = b'9');
}

fn damage(nodes: &Nodes) {
    // Only a restore writes a snapshot at once.
    let backup = nodes.path("swarm.backup").display().to_string();
    nodes.cli(1).ok(&format!("swarm backup {backup}"));
    nodes.cli(1).ok(&format!("swarm restore --force {backup}"));
    await_three_managers(nodes, 1);
    let halve: fn(&mut Vec<u8>) = |content| content.truncate(content.len() / 2);
    let flip: fn(&mut Vec<u8>) = |content| content[40] ^= 1;
    let vote: fn(&mut Vec<u8>) = |content| change_votes(content);
    let (log, snapshot) = ("log.redb", "snapshot.json.zst");
    let faults = [(log, vote), (log, halve), (snapshot, flip), (snapshot, halve), (log, Vec::clear)];
    for (round, (name, change)) in faults.into_iter().enumerate() {
        let (victim, config) = (nodes.leader(), format!("c{round}"));
        let other = victim % 3 + 1;
        create_config(nodes, victim, &config);
        nodes.kill_daemon(victim);
        let file = store_file(nodes, victim, name);
        let whole = std::fs::read(&file).expect("the file");
        let mut damaged = whole.clone();
        change(&mut damaged);
        std::fs::write(&file, &damaged).expect("the damage");
        nodes.start_daemon(victim);
        let is_refused =
            wait::until("the manager refuses its store, or has a new copy", WAIT_TIMEOUT, || {
                let swarm = nodes.docker(victim).get("info")?["Swarm"].take();
                if swarm["LocalNodeState"] == "error" {
                    let error = swarm["Error"].as_str().unwrap_or_default();
                    assert!(error.contains(name) && error.contains("swarm leave"), "{error}");
                    return Ok(true);
                }
                nodes.docker(victim).get(&format!("configs/{config}")).map(|_| false)
            });
        // Only an empty log can be told from a whole one without reading it.
        assert_eq!(is_refused, !damaged.is_empty(), "round {round}");
        wait::until("the others accept writes", WAIT_TIMEOUT, || {
            let updated = nodes.docker(other).try_run(["swarm", "update", "--task-history-limit", "4"]);
            wait::that(updated.code == 0, updated.err)
        });
        if is_refused {
            nodes.kill_daemon(victim);
            std::fs::write(&file, whole).expect("the repair");
            nodes.start_daemon(victim);
        }
        await_three_managers(nodes, victim);
        assert!(ALL.iter().all(|number| configs(nodes, *number).lines().count() == round + 1));
    }
}
