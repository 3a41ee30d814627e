//! Version-independent resource limits. The `v1` and `v2` submodules translate them to control file writes.

mod v1;
mod v2;

pub use v2::weight_of_shares;

use std::collections::BTreeMap;

use super::DeviceRule;

/// A cgroup's resource limits. `None` leaves a limit unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    /// Memory and swap limits.
    pub memory: MemoryLimits,
    /// CPU weight, bandwidth and cpuset settings.
    pub cpu: CpuLimits,
    /// Maximum number of processes. Negative means unlimited; 0 leaves the limit unchanged.
    pub pids: Option<i64>,
    /// Block I/O weights and throttling.
    pub block: BlockLimits,
    /// Huge page limits. Each entry is a pair of a page size (such as `2MB`) and a limit in bytes.
    pub huge_pages: Vec<(String, u64)>,
    /// The `net_cls` class ID (v1 only).
    pub network_class: Option<u32>,
    /// `net_prio` priorities by interface name (v1 only).
    pub network_priorities: Vec<(String, u32)>,
    /// RDMA limits. Each entry holds a device name, the maximum number of HCA handles and the maximum number
    /// of HCA objects.
    pub rdma: Vec<(String, Option<u32>, Option<u32>)>,
    /// Raw cgroup v2 values, keyed by control file name.
    pub unified: BTreeMap<String, String>,
    /// Device access rules. If several rules match, the last matching rule wins. If the list is empty, the
    /// cgroup keeps its current rules.
    pub devices: Vec<DeviceRule>,
}

/// Memory limits in bytes; -1 means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemoryLimits {
    /// Hard limit.
    pub limit: Option<i64>,
    /// Soft limit.
    pub reservation: Option<i64>,
    /// Combined limit for memory and swap.
    pub swap: Option<i64>,
    /// Limit for TCP buffers (v1).
    pub kernel_tcp: Option<i64>,
    /// Swappiness, from 0 to 100 (v1 only).
    pub swappiness: Option<u64>,
    /// Whether to suspend processes instead of killing them when memory runs out (v1 only).
    pub disable_oom_killer: Option<bool>,
    /// Whether accounting includes descendant cgroups (v1 only; configurable before Linux 5.11).
    pub use_hierarchy: Option<bool>,
    /// Whether to reject a limit below the current usage.
    pub check_before_update: bool,
}

/// CPU limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CpuLimits {
    /// Relative CPU weight, from 2 to 262144.
    pub shares: Option<u64>,
    /// CPU time allowed per period, in microseconds. Negative means unlimited; 0 is treated as unset.
    pub quota: Option<i64>,
    /// Length of a period in microseconds.
    pub period: Option<u64>,
    /// Unused quota that may carry over to later periods, in microseconds.
    pub burst: Option<u64>,
    /// Real-time CPU time allowed per period, in microseconds (v1 only).
    pub realtime_runtime: Option<i64>,
    /// Length of a real-time period in microseconds (v1).
    pub realtime_period: Option<u64>,
    /// The allowed CPUs.
    pub cpus: Option<String>,
    /// The allowed memory nodes.
    pub mems: Option<String>,
    /// The value for `cpu.idle`. If 1, the cgroup is scheduled at the lowest priority, like a `SCHED_IDLE`
    /// task.
    pub idle: Option<i64>,
}

/// A rate limit for one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The device's major number.
    pub major: i64,
    /// The device's minor number.
    pub minor: i64,
    /// Bytes or operations per second; 0 means unlimited.
    pub rate: u64,
}

/// Block I/O limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockLimits {
    /// Relative I/O weight, from 10 to 1000.
    pub weight: Option<u16>,
    /// Weight of the cgroup's own tasks relative to its child cgroups (v1 only).
    pub leaf_weight: Option<u16>,
    /// Per-device weights, stored in [`Rate::rate`].
    pub device_weights: Vec<Rate>,
    /// Per-device leaf weights, stored in [`Rate::rate`] (v1 only).
    pub device_leaf_weights: Vec<Rate>,
    /// Per-device read limits, in bytes per second.
    pub read_bytes: Vec<Rate>,
    /// Per-device write limits, in bytes per second.
    pub write_bytes: Vec<Rate>,
    /// Per-device read limits, in operations per second.
    pub read_operations: Vec<Rate>,
    /// Per-device write limits, in operations per second.
    pub write_operations: Vec<Rate>,
}

/// A value to write to a cgroup control file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The controller that provides the file.
    pub controller: String,
    /// Alternative `(file name, value)` pairs, in order of preference. Only the first file that exists is
    /// written.
    pub choices: Vec<(String, String)>,
    /// The behavior if none of the files exists.
    pub absence: IfMissing,
}

/// The behavior when the kernel lacks a setting's control file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfMissing {
    /// Applying the limits fails.
    Error,
    /// The setting is skipped and reported to the caller.
    Report,
    /// The setting is silently skipped, because it only fine-tunes another setting.
    Fine,
}

#[derive(Default)]
struct SettingList(Vec<Setting>);

impl SettingList {
    fn add(
        &mut self,
        absence: IfMissing,
        controller: &str,
        file: impl Into<String>,
        value: Option<impl ToString>,
    ) {
        if let Some(value) = value {
            self.0.push(Setting {
                controller: controller.to_owned(),
                choices: vec![(file.into(), value.to_string())],
                absence,
            });
        }
    }

