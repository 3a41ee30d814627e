//! Measures peak runtime memory, monitor memory and executable size.

use super::Runtime;
use crate::bench::table;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};

/// Runs the benchmark and prints the results.
pub fn measure(runtimes: &[Runtime; 3], short: &str, long: &str) -> Result<(), String> {
    let each = |what: &str, measured: Result<Vec<u64>, String>| -> Result<Vec<String>, String> {
        Ok(std::iter::once(what.to_owned()).chain(measured?.iter().map(u64::to_string)).collect())
    };
    let create = runtimes.iter().map(|runtime| largest(|| peak_of_create(runtime, short))).collect();
    let exec = runtimes.iter().map(|runtime| largest(|| peak_of_exec(runtime, long))).collect();
    let size = runtimes.iter().map(|runtime| size(&runtime.program)).collect();
    let mut waiting = vec!["monitor of a container that sleeps, private, each of ten".to_owned()];
    waiting.push(monitors(&runtimes[0], long)?.to_string());
    waiting.extend(["none".to_owned(), "none".to_owned()]);
    println!("\nmemory and size in KiB");
    table(
        &["what", "gantry-runtime", "crun", "runc"],
        &[
            each("largest resident size of create", create)?,
            each("largest resident size of exec", exec)?,
            waiting,
            each("executable", size)?,
        ],
    );
    Ok(())
}

fn size(program: &Path) -> Result<u64, String> {
    let metadata = std::fs::metadata(program).map_err(|e| format!("examine {}: {e}", program.display()))?;
    Ok(metadata.len() / 1024)
}

fn id(what: &str) -> String {
    format!("gty-bench-{what}-{}", std::process::id())
}

/// Returns a runtime command's peak memory in KiB. Polls /proc because the wait4(2) value includes the
/// parent's size at fork time.
fn peak(runtime: &Runtime, args: &[&str]) -> Result<u64, String> {
    let child = runtime.command(args).stderr(Stdio::null()).spawn();
    let mut child = child.map_err(|e| format!("start {}: {e}", runtime.program.display()))?;
    let own_name = std::fs::read_to_string("/proc/self/comm").unwrap_or_default();
    let path = format!("/proc/{}/status", child.id());
    let mut peak = 0;
    loop {
        let status = std::fs::read_to_string(&path).unwrap_or_default();
        let line = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        // Before execve, the child is still a copy of this process.
        if line("Name:").is_some_and(|name| name != own_name.trim()) {
            let kib = line("VmHWM:").and_then(|value| value.split(' ').next()?.parse().ok());
            peak = peak.max(kib.unwrap_or(0));
        }
        match child.try_wait().map_err(|e| format!("wait for {}: {e}", runtime.name))? {
            None => {}
            Some(status) if status.success() => return Ok(peak),
            Some(status) => return Err(format!("{} {}: {status}", runtime.name, args.join(" "))),
        }
    }
}

/// Returns the maximum of five calls.
fn largest(mut call: impl FnMut() -> Result<u64, String>) -> Result<u64, String> {
    (0..5).try_fold(0, |largest, _| Ok(largest.max(call()?)))
}

fn peak_of_create(runtime: &Runtime, bundle: &str) -> Result<u64, String> {
    let id = id("peak");
    let peak = peak(runtime, &["create", "--bundle", bundle, &id]);
    let deleted = runtime.call(&["delete", "--force", &id]);
    let peak = peak?;
    deleted.map(|()| peak)
}

fn peak_of_exec(runtime: &Runtime, bundle: &str) -> Result<u64, String> {
    let id = id("peak-exec");
    runtime.leave(&["run", "--detach", "--bundle", bundle, &id])?;
    let peak = peak(runtime, &["exec", &id, "/bin/true"]);
    let deleted = runtime.call(&["delete", "--force", &id]);
    let peak = peak?;
    deleted.map(|()| peak)
}

/// Number of concurrent monitors. Running several keeps the shared executable out of their private memory.
const MONITORS: usize = 10;

/// Returns the private memory per monitor in KiB, excluding the container.
fn monitors(runtime: &Runtime, bundle: &str) -> Result<u64, String> {
    let dir = tempfile::tempdir().map_err(|e| format!("make a folder: {e}"))?;
    let mut monitors = Vec::new();
    let mut measured = Ok(0);
    for number in 0..MONITORS {
        match Monitor::start(runtime, bundle, dir.path(), &format!("{}-{number}", id("monitor"))) {
            Ok(monitor) => monitors.push(monitor),
            Err(error) => measured = Err(error),
        }
    }
    let kib: u64 = monitors.iter().map(|monitor| crate::bench::memory::private_kib(monitor.child.id())).sum();
    for mut monitor in monitors {
        // Cleanup failures do not affect the measurement, and the monitor reports them.
        let _ = runtime.call(&["delete", "--force", &monitor.id]);
        let _ = monitor.child.wait();
    }
    measured.map(|_| kib / MONITORS as u64)
}

/// A monitor with a running container.
struct Monitor {
    id: String,
    child: Child,
    /// Kept open: the monitor removes a container that has not started when this pipe closes.
    _orders: ChildStdin,
}

impl Monitor {
    fn start(runtime: &Runtime, bundle: &str, dir: &Path, id: &str) -> Result<Monitor, String> {
        let dir = dir.join(id);
        let config = serde_json::json!({
            "id": id,
            "kind": {"container": {"bundle": bundle}},
            "runtime": {"own": {"root": runtime.root}},
            "log": {"json_file": {"path": dir.join("log"), "max_size": 0, "max_file": 1}},
        });
        std::fs::create_dir(&dir)
            .and_then(|()| std::fs::write(dir.join("monitor.json"), config.to_string()))
            .map_err(|e| format!("write monitor.json: {e}"))?;
        let mut child = Command::new(&runtime.program)
            .arg("monitor")
            .arg(&dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|e| format!("start the monitor: {e}"))?;
        let mut reports = child.stdout.take().map(BufReader::new).ok_or("the monitor has no output")?;
        let mut orders = child.stdin.take().ok_or("the monitor has no input")?;
        for expected in ["created", "started"] {
            let mut line = String::new();
            reports.read_line(&mut line).map_err(|e| format!("read the monitor's report: {e}"))?;
            if !line.contains(expected) {
                return Err(format!("the monitor told {line} in place of {expected}"));
            }
            if expected == "created" {
                orders.write_all(b"start\n").map_err(|e| format!("order the start: {e}"))?;
            }
        }
        Ok(Monitor { id: id.to_owned(), child, _orders: orders })
    }
}
