//! Runs 100 full nodes on one machine, each with its own service published through the routing mesh.

use super::{memory, table, timed};
use crate::cluster::{image, up_with_image};
use crate::wait;
use std::time::{Duration, Instant};

const NODES: usize = 100;
const FIRST_PORT: usize = 8000;
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let begun = Instant::now();
    let nodes = up_with_image(NODES);
    let joined = begun.elapsed();
    let (docker, image) = (nodes.docker(1), image(&nodes));
    let running = timed(|| {
        for number in 1..=NODES {
            let place = format!("--constraint node.hostname=={}", nodes.hostname(number));
            docker.ok(&format!(
                "service create -d --name s{number} {place} -p {}:80 {image}",
                FIRST_PORT + number
            ));
        }
        wait::until("every service runs", WAIT_TIMEOUT, || {
            let replicas = docker.try_run(["service", "ls", "--format", "{{.Replicas}}"]).out;
            let count = replicas.lines().filter(|line| *line == "1/1").count();
            wait::that(count == NODES, format!("{count} do"))
        });
        Ok(())
    })?;
    let answered = timed(|| {
        for number in 1..=NODES {
            let url = format!("http://{}:{}/", nodes.address(number % NODES + 1), FIRST_PORT + number);
            wait::until(&format!("{url} answers"), WAIT_TIMEOUT, || nodes.try_from_outside(&url));
        }
        Ok(())
    })?;
    let daemons = memory::processes_with(&format!("{}/node", nodes.playground().name));
    let resident = memory::sum(&daemons, memory::MemoryKind::Resident) / 1024;
    let row = [joined, running, answered].map(|time| format!("{:.1}", time.as_secs_f64()));
    let row = row.into_iter().chain([resident.to_string()]).collect();
    println!("{NODES} nodes, a service on each");
    table(&["started and joined, s", "all run, s", "all answer at another node, s", "daemons, MiB"], &[row]);
    Ok(())
}
