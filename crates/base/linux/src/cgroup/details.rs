//! Extended cgroup statistics for the runtime's `events` command: cpuset, kernel memory and pressure stall
//! information (PSI).

use std::collections::BTreeMap;

use super::{Cgroup, Version, stats};
use crate::{pseudo_file, scheduling::BitList};

/// A snapshot of extended statistics. Values that the host does not provide are `None`, empty or zero.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Details {
    /// The cpuset configuration.
    pub cpuset: CpusetDetails,
    /// User and system time per CPU, in nanoseconds (v1 only).
    pub per_cpu: Vec<(u64, u64)>,
    /// Combined memory and swap usage (v1 only).
    pub memory_and_swap: Counter,
    /// Kernel memory usage (v1 only).
    pub kernel: Counter,
    /// TCP buffer memory usage (v1 only).
    pub kernel_tcp: Counter,
    /// CPU pressure (v2 only; see Documentation/accounting/psi.rst).
    pub cpu_pressure: Option<Pressure>,
    /// Memory pressure (v2 only).
    pub memory_pressure: Option<Pressure>,
    /// I/O pressure (v2 only).
    pub io_pressure: Option<Pressure>,
}

/// A cgroup's cpuset configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CpusetDetails {
    /// The CPUs that the cgroup may run on.
    pub cpus: Vec<u32>,
    /// The NUMA nodes that the cgroup may allocate memory from.
    pub memory_nodes: Vec<u32>,
    /// The cpuset(7) settings that have no field of their own. Each key is a file name without the `cpuset.`
    /// prefix. On cgroup v2, these files do not exist and every value is 0.
    pub settings: BTreeMap<&'static str, i64>,
}

/// A cgroup v1 memory counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counter {
    /// Current usage in bytes.
    pub usage: u64,
    /// Peak usage in bytes.
    pub max_usage: u64,
    /// The limit in bytes, as reported by the kernel.
    pub limit: u64,
    /// Number of times the limit was hit.
    pub failures: u64,
}

/// Pressure stall information for one resource.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Pressure {
    /// Time during which at least one task was stalled.
    pub some: Stalls,
    /// Time during which all tasks were stalled simultaneously.
    pub full: Stalls,
}

/// Moving averages and the cumulative total of stall time.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Stalls {
    /// Percentage of time stalled over the last 10 seconds.
    pub of_10_s: f64,
    /// Percentage of time stalled over the last minute.
    pub of_60_s: f64,
    /// Percentage of time stalled over the last five minutes.
    pub of_300_s: f64,
    /// Total stall time since the cgroup was created, in microseconds.
    pub total: u64,
}

/// cpuset(7) files that contain a single number.
const CPUSET_SETTINGS: [&str; 9] = [
    "cpu_exclusive",
    "mem_hardwall",
    "mem_exclusive",
    "memory_migrate",
    "memory_spread_page",
    "memory_spread_slab",
    "memory_pressure",
    "sched_load_balance",
    "sched_relax_domain_level",
];

pub(super) fn read(group: &Cgroup) -> Details {
    let pressure = |name: &str| {
        let dir = group.unified()?;
        pressure(&pseudo_file::read_to_string(dir.path.join(name)).ok()?)
    };
    Details {
        cpuset: cpuset(group),
        per_cpu: per_cpu(&v1_file(group, "cpuacct", "cpuacct.usage_all").unwrap_or_default()),
        memory_and_swap: counter(group, "memory.memsw"),
        kernel: counter(group, "memory.kmem"),
        kernel_tcp: counter(group, "memory.kmem.tcp"),
        cpu_pressure: pressure("cpu.pressure"),
        memory_pressure: pressure("memory.pressure"),
        io_pressure: pressure("io.pressure"),
    }
}

fn v1_file(group: &Cgroup, controller: &str, name: &str) -> Option<String> {
    pseudo_file::read_to_string(group.v1(controller)?.path.join(name)).ok()
}

