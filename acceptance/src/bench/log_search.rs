//! Compares a search in 2 GB of logs with `service logs | grep` on the `gantry` at `GANTRY_BEFORE`, and with
//! `zgrep` on the same files.

use super::memory::processes_with;
use super::previous_build::sides;
use super::syslog::cpu_ms;
use super::{median_ms, table, timed};
use crate::nodes::{IMAGE, Nodes, gantry};
use crate::wait;
use std::path::PathBuf;
use std::time::Duration;

const TASKS: usize = 20;
/// A record has about 200 bytes, so that each log just fits into the default five files of 20 MiB.
const LINES: usize = 500_000;
const ROUNDS: usize = 3;
const WRITE_TIMEOUT: Duration = Duration::from_secs(900);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let sides = sides()?;
    let [(_, cpu_before), (files, cpu_now)] = sides.each_ref().map(write_logs);
    println!(
        "CPU time to write the logs: {cpu_before} ms before, {cpu_now} ms now ({:.2})",
        cpu_now / cpu_before
    );
    let [before, now] = &sides;
    let old = std::env::var("GANTRY_BEFORE").map_err(|error| error.to_string())?;
    let logs = |program: &str, nodes: &Nodes| {
        format!("{program} --host unix://{} service logs", nodes.docker(1).socket().display())
    };
    let search = logs(&gantry().display().to_string(), now);
    // The period in which the first task has written a hundredth of its lines.
    let time = |line: usize| {
        now.sh(1, &format!("{search} -t --grep 'request={line} ' --limit 1 talk | cut -d' ' -f1"))
    };
    let (since, until) = (time(LINES / 2), time(LINES / 2 + LINES / 100));
    let period = format!("--since {} --until {}", since.trim(), until.trim());
    let paths = Vec::from_iter(files.iter().map(|path| format!("{}*", path.display()))).join(" ");
    let cases = [
        ("service logs --grep", now, format!("{search} --grep needle talk"), TASKS),
        ("service logs | grep, before", before, format!("{} talk | grep needle", logs(&old, before)), TASKS),
        ("zgrep", now, format!("zgrep -h needle {paths}"), TASKS),
        ("a regular expression", now, format!("{search} --grep 'ne+dle$' talk"), TASKS),
        ("--grep in 1% of the time", now, format!("{search} --grep absent {period} talk"), 0),
    ];
    let mut medians = Vec::new();
    for (name, nodes, script, expected) in &cases {
        let count = || match nodes.sh(1, &format!("{script} | wc -l")).trim().parse() {
            Ok::<usize, _>(lines) if lines == *expected => Ok(()),
            other => Err(format!("{name}: expected {expected} lines, got {other:?}")),
        };
        let mut times = (0..ROUNDS).map(|_| timed(count)).collect::<Result<Vec<_>, _>>()?;
        medians.push(median_ms(&mut times) / 1000.0);
    }
    let row = |((name, ..), median): (&(&str, _, _, _), &f64)| {
        vec![(*name).to_owned(), format!("{median:.2}"), format!("{:.2}", median / medians[0])]
    };
    let lines = now.sh(1, &format!("{search} {period} talk | wc -l"));
    println!("{} lines, of which {} are in the period; medians of {ROUNDS}", TASKS * LINES, lines.trim());
    table(&["case", "s", "relative"], &Vec::from_iter(cases.iter().zip(&medians).map(row)));
    Ok(())
}

/// Has a service write the logs, and waits until they are compressed. Returns their paths, and the CPU time
/// of the daemon and the monitors in milliseconds.
fn write_logs(nodes: &Nodes) -> (Vec<PathBuf>, f64) {
    nodes.import_quick_to_stop(1);
    let line = r#"GET /api/orders/%d?page=%d HTTP/1.1 status=200 bytes=%d duration=%.3fms request=%d agent=Mozilla/5.0 (X11; Linux x86_64)\n"#;
    let script = format!(
        r#"until [ -e /go ]; do sleep 0.1; done; awk 'BEGIN {{ for (i = 0; i < {LINES}; i++) printf "{line}", rand() * 1e6, rand() * 50, rand() * 1e5, rand() * 900, i }}'; echo needle; exec sleep 100000"#
    );
    let create = format!("service create --no-resolve-image --replicas {TASKS} --name talk {IMAGE} sh -c");
    let docker = nodes.docker(1);
    docker.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    docker.ok_args(&create.split(' ').chain([script.as_str()]).collect::<Vec<_>>());
    let ids = docker.ok("ps -q");
    let path = |id: &str| PathBuf::from(docker.inspect(id)["LogPath"].as_str().unwrap_or_default());
    let paths = Vec::from_iter(ids.lines().map(path));
    let processes = processes_with(&format!("gantry-playground/{}/", nodes.playground().name));
    assert!(processes.len() > TASKS, "expected the daemon and the monitors: {processes:?}");
    let used = cpu_ms(&processes);
    // The tasks write at the same time, as those of a real service do.
    std::thread::scope(|scope| {
        ids.lines().for_each(|id| drop(scope.spawn(move || docker.ok(&format!("exec {id} touch /go")))))
    });
    for path in &paths {
        // The files are read directly, because `docker logs` would add to the daemon's CPU time.
        wait::until("the log is complete and compressed", WRITE_TIMEOUT, || {
            let is_complete = nodes.sh(1, &format!("tail -n 1 {}", path.display())).contains("needle");
            wait::that(is_complete && !path.with_added_extension("1").exists(), path.display().to_string())
        });
    }
    (paths, cpu_ms(&processes) - used)
}
