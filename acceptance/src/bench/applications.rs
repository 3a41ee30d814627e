//! Compares `gantry up` with `docker compose up` (Debian's latest Docker) on a ten-service application.

use super::dockerd::Dockerd;
use super::engine::import;
use super::{median_ms, table, timed};
use crate::docker::Docker;
use crate::nodes::Nodes;
use crate::{forky, image};
use std::path::Path;
use std::time::Duration;

const ROUNDS: usize = 5;
const CASES: [&str; 4] = ["up", "up, nothing changed", "up, one service changed", "down"];

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let tree = forky::docker();
    let nodes = Nodes::up(1);
    let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let dockerd = Dockerd::start_from(&tree, &netns, &nodes.registry())?;
    let plugins = serde_json::json!({"cliPluginsExtraDirs": [tree.join("usr/libexec/docker/cli-plugins")]});
    write(&nodes.path("config.json"), &plugins.to_string())?;
    write(&nodes.path("small.tar"), "")?;
    std::fs::write(nodes.path("small.tar"), image::sample_rootfs()).map_err(|e| format!("write: {e}"))?;
    let sides = [
        ("gantry", nodes.cli(1), Vec::new()),
        (
            "docker",
            Docker::new(&dockerd.socket(), &nodes.path("")).by(tree.join("usr/bin/docker")),
            vec!["compose"],
        ),
    ];
    let mut times = [vec![Vec::new(); CASES.len()], vec![Vec::new(); CASES.len()]];
    for round in 0..ROUNDS {
        for ((name, docker, prefix), times) in sides.iter().zip(&mut times) {
            import(docker.socket(), &nodes.path("small.tar"), &nodes.path(""))?;
            let file = nodes.path(&format!("{name}.yaml")).display().to_string();
            let operation = |words: &[&str], flags: &[&str]| {
                // Docker takes `-f` before the subcommand, Gantry after it.
                let files = ["-f", file.as_str()];
                let line: Vec<&str> = match prefix.as_slice() {
                    [] => words.iter().chain(&files).chain(flags).copied().collect(),
                    first => first.iter().chain(&files).chain(words).chain(flags).copied().collect(),
                };
                let answer = docker.try_run(&line);
                if answer.code == 0 {
                    Ok(())
                } else {
                    Err(format!("{name} {}: {}", line.join(" "), answer.err))
                }
            };
            write(Path::new(&file), &application(10, round))?;
            let up = || operation(&["up"], &["-d"]);
            times[0].push(timed(up)?);
            times[1].push(timed(up)?);
            write(Path::new(&file), &application(10, round + 1000))?;
            times[2].push(timed(up)?);
            times[3].push(timed(|| operation(&["down"], &[]))?);
        }
    }
    let [own, other] = &mut times;
    let rows = CASES.iter().enumerate().map(|(case, name)| {
        let (own, other) = (median_ms(&mut own[case]), median_ms(&mut other[case]));
        vec![(*name).to_owned(), format!("{own:.0}"), format!("{other:.0}"), format!("{:.2}", own / other)]
    });
    println!("an application of ten services, {ROUNDS} rounds in turn, medians in ms");
    table(&["case", "gantry up", "docker compose up", "gantry's part of it"], &rows.collect::<Vec<_>>());
    let large = nodes.path("large.yaml").display().to_string();
    write(Path::new(&large), &application(300, 0))?;
    let config = || {
        let answer = nodes.cli(1).try_run(["compose", "-f", &large, "config", "-q"]);
        if answer.code == 0 { Ok(()) } else { Err(answer.err) }
    };
    let mut reads: Vec<Duration> = (0..ROUNDS).map(|_| timed(config)).collect::<Result<_, String>>()?;
    println!("a file of 300 services is read in {:.0} ms", median_ms(&mut reads));
    Ok(())
}

/// Generates a Compose file. The first service's definition changes with `round`.
fn application(services: usize, round: usize) -> String {
    let service = |number: usize| {
        let version = if number == 0 { round } else { 0 };
        format!(
            "  s{number}:
    image: bench:1
    command: [/bin/sleep, '1000']
    stop_signal: SIGKILL
    environment: {{VERSION: '{version}', NAME: 's{number}'}}
    labels: {{number: '{number}'}}
"
        )
    };
    format!("name: ten\nservices:\n{}", (0..services).map(service).collect::<String>())
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|e| format!("write {}: {e}", path.display()))
}
