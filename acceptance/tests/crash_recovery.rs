//! Kills the daemon at random points under concurrent load. After each restart, all acknowledged changes must
//! persist, and the disk and kernel must hold exactly the objects that the daemon lists.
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
    case("30 kills lose nothing acknowledged and bring back nothing removed", |nodes| kill(nodes, 30)),
    full("300 kills lose nothing acknowledged and bring back nothing removed", |nodes| kill(nodes, 300)),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let node = || {
        let nodes = Nodes::up(1);
        nodes.import_sample(1);
        nodes
    };
    suite.add("crash_recovery", node, &[CASES]);
}

fn kill(nodes: &Nodes, kills: u64) {
    let seed =
        std::env::var("GANTRY_SEED").map_or(kills, |seed| seed.parse().expect("GANTRY_SEED is a number"));
    println!("  {kills} kills, seed {seed}");
    let mut random = Random::new(seed);
    let socket = nodes.docker(1).socket().to_owned();
    let mut clients: Vec<Client> =
        (0..CLIENTS).map(|n| Client::new(n, &socket, Random::new(seed ^ (n + 1) << 32))).collect();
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
        // Sometimes the daemon is killed again while it recovers.
        if random.below(4) == 0 {
            nodes.start_daemon_killed_after(1, Duration::from_millis(random.below(150)));
        }
        nodes.start_daemon(1);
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
