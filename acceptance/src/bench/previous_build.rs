//! Compares container lifecycle, exec, a large pull and idle memory with the `gantry` at `GANTRY_BEFORE`.

use super::baseline::{MockDaemon, StartMode};
use super::engine::import;
use super::images::{expect, of_this_machine};
use super::memory::{MemoryKind, processes_with, sum};
use super::{api, median_ms, table, timed};
use crate::docker::Docker;
use crate::image;
use crate::nodes::{Nodes, Setup};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::Duration;

const ROUNDS: usize = 20;
/// Consecutive operations per build, so that each build pays for its own background work.
const BATCH_SIZE: usize = 10;
/// Time allowed for background work to finish before switching builds.
const SETTLE_DELAY: Duration = Duration::from_millis(100);

const PULL_ROUNDS: usize = 3;
/// The large layer has at most this many files, in this many copies of a selection from the host.
const LARGE_FILES: usize = 120_000;
const COPIES: usize = 10;
/// Time allowed for the files of a removed image to be deleted.
const REMOVAL_DELAY: Duration = Duration::from_secs(8);

type Case = (&'static str, fn(&Docker) -> Result<(), String>);

const CASES: [Case; 4] = [
    ("create + start + wait + remove over the API", |docker| {
        api::full_lifecycle(docker.socket(), "bench:1", "short")
    }),
    ("exec of /bin/true over the API", exec),
    ("docker exec of /bin/true", docker_exec),
    // `docker port` starts no container process, so this mostly measures client overhead.
    ("docker port, for comparison", |docker| by_client(docker, "port host")),
];

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let sides = sides()?;
    for nodes in &sides {
        let archive = nodes.path("bench.tar");
        std::fs::write(&archive, image::sample_rootfs())
            .map_err(|e| format!("write {}: {e}", archive.display()))?;
        import(nodes.docker(1).socket(), &archive, &nodes.path(""))?;
        nodes.docker(1).ok("run -d --name host bench:1 /bin/sleep 100000");
    }
    let [before, now] = [sides[0].docker(1), sides[1].docker(1)];
    let mut rows = CASES.iter().map(|case| compare(*case, [before, now])).collect::<Result<Vec<_>, _>>()?;
    for (start, name) in [
        (StartMode::Nothing, "docker exec, a mock daemon that starts nothing"),
        (StartMode::Process, "docker exec, a mock daemon that starts it outside any container"),
    ] {
        let mock = MockDaemon::new(start)?;
        rows.push(compare((name, docker_exec), [before, &mock.client(now)])?);
    }
    println!("{ROUNDS} rounds in turn, each {BATCH_SIZE} times in a row, medians");
    table(&["case", "before ms", "now ms", "ratio"], &rows);
    Ok(())
}

/// Starts a node with the older build, and one with this build.
pub(super) fn sides() -> Result<[Nodes; 2], String> {
    let before = std::env::var_os("GANTRY_BEFORE").ok_or("GANTRY_BEFORE must name the older gantry")?;
    Ok([Setup::new(1).run_by(before.into()).up(), Nodes::up(1)])
}

/// Compares the resident memory of daemons that have nothing to do.
pub fn idle() -> Result<(), String> {
    let (sides, mut rows) = (sides()?, Vec::new());
    let mut measure = |name: &str, seconds| {
        std::thread::sleep(Duration::from_secs(seconds));
        let [before, now] = sides.each_ref().map(|nodes| {
            let daemon = processes_with(&nodes.docker(1).socket().display().to_string());
            sum(&daemon, MemoryKind::Resident) as f64 / 1000.0
        });
        rows.push(row(name, before, now));
    };
    measure("after 3 s", 3);
    measure("after 30 s", 27);
    table(&["idle manager", "before MB", "now MB", "ratio"], &rows);
    Ok(())
}

