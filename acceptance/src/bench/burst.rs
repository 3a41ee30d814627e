//! Starts a burst of short-lived containers, as a CI system would. Measures the time until all have exited
//! and the memory that the daemon retains. If `GANTRY_BEFORE` points to an older `gantry` binary, that build
//! is measured first.

use super::baseline::{MockDaemon, StartMode};
use super::{api, memory, table, timed};
use crate::cluster::{image, up_with_image};
use crate::docker::{Docker, answer};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Containers started at once.
const BURST_SIZE: usize = 300;
const ROUNDS: usize = 3;
/// Delay before measuring memory, long enough for the daemon to release unused pages.
const SETTLE_DELAY: Duration = Duration::from_secs(15);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    super::with_previous_build("burst")?;
    let nodes = up_with_image(1);
    let (docker, image) = (nodes.docker(1), image(&nodes));
    let socket = docker.socket().to_owned();
    let resident = || {
        let daemon = memory::processes_with(&format!("{}/node1.sock", nodes.playground().name));
        memory::sum(&daemon, memory::MemoryKind::Resident) / 1024
    };
    api::full_lifecycle(&socket, &image, "first")?;
    let mut rows = vec![vec!["before".to_owned(), String::new(), String::new(), resident().to_string()]];
    for round in 1..=ROUNDS {
        let by_client = timed(|| run_burst(docker, &image))?;
        let begun = Instant::now();
        std::thread::scope(|scope| {
            let lives: Vec<_> = (0..BURST_SIZE)
                .map(|number| {
                    let (socket, image) = (&socket, &image);
                    scope.spawn(move || api::full_lifecycle(socket, image, &format!("r{round}n{number}")))
                })
                .collect();
            lives.into_iter().try_for_each(|life| life.join().map_err(|_| "a client panicked".to_owned())?)
        })?;
        let by_api = begun.elapsed();
        std::thread::sleep(SETTLE_DELAY);
        rows.push(vec![round.to_string(), seconds(by_client), seconds(by_api), resident().to_string()]);
    }
    println!("{BURST_SIZE} containers of /bin/true at once");
    table(&["round", "docker run --rm, s", "over the API, s", "daemon afterwards, MiB"], &rows);
    for (start, what) in [
        (StartMode::Nothing, "starts nothing"),
        (StartMode::Namespace, "only makes a network namespace and a process"),
    ] {
        let mock = MockDaemon::new(start)?;
        let times = (0..ROUNDS).map(|_| timed(|| run_burst(&mock.client(docker), &image)).map(seconds));
        println!("a mock daemon that {what}: {} s", times.collect::<Result<Vec<_>, _>>()?.join(", "));
    }
    Ok(())
}

fn seconds(time: Duration) -> String {
    format!("{:.2}", time.as_secs_f64())
}

/// Starts all clients, and waits for them.
fn run_burst(docker: &Docker, image: &str) -> Result<(), String> {
    let clients: Vec<_> = (0..BURST_SIZE)
        .map(|_| {
            let mut run = docker.command(["run", "--rm", image, "/bin/true"]);
            run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
        })
        .collect::<Result<_, _>>()
        .map_err(|e| format!("start docker: {e}"))?;
    for client in clients {
        let ended = answer(client.wait_with_output().map_err(|e| format!("wait for docker: {e}"))?);
        if ended.code != 0 {
            return Err(format!("docker run: exit code {}: {}", ended.code, ended.err));
        }
    }
    Ok(())
}
