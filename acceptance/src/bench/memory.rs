//! Measures the memory usage of the idle daemon and of the per-container helper processes.

use super::dockerd::{Dockerd, children};
use super::{api, table};
use crate::image;
use crate::nodes::Nodes;
use serde_json::json;

const CONTAINERS: usize = 10;

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = Nodes::up(1);
    let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let dockerd = Dockerd::start(&netns, &nodes.registry())?;
    let archive = nodes.path("bench.tar");
    std::fs::write(&archive, image::sample_rootfs())
        .map_err(|e| format!("write {}: {e}", archive.display()))?;
    let own = nodes.docker(1).socket().to_owned();
    let daemon = processes_with(&own.display().to_string());
    let idle = (sum(&daemon, MemoryKind::Resident), sum(&dockerd.pids(), MemoryKind::Resident));
    for socket in [&own, &dockerd.socket()] {
        super::engine::import(socket, &archive, nodes.path("config").as_path())?;
        for number in 0..CONTAINERS {
            let config = json!({"Image": "bench:1", "Cmd": ["/bin/sleep", "600"]});
            let created =
                api::call(socket, "POST", &format!("/containers/create?name=memory{number}"), &config)?
                    .json();
            api::call(
                socket,
                "POST",
                &format!("/containers/{}/start", created["Id"].as_str().unwrap_or_default()),
                &serde_json::Value::Null,
            )?;
        }
    }
    let monitors = processes_with("gantry-runtime monitor");
    let shims: Vec<u32> =
        processes_with("containerd-shim").into_iter().filter(|p| !children(*p).is_empty()).collect();
    let each = |pids: &[u32]| sum(pids, MemoryKind::Private) / pids.len().max(1) as u64;
    println!("memory, {CONTAINERS} containers that sleep");
    table(
        &["what", "gantry", "dockerd + containerd"],
        &[
            vec!["idle daemon, resident KiB".to_owned(), idle.0.to_string(), idle.1.to_string()],
            vec![
                "beside each container, private KiB".to_owned(),
                each(&monitors).to_string(),
                each(&shims).to_string(),
            ],
        ],
    );
    Ok(())
}

/// Selects the `smaps_rollup` field to read.
#[derive(Clone, Copy)]
pub(super) enum MemoryKind {
    Resident,
    Private,
    /// Proportional set size: shared pages are divided among the processes that map them.
    Proportional,
}

/// Returns the total memory usage of `pids`, in KiB.
pub(super) fn sum(pids: &[u32], part: MemoryKind) -> u64 {
    pids.iter().map(|pid| memory(*pid, part)).sum()
}

/// Returns a process's private memory, in KiB.
pub fn private_kib(pid: u32) -> u64 {
    memory(pid, MemoryKind::Private)
}

/// Returns a process's memory usage, in KiB.
fn memory(pid: u32, part: MemoryKind) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let wanted: &[&str] = match part {
        MemoryKind::Resident => &["Rss:"],
        MemoryKind::Proportional => &["Pss:"],
        MemoryKind::Private => &["Private_Clean:", "Private_Dirty:"],
    };
    let lines = text.lines().filter(|l| wanted.iter().any(|w| l.starts_with(w)));
    lines.filter_map(|l| l.split_whitespace().nth(1)?.parse::<u64>().ok()).sum()
}

/// Returns the PIDs of processes whose command line contains `text`.
pub(super) fn processes_with(text: &str) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|e| e.file_name().to_str()?.parse().ok());
    let line = |pid: u32| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    pids.filter(|pid| String::from_utf8_lossy(&line(*pid)).replace('\0', " ").contains(text)).collect()
}