    fn put(&mut self, controller: &str, file: impl Into<String>, value: Option<impl ToString>) {
        self.add(IfMissing::Error, controller, file, value);
    }

    fn put_optional(&mut self, controller: &str, file: impl Into<String>, value: Option<impl ToString>) {
        self.add(IfMissing::Report, controller, file, value);
    }

    /// Adds a setting with two candidate files. The first file that exists is used.
    fn put_either(&mut self, controller: &str, choices: Option<[(&str, String); 2]>) {
        if let Some(choices) = choices {
            self.0.push(Setting {
                controller: controller.to_owned(),
                choices: choices.into_iter().map(|(file, value)| (file.to_owned(), value)).collect(),
                absence: IfMissing::Report,
            });
        }
    }

    fn rdma(&mut self, limits: &Limits) {
        for (device, handles, objects) in &limits.rdma {
            let part = |name: &str, value: &Option<u32>| {
                value.map(|value| format!(" {name}={value}")).unwrap_or_default()
            };
            let value = format!("{device}{}{}", part("hca_handle", handles), part("hca_object", objects));
            self.put("rdma", "rdma.max", Some(value));
        }
    }
}

/// The limits that a cgroup currently has. If an update omits a value that is needed, the current value is
/// used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CurrentLimits {
    /// The v2 `memory.max` value in bytes; `None` if unlimited or not read.
    pub memory_max: Option<i64>,
    /// The quota field of the v2 `cpu.max` file; `None` if not read.
    pub cpu_max: Option<String>,
}

fn pids_text(limit: i64) -> Option<String> {
    match limit {
        0 => None,
        ..0 => Some("max".to_owned()),
        limit => Some(limit.to_string()),
    }
}

fn set<T: Clone + Default + PartialEq>(value: &Option<T>) -> Option<T> {
    value.clone().filter(|value| *value != T::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        Limits {
            memory: MemoryLimits { limit: Some(100), swap: Some(150), ..MemoryLimits::default() },
            cpu: CpuLimits {
                shares: Some(1024),
                quota: Some(50_000),
                period: Some(100_000),
                ..CpuLimits::default()
            },
            pids: Some(-1),
            ..Limits::default()
        }
    }

    fn pairs(settings: &[Setting]) -> Vec<(&str, &str)> {
        settings
            .iter()
            .flat_map(|setting| setting.choices.iter().map(|(file, value)| (file.as_str(), value.as_str())))
            .collect()
    }

    #[test]
    fn v1_and_v2_say_the_same_in_their_own_words() {
        assert_eq!(
            pairs(&limits().v1()),
            [
                ("memory.limit_in_bytes", "100"),
                ("memory.memsw.limit_in_bytes", "150"),
                ("cpu.shares", "1024"),
                ("cpu.cfs_period_us", "100000"),
                ("cpu.cfs_quota_us", "50000"),
                ("pids.max", "max"),
            ]
        );
        assert_eq!(
            pairs(&limits().v2(&CurrentLimits::default())),
            [
                ("memory.max", "100"),
                ("memory.swap.max", "50"),
                ("cpu.weight", "100"),
                ("cpu.max", "50000 100000"),
                ("pids.max", "max"),
            ]
        );
    }

    #[test]
    fn lifting_a_limit_lifts_swap_first() {
        let mut limits = Limits::default();
        limits.memory.limit = Some(-1);
        assert_eq!(
            pairs(&limits.v1()),
            [("memory.memsw.limit_in_bytes", "-1"), ("memory.limit_in_bytes", "-1")]
        );
        assert_eq!(
            pairs(&limits.v2(&CurrentLimits::default())),
            [("memory.max", "max"), ("memory.swap.max", "max")]
        );
    }

    #[test]
    fn an_update_of_one_value_keeps_what_it_depends_on() {
        let mut limits = Limits::default();
        limits.memory.swap = Some(300);
        limits.cpu.period = Some(50_000);
        let in_force = CurrentLimits { memory_max: Some(200), cpu_max: Some("7000".into()) };
        assert_eq!(pairs(&limits.v2(&in_force)), [("memory.swap.max", "100"), ("cpu.max", "7000 50000")]);
        let quota = CpuLimits { quota: Some(9000), ..CpuLimits::default() };
        let limits = Limits { cpu: quota, ..Limits::default() };
        assert_eq!(pairs(&limits.v2(&in_force)), [("cpu.max", "9000")]);
    }

    #[test]
    fn an_idle_group_has_no_weight() {
        let cpu = CpuLimits { shares: Some(512), idle: Some(1), ..CpuLimits::default() };
        let limits = Limits { cpu, ..Limits::default() };
        assert_eq!(pairs(&limits.v1()), [("cpu.idle", "1")]);
        assert_eq!(pairs(&limits.v2(&CurrentLimits::default())), [("cpu.idle", "1")]);
    }

    #[test]
    fn block_weights_take_whichever_file_the_kernel_has() {
        let block = BlockLimits { weight: Some(500), ..BlockLimits::default() };
        let limits = Limits { block, pids: Some(0), ..Limits::default() };
        assert_eq!(pairs(&limits.v1()), [("blkio.bfq.weight", "500"), ("blkio.weight", "500")]);
        assert_eq!(
            pairs(&limits.v2(&CurrentLimits::default())),
            [("io.bfq.weight", "500"), ("io.weight", "4950")]
        );
    }
}