/// Compares pulls of one layer with many files, from a registry on the same machine.
pub fn large_pull() -> Result<(), String> {
    let sides = sides()?;
    let archive = sides[0].path("large.tar");
    let (files, bytes) = write_large_layer(&archive, &of_this_machine(LARGE_FILES / COPIES, 256 << 10)?)
        .map_err(|e| format!("write {}: {e}", archive.display()))?;
    let name = |nodes: &Nodes| format!("{}/bench/large:1", nodes.registry());
    for nodes in &sides {
        expect(nodes.docker(1), &["import", &archive.display().to_string(), &name(nodes)])?;
        expect(nodes.docker(1), &["push", &name(nodes)])?;
    }
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..PULL_ROUNDS {
        for (nodes, times) in sides.iter().zip(&mut times) {
            expect(nodes.docker(1), &["rmi", &name(nodes)])?;
            std::thread::sleep(REMOVAL_DELAY);
            rustix::fs::sync();
            times.push(timed(|| expect(nodes.docker(1), &["pull", "-q", &name(nodes)]))?);
        }
    }
    let [before, now] = times.map(|mut times| median_ms(&mut times) / 1000.0);
    let case = format!("pull of {} MB in {files} files, median of {PULL_ROUNDS}", bytes / 1_000_000);
    table(&["case", "before s", "now s", "ratio"], &[row(&case, before, now)]);
    Ok(())
}

/// Writes an archive with [`COPIES`] of each file in `part`, and returns their number and size.
fn write_large_layer(path: &Path, part: &[u8]) -> io::Result<(u64, u64)> {
    let (mut layer, mut files, mut bytes) = (tar::Builder::new(BufWriter::new(File::create(path)?)), 0, 0);
    for copy in 0..COPIES {
        for entry in tar::Archive::new(part).entries()? {
            let entry = entry?;
            let name = Path::new(&copy.to_string()).join(entry.path()?);
            (files, bytes) = (files + 1, bytes + entry.size());
            layer.append_data(&mut entry.header().clone(), name, entry)?;
        }
    }
    layer.into_inner()?.flush().map(|()| (files, bytes))
}

pub(super) fn row(name: &str, before: f64, now: f64) -> Vec<String> {
    vec![name.to_owned(), format!("{before:.1}"), format!("{now:.1}"), format!("{:.2}", now / before)]
}

/// Measures a case on both daemons alternately and returns its table row.
fn compare((name, case): Case, sides: [&Docker; 2]) -> Result<Vec<String>, String> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (docker, times) in sides.iter().zip(&mut times) {
            for _ in 0..BATCH_SIZE {
                times.push(timed(|| case(docker))?);
            }
            std::thread::sleep(SETTLE_DELAY);
        }
    }
    let [before, now] = times.map(|mut times| median_ms(&mut times));
    Ok(row(name, before, now))
}

fn docker_exec(docker: &Docker) -> Result<(), String> {
    by_client(docker, "exec host /bin/true")
}

fn by_client(docker: &Docker, line: &str) -> Result<(), String> {
    let output = docker.command(line.split(' ')).output().map_err(|e| format!("start docker: {e}"))?;
    if output.status.success() { Ok(()) } else { Err(format!("docker {line}: {}", output.status)) }
}

/// Sends the requests that `docker exec` uses to run a command and get its exit code.
fn exec(docker: &Docker) -> Result<(), String> {
    let socket = docker.socket();
    let config = json!({"Cmd": ["/bin/true"], "AttachStdout": true, "AttachStderr": true});
    let created = api::call(socket, "POST", "/containers/host/exec", &config)?.json();
    let id = created["Id"].as_str().ok_or("no id")?;
    api::call(socket, "POST", &format!("/exec/{id}/start"), &json!({}))?;
    let code = &api::call(socket, "GET", &format!("/exec/{id}/json"), &Value::Null)?.json()["ExitCode"];
    if code == 0 { Ok(()) } else { Err(format!("exit code {code}")) }
}
