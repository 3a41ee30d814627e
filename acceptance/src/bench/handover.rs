//! Measures client latency while a server hands over its state and 500 connections, against a baseline
//! without updates.

use super::table;
use crate::cluster::{WAIT_TIMEOUT, up_with_image};
use crate::players::{Players, Response};
use crate::{request, wait};
use std::ops::Range;
use std::time::{Duration, Instant};

const PLAYERS: usize = 500;
const RATE: u32 = 10_000;
const UPDATES: u64 = 10;
/// Length of each measurement, starting at the update command. The baseline uses the same length.
const MEASUREMENT_WINDOW: Duration = Duration::from_secs(2);
/// Messages scheduled within this margin of a version switch are attributed to the switch.
const SWITCH_MARGIN: Duration = Duration::from_millis(10);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = up_with_image(1);
    nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let labels = "--label gantry.sockets=80 --label gantry.handover=SIGUSR1 --stop-signal SIGTERM";
    let _game = nodes.service("game").publish("8080:80").flags(labels).runs("/sample-server game").create();
    let address = format!("{}:8080", nodes.address(1));
    wait::until("the game answers", WAIT_TIMEOUT, || request::post_at(&address, "game", "", ""));
    let players = Players::start(&address, PLAYERS, RATE).map_err(|e| format!("connect the players: {e}"))?;
    let (mut calm, mut updates) = (Vec::new(), Vec::new());
    for version in 2..2 + UPDATES {
        calm.push(watched(|| ()));
        let update = format!("service update -d --env-add VERSION={version} game");
        updates.push(watched(|| drop(nodes.cli(1).ok(&update))));
    }
    let answers = players.stop().map_err(|e| format!("play: {e}"))?;
    let first = |version| answers.iter().find(|answer| answer.version == version).map(|first| first.due);
    let changes: Vec<_> =
        (2..2 + UPDATES).filter_map(first).map(|at| at - SWITCH_MARGIN..at + SWITCH_MARGIN).collect();
    println!("{PLAYERS} WebSockets, {RATE} messages in a second, {} hand-overs; times in ms", changes.len());
    let rows = [
        ("without an update", calm),
        ("2 s from each update on", updates),
        ("10 ms around each hand-over", changes),
    ];
    table(
        &["when", "messages", "median", "p99", "p99.9", "longest"],
        &rows.map(|(name, spans)| row(name, &answers, &spans)),
    );
    Ok(())
}

fn watched(operation: impl FnOnce()) -> Range<Instant> {
    let begun = Instant::now();
    operation();
    std::thread::sleep(MEASUREMENT_WINDOW.saturating_sub(begun.elapsed()));
    begun..Instant::now()
}

fn row(name: &str, answers: &[Response], spans: &[Range<Instant>]) -> Vec<String> {
    let within = answers.iter().filter(|answer| spans.iter().any(|span| span.contains(&answer.due)));
    let mut times: Vec<Duration> = within.map(|answer| answer.took).collect();
    times.sort_unstable();
    let at = |thousandths: usize| times.get(times.len().saturating_sub(1) * thousandths / 1000);
    let ms =
        [500, 990, 999, 1000].map(|part| format!("{:.2}", at(part).map_or(0.0, Duration::as_secs_f64) * 1e3));
    [name.to_owned(), times.len().to_string()].into_iter().chain(ms).collect()
}