fn cpuset(group: &Cgroup) -> CpusetDetails {
    let place = group.dir_of("cpuset");
    let read = |name: &str| {
        place.and_then(|(dir, _)| pseudo_file::read_to_string(dir.join(name)).ok()).unwrap_or_default()
    };
    // On v2, read the effective values, which may be inherited from the parent.
    let (cpus, nodes) = match place {
        Some((_, Version::V2)) => ("cpuset.cpus.effective", "cpuset.mems.effective"),
        _ => ("cpuset.cpus", "cpuset.mems"),
    };
    let setting = |name: &'static str| (name, read(&format!("cpuset.{name}")).trim().parse().unwrap_or(0));
    CpusetDetails {
        cpus: list(&read(cpus)),
        memory_nodes: list(&read(nodes)),
        settings: CPUSET_SETTINGS.into_iter().map(setting).collect(),
    }
}

/// Parses a list of numbers and ranges, such as `0-2,4` (cpuset(7), "List format").
fn list(text: &str) -> Vec<u32> {
    BitList::parse(text.trim()).map(|list| list.numbers().collect()).unwrap_or_default()
}

/// Parses the `cpu user system` rows of `cpuacct.usage_all`, skipping the header.
fn per_cpu(text: &str) -> Vec<(u64, u64)> {
    let line = |line: &str| {
        let mut words = line.split_whitespace().skip(1);
        Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
    };
    text.lines().filter_map(line).collect()
}

fn counter(group: &Cgroup, prefix: &str) -> Counter {
    let number =
        |name: &str| stats::number(v1_file(group, "memory", &format!("{prefix}.{name}"))).unwrap_or(0);
    Counter {
        usage: number("usage_in_bytes"),
        max_usage: number("max_usage_in_bytes"),
        limit: number("limit_in_bytes"),
        failures: number("failcnt"),
    }
}

/// Parses a PSI file, which has lines such as `some avg10=0.00 avg60=0.00 avg300=0.00 total=0`. On older
/// kernels, `cpu.pressure` has no `full` line.
fn pressure(text: &str) -> Option<Pressure> {
    let stalls = |which: &str| {
        let mut stalls = Stalls::default();
        let line = text.lines().find_map(|line| line.strip_prefix(which)?.strip_prefix(' '))?;
        for (key, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
            match key {
                "avg10" => stalls.of_10_s = value.parse().ok()?,
                "avg60" => stalls.of_60_s = value.parse().ok()?,
                "avg300" => stalls.of_300_s = value.parse().ok()?,
                "total" => stalls.total = value.parse().ok()?,
                _ => {}
            }
        }
        Some(stalls)
    };
    Some(Pressure { some: stalls("some")?, full: stalls("full").unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_those_of_cpuset() {
        assert_eq!(list("0-2,4\n"), [0, 1, 2, 4]);
        assert_eq!(list("3\n"), [3]);
        assert_eq!(list("\n"), [0_u32; 0]);
    }

    #[test]
    fn time_of_each_cpu_is_read_below_the_heading() {
        assert_eq!(per_cpu("cpu user system\n0 1500 20\n1 7 0\n"), [(1500, 20), (7, 0)]);
    }

    #[test]
    fn stalls_are_read_with_and_without_full() {
        let read = pressure("some avg10=1.50 avg60=0.25 avg300=0.00 total=1234\n").unwrap();
        assert_eq!(read.some, Stalls { of_10_s: 1.5, of_60_s: 0.25, of_300_s: 0.0, total: 1234 });
        assert_eq!(read.full, Stalls::default());
        let both = "some avg10=0.00 avg60=0.00 avg300=0.00 total=1\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=9\n";
        assert_eq!(pressure(both).unwrap().full.total, 9);
        // If pressure accounting is turned off, reading fails or returns nothing.
        assert_eq!(pressure(""), None);
    }
}
