//! Live updates (socket and state handover) and live migration on two nodes. See docs/guides/live-updates.md.

mod live_migration;
mod sockets;
mod state;

use acceptance::cluster::{WAIT_TIMEOUT, with_image};
use acceptance::nodes::{Nodes, Setup};
use acceptance::service::{Service, ServiceBuilder};
use acceptance::suite::Suite;
use acceptance::wait;

/// The node that runs the game. Manager requests are sent to node 1.
const HOME: usize = 2;

/// Returns a builder for the game service, with an inherited socket and a routing mesh port.
fn game(nodes: &Nodes) -> ServiceBuilder<'_> {
    let wanted = nodes.service("game").publish("8080:80").runs("/sample-server game");
    let place = format!("--constraint node.hostname=={}", nodes.hostname(HOME));
    wanted.flags(&place).flags("--label gantry.sockets=80 --stop-signal SIGTERM --update-monitor 100ms")
}

/// Creates the game service and waits until it is reachable through the other node.
fn open<'n>(nodes: &'n Nodes, game: ServiceBuilder<'n>) -> Service<'n> {
    let game = game.create();
    wait::until("the game answers", WAIT_TIMEOUT, || nodes.try_from_outside("http://NODE1:8080/"));
    game
}

fn begin_update(nodes: &Nodes, version: u64, flags: &str) {
    nodes.docker(1).ok(&format!("service update -d --env-add VERSION={version} {flags} game"));
}

/// Waits until the update reaches `state` and the game has exactly one container.
fn await_update(nodes: &Nodes, game: &Service<'_>, state: &str) {
    wait::until(&format!("the update is {state}"), WAIT_TIMEOUT, || {
        let now = nodes.docker(1).get("services/game")?["UpdateStatus"]["State"].clone();
        wait::that(now == state && game.containers().len() == 1, format!("{now}\n{}", tasks(nodes)))
    });
}

fn update(nodes: &Nodes, game: &Service<'_>, version: u64, flags: &str) {
    begin_update(nodes, version, flags);
    await_update(nodes, game, "completed");
    let answer = nodes.from_outside("http://NODE1:8080/");
    assert!(answer.ends_with(&format!("version={version}\n")), "{answer}");
}

fn tasks(nodes: &Nodes) -> String {
    nodes.docker(1).ok("service ps --no-trunc game")
}

/// Asserts that no network namespaces or volumes remain on any node.
fn assert_nothing_is_left(nodes: &Nodes) {
    for (number, docker) in (1..).zip(nodes.all()) {
        wait::until("nothing is left", WAIT_TIMEOUT, || {
            let dir = nodes.run_dir(number).join("network/netns");
            let namespaces: Vec<_> = std::fs::read_dir(&dir).map_err(|e| format!("{dir:?}: {e}"))?.collect();
            let volumes = docker.ok("volume ls -q");
            wait::that(
                namespaces.is_empty() && volumes.trim().is_empty(),
                format!("{namespaces:?} {volumes}"),
            )
        });
    }
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let up = || {
        let setup = Setup::new(2);
        let criu = format!("--criu={}", setup.path(live_migration::CRIU).display());
        with_image(setup.flags(&[&criu]).up())
    };
    suite.add("handover", up, &[sockets::CASES, state::CASES, live_migration::CASES]);
}
