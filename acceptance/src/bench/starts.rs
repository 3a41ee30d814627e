//! Starts thousands of containers in sequence and checks for failures and resource leaks.

use super::memory::{MemoryKind, processes_with, sum};
use super::{api, table};
use crate::image;
use crate::nodes::Nodes;
use gantry_cli::playground::Node;
use gantry_linux::netns::NetNs;
use std::path::Path;
use std::time::{Duration, Instant};

/// Number of starts when `--count` is not given.
pub const DEFAULT_COUNT: usize = 10_000;
/// Number of starts before the baseline measurement, so that pools, caches and tables reach steady state.
const WARM_UP: usize = 50;
/// The kernel destroys network interfaces and namespaces asynchronously.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of failure reasons to print.
const MAX_REASONS: usize = 5;

/// Measures and prints the result. Fails if a start failed or something leaked.
pub fn run(count: usize) -> Result<(), String> {
    let nodes = Nodes::up(1);
    let node = nodes.playground().node(1).map_err(|e| e.to_string())?.clone();
    let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let archive = nodes.path("bench.tar");
    std::fs::write(&archive, image::sample_rootfs())
        .map_err(|e| format!("write {}: {e}", archive.display()))?;
    super::engine::import(&node.socket, &archive, nodes.path("config").as_path())?;
    let one = |number: usize| api::full_lifecycle(&node.socket, "bench:1", &format!("start{number}"));
    (0..WARM_UP).try_for_each(one)?;
    let before = ResourceUsage::settled(&node, &netns, None)?;
    let began = Instant::now();
    let failures: Vec<String> = (WARM_UP..WARM_UP + count).filter_map(|number| one(number).err()).collect();
    let taken = began.elapsed().as_secs_f64();
    let after = ResourceUsage::settled(&node, &netns, Some(&before))?;
    let rate = count as f64 / taken;
    println!(
        "{count} times create + start + wait + remove in a row, bridge network: {rate:.1} each second, {} failed",
        failures.len()
    );
    for reason in failures.iter().take(MAX_REASONS) {
        println!("failed: {reason}");
    }
    let row = |(name, before, after): (&str, u64, u64)| {
        vec![name.to_owned(), before.to_string(), after.to_string()]
    };
    table(&["what", "before", "after"], &before.beside(&after).map(row));
    let leaked = before.leaked(&after);
    if failures.is_empty() && leaked.is_empty() {
        return Ok(());
    }
    Err(format!("{} starts failed; left behind: {}", failures.len(), leaked.join(", ")))
}

/// Host resources used by a node.
struct ResourceUsage {
    /// Resident memory in KiB.
    memory: u64,
    descriptors: u64,
    processes: u64,
    files: u64,
    cgroups: u64,
    mounts: u64,
    links: u64,
}

impl ResourceUsage {
    /// Samples the node's resource usage until it is no higher than `before` or [`SETTLE_TIMEOUT`] expires.
    fn settled(node: &Node, netns: &NetNs, before: Option<&Self>) -> Result<Self, String> {
        let began = Instant::now();
        loop {
            let now = Self::measure(node, netns)?;
            let enough =
                before.map_or(began.elapsed() > Duration::from_secs(2), |b| b.leaked(&now).is_empty());
            if enough || began.elapsed() > SETTLE_TIMEOUT {
                return Ok(now);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn measure(node: &Node, netns: &NetNs) -> Result<Self, String> {
        let daemon = processes_with(&node.socket.display().to_string());
        let pid = *daemon.first().ok_or("the daemon does not run")?;
        let lines = |path: &str| std::fs::read_to_string(path).unwrap_or_default().lines().count() as u64;
        let links = netns.run(|| lines("/proc/thread-self/net/dev")).map_err(|e| e.to_string())?;
        Ok(Self {
            memory: sum(&daemon, MemoryKind::Resident),
            descriptors: entries(Path::new(&format!("/proc/{pid}/fd"))),
            processes: processes_with(&node.run.display().to_string()).len() as u64,
            files: below(&node.run) + below(&node.data),
            cgroups: cgroups(&node.cgroup),
            mounts: lines(&format!("/proc/{pid}/mountinfo")),
            // Skip the two header lines.
            links: links.saturating_sub(2),
        })
    }

    fn beside(&self, after: &Self) -> [(&'static str, u64, u64); 7] {
        [
            ("daemon, resident KiB", self.memory, after.memory),
            ("descriptors of the daemon", self.descriptors, after.descriptors),
            ("processes", self.processes, after.processes),
            ("files and folders", self.files, after.files),
            ("cgroups", self.cgroups, after.cgroups),
            ("mounts", self.mounts, after.mounts),
            ("links", self.links, after.links),
        ]
    }

    /// Returns the resources whose count grew. Ignores memory, because allocators retain freed pages.
    fn leaked(&self, after: &Self) -> Vec<String> {
        let counted = self.beside(after);
        let more = counted[1..].iter().filter(|(name, before, after)| {
            // The daemon may not have closed the latest connections yet.
            let slack = if *name == "descriptors of the daemon" { 4 } else { 0 };
            *after > before + slack
        });
        more.map(|(name, before, after)| format!("{} {name}", after - before)).collect()
    }
}

fn entries(dir: &Path) -> u64 {
    std::fs::read_dir(dir).map_or(0, |entries| entries.flatten().count() as u64)
}

/// Counts files and directories recursively, without following symlinks.
fn below(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let each = entries.map(|entry| {
        let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
        1 + if is_dir { below(&entry.path()) } else { 0 }
    });
    each.sum()
}

/// Counts the descendants of the node's cgroup in all hierarchies.
fn cgroups(parent: &str) -> u64 {
    fn dirs(dir: &Path) -> u64 {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let inner = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        inner.map(|entry| 1 + dirs(&entry.path())).sum()
    }
    let hierarchies = std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten();
    hierarchies.map(|h| dirs(&h.path().join(parent))).sum::<u64>()
        + dirs(&Path::new("/sys/fs/cgroup").join(parent))
}
