//! Kills the daemon or cuts the power at random points under concurrent load. After each restart, all
//! acknowledged changes must persist, and the disk and kernel must hold exactly the objects that the daemon
//! lists.
//!
//! `GANTRY_SEED` selects a different request sequence.

mod client;
mod leaks;

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::random::Random;
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use client::Client;
use std::time::Duration;

/// Number of concurrent clients.
const CLIENTS: u64 = 4;

const CASES: &[Case<Nodes>] = &[
    case("30 kills lose nothing acknowledged and bring back nothing removed", |nodes| {
        crash(nodes, Fault::Kill, 30)
    }),
    full("300 kills lose nothing acknowledged and bring back nothing removed", |nodes| {
        crash(nodes, Fault::Kill, 300)
    }),
];

const POWER_CASES: &[Case<Nodes>] = &[
    case("a volume keeps the files from its image through a power cut", populated_volume),
    case("10 power cuts lose nothing acknowledged and leave nothing incomplete", |nodes| {
        crash(nodes, Fault::PowerCut, 10)
    }),
    full("100 power cuts lose nothing acknowledged and leave nothing incomplete", |nodes| {
        crash(nodes, Fault::PowerCut, 100)
    }),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    PowerCut,
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("crash_recovery", || Nodes::up(1), &[CASES]);
    let on_disk = || {
        let nodes = Nodes::up(1);
        nodes.move_to_disks("2G");
        nodes
    };
    suite.add("crash_recovery", on_disk, &[POWER_CASES]);
}

fn crash(nodes: &Nodes, fault: Fault, kills: u64) {
    let seed = acceptance::random::seed(kills);
    println!("  seed {seed}");
    nodes.import_sample(1);
    nodes.docker(1).ok(&format!("run --rm {IMAGE} true"));
    let mut random = Random::new(seed);
    let mut clients: Vec<Client> =
        (0..CLIENTS).map(|n| Client::new(n, nodes, Random::new(seed ^ (n + 1) << 32))).collect();
    let mut acts = 0;
    for round in 1..=kills {
        // This delay randomizes the crash point; it is not synchronization.
        let life = Duration::from_millis(20 + random.below(700));
        std::thread::scope(|scope| {
            for client in &mut clients {
                scope.spawn(|| client.work());
            }
            std::thread::sleep(life);
            nodes.kill_daemon(1);
        });
        if fault == Fault::PowerCut {
            nodes.cut_power(&[1]);
            clients.iter_mut().for_each(Client::lose_power);
            nodes.boot(1);
        } else {
            // Sometimes the daemon is killed again while it recovers.
            if random.below(4) == 0 {
                nodes.start_daemon_killed_after(1, Duration::from_millis(random.below(150)));
            }
            nodes.start_daemon(1);
        }
        let warnings: Vec<String> = clients.iter_mut().flat_map(Client::compare).collect();
        assert!(warnings.is_empty(), "round {round}, seed {seed}:\n{}", warnings.join("\n"));
        wait::until(
            &format!("round {round}, seed {seed}: nothing is left over"),
            Duration::from_secs(15),
            || leaks::compare(nodes),
        );
        acts += clients.iter_mut().map(Client::take_count).sum::<u64>();
    }
    println!("  {acts} acknowledged acts");
    assert!(acts > kills * 5, "the clients did some work: {acts} acts");
    leave_nothing(nodes);
}

fn populated_volume(nodes: &Nodes) {
    nodes.import_sample(1);
    nodes.docker(1).ok(&format!("create -v tools:/bin {IMAGE}"));
    nodes.cut_power(&[1]);
    nodes.boot(1);
    nodes.docker(1).ok(&format!("run --rm -v tools:/copy {IMAGE} busybox cmp /bin/busybox /copy/busybox"));
}

/// Removes everything that a user can remove, and checks that nothing is left.
fn leave_nothing(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let all = docker.ok("ps -aq");
    if !all.is_empty() {
        docker.ok(&format!("rm -f -v {}", all.replace('\n', " ")));
    }
    docker.ok("system prune -a -f --volumes");
    docker.ok("volume prune -a -f");
    wait::until("nothing is left over", Duration::from_secs(15), || leaks::compare(nodes));
    for kind in ["image ls -q", "volume ls -q", "network ls -q --filter type=custom"] {
        assert_eq!(docker.ok(kind), "", "{kind} (of {IMAGE} and others)");
    }
    for dir in ["images/blobs/sha256", "images/layers"] {
        let left = leaks::names(&leaks::data(nodes).join(dir));
        assert!(left.is_empty(), "{dir} of no image: {left:?}");
    }
}
