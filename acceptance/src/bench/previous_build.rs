//! Compares container lifecycle and exec latency with the older `gantry` binary at `GANTRY_BEFORE`.

use super::baseline::{MockDaemon, StartMode};
use super::engine::import;
use super::{api, median_ms, table, timed};
use crate::docker::Docker;
use crate::image;
use crate::nodes::{Nodes, Setup};
use serde_json::{Value, json};
use std::time::Duration;

const ROUNDS: usize = 20;
/// Consecutive operations per build, so that each build pays for its own background work.
const BATCH_SIZE: usize = 10;
/// Time allowed for background work to finish before switching builds.
const SETTLE_DELAY: Duration = Duration::from_millis(100);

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
    let before = std::env::var_os("GANTRY_BEFORE").ok_or("GANTRY_BEFORE must name the older gantry")?;
    let sides = [Setup::new(1).run_by(before.into()).up(), Nodes::up(1)];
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
    Ok(vec![name.to_owned(), format!("{before:.1}"), format!("{now:.1}"), format!("{:.2}", now / before)])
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
