//! Compares a function invocation with `docker run` on dockerd. Both start a container that echoes one line.

use super::dockerd::Dockerd;
use super::engine::import;
use super::{median_ms, table, timed};
use crate::docker::Docker;
use crate::nodes::Nodes;
use crate::{image, request, wait};
use std::process::{Command, Stdio};
use std::time::Duration;

const ROUNDS: usize = 30;
const IMAGE: &str = "bench:1";

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = Nodes::up(1);
    let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let dockerd = Dockerd::start(&netns, &nodes.registry())?;
    let archive = nodes.path("small.tar");
    std::fs::write(&archive, image::sample_rootfs()).map_err(|e| format!("write an image: {e}"))?;
    let (own, other) = (nodes.docker(1), Docker::new(&dockerd.socket(), &nodes.path("")));
    for docker in [own, &other] {
        import(docker.socket(), &archive, &nodes.path(""))?;
    }
    own.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let create = |name: &str, more: &[&str]| {
        let host = format!("gantry.http.host={name}.example");
        let labels =
            ["service", "create", "--name", name, "--label", "gantry.function=stdio", "--label", &host];
        own.ok_args(&[&labels[..], more, &[IMAGE, "cat"]].concat());
    };
    create("cold", &[]);
    create("warm", &["--label", "gantry.function.warm=4"]);
    let address = format!("{}:80", nodes.address(1));
    let call = |name: &str| request::post_at(&address, &format!("{name}.example"), "", "hello");
    for name in ["cold", "warm"] {
        wait::until("it answers", Duration::from_secs(30), || call(name).map(drop));
    }
    let docker_run = || {
        let mut command = Command::new("docker");
        command.arg("-H").arg(format!("unix://{}", dockerd.socket().display()));
        command.args(["run", "--rm", "-i", IMAGE, "cat"]).stdin(Stdio::null()).stdout(Stdio::piped());
        let output = wait::output(&mut command).map_err(|e| format!("start docker: {e}"))?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    };
    let mut times = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        times[0].push(timed(|| call("cold"))?);
        times[1].push(timed(|| call("warm"))?);
        times[2].push(timed(docker_run)?);
        // Give the warm pool time to refill.
        std::thread::sleep(Duration::from_millis(50));
    }
    let medians = times.map(|mut times| median_ms(&mut times));
    println!("a container that gives back a line, medians of {ROUNDS} rounds in turn, in ms");
    let rows = ["a call", "a call of a warm container", "docker run with dockerd"];
    let rows = rows.into_iter().zip(medians);
    let rows =
        rows.map(|(name, ms)| vec![name.to_owned(), format!("{ms:.1}"), format!("{:.2}", ms / medians[2])]);
    table(&["way", "ms", "part of docker run"], &rows.collect::<Vec<_>>());
    Ok(())
}
