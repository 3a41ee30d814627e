//! `linux.cgroupsPath` and `linux.resources`: the values in the kernel after `create`.

use acceptance::suite::require;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

use crate::oci::bundle::Bundle;
use crate::oci::config::mount_at;
use crate::oci::fixture::{self, Fixture, Layout};
use crate::oci::property::{Property, property};

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property(
        "linux/cgroupsPath/absolute",
        "the process is in the cgroup of an absolute path, in every hierarchy",
        absolute,
    ),
    property("linux/cgroupsPath/relative", "the runtime chooses the base of a relative path", relative),
    property("linux/cgroupsPath/absent", "without a path the container has a cgroup of its own", absent),
    property("linux/cgroupsPath/deleted", "the cgroup is removed with the container", deleted),
    property("linux/cgroupsPath/nested", "child cgroups do not prevent removal", nested),
    property("linux/cgroups/mount", "a mount of type cgroup shows the container's cgroup", mounted),
    property("linux/cgroups/mount/ro", "a read-only cgroup mount cannot be written", mounted_ro),
    property("linux/resources/memory/limit", "the memory limit is set", memory_limit),
    property(
        "linux/resources/memory/enforced",
        "a process that exceeds the limit is killed",
        memory_enforced,
    ),
    property("linux/resources/memory/reservation", "the soft limit is set", memory_reservation)
        .requires(|| require(is_v2() || keeps_soft_limits(), "this kernel ignores soft limits")),
    property("linux/resources/memory/swap", "the memory plus swap limit is set", memory_swap).requires(
        || {
            require(
                is_v2() || has_file("memory", "memory.memsw.limit_in_bytes"),
                "this kernel has no swap accounting",
            )
        },
    ),
    property("linux/resources/memory/swappiness", "swappiness is set (v1)", swappiness).requires(only_v1),
    property("linux/resources/memory/disableOOMKiller", "the OOM killer is disabled (v1)", oom_killer)
        .requires(only_v1),
    property("linux/resources/memory/unlimited", "-1 means unlimited", memory_unlimited),
    property("linux/resources/cpu/shares", "shares or the equivalent weight are set", cpu_shares),
    property("linux/resources/cpu/quota", "quota and period are set", cpu_quota),
    property("linux/resources/cpu/burst", "burst is set", cpu_burst)
        .requires(|| require(is_v2() || has_file("cpu", "cpu.cfs_burst_us"), "this kernel has no CPU burst")),
    property("linux/resources/cpu/idle", "idle is set", cpu_idle),
    property("linux/resources/cpu/cpus", "the CPUs are restricted", cpus),
    property(
        "linux/resources/cpu/cpus/unknown",
        "CPUs that the machine does not have are rejected",
        unknown_cpus,
    ),
    property("linux/resources/pids/limit", "the PID limit is set", pids_limit),
    property("linux/resources/pids/enforced", "the PID limit is enforced for threads", pids_enforced),
    property("linux/resources/blockIO/weight", "the weight is set", block_weight).requires(|| {
        let has = has_file("blkio", "blkio.weight") || has_file("blkio", "blkio.bfq.weight");
        require(is_v2() || has, "this kernel has no I/O scheduler with weights")
    }),
    property("linux/resources/blockIO/throttle", "per-device rate limits are set", block_throttle).requires(
        || {
            require(some_disk().is_some(), "this machine has no block device")?;
            require(
                is_v2() || has_file("blkio", "blkio.throttle.read_bps_device"),
                "this kernel cannot throttle block devices",
            )
        },
    ),
    property("linux/resources/network", "class and priorities are set (v1)", network)
        .requires(|| only_v1().and(require(has_file("net_cls", ""), "net_cls is not mounted"))),
    property("linux/resources/hugepageLimits", "huge page limits are set", huge_pages).requires(|| {
        let unified = fs::read_to_string(unified_dir().join("cgroup.controllers")).unwrap_or_default();
        require(
            has_file("hugetlb", "") || unified.contains("hugetlb"),
            "this machine has no hugetlb controller",
        )
    }),
    property("linux/resources/unified", "cgroup v2 files are set by name", unified)
        .requires(|| require(is_v2(), "needs cgroup v2")),
    property("linux/resources/unified/on_v1", "`unified` is rejected on cgroup v1", unified_on_v1)
        .requires(only_v1),
    property(
        "linux/resources/absent_controller",
        "a limit without its controller is rejected",
        absent_controller,
    )
    .requires(|| only_v1().and(require(!has_file("net_cls", ""), "net_cls is mounted"))),
    property("linux/resources/null", "empty resources set no limits", empty),
];

fn resources(bundle: &mut Bundle) -> &mut Value {
    &mut bundle.config["linux"]["resources"]
}

fn dir(lab: &Fixture, bundle: &Bundle, controller: &str) -> PathBuf {
    lab.cgroup(controller, &bundle.id)
}

/// Reads a file in the container's cgroup, on v1 or v2.
#[track_caller]
fn value(lab: &Fixture, bundle: &Bundle, v1: (&str, &str), v2: &str) -> String {
    let path = match lab.layout {
        Layout::V1 => dir(lab, bundle, v1.0).join(v1.1),
        Layout::V2 => dir(lab, bundle, "").join(v2),
    };
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()));
    text.trim().to_owned()
}

/// Asserts the v1 or v2 value, depending on the host's cgroup layout.
#[track_caller]
fn assert_value(lab: &Fixture, bundle: &Bundle, v1: (&str, &str, &str), v2: (&str, &str)) {
    let expected = if lab.layout == Layout::V1 { v1.2 } else { v2.1 };
    assert_eq!(value(lab, bundle, (v1.0, v1.1), v2.0), expected);
}

fn has_file(controller: &str, file: &str) -> bool {
    // In v1 the root cgroup has the same files as its children.
    Path::new("/sys/fs/cgroup").join(controller).join(file).exists()
}

fn is_v2() -> bool {
    Layout::detect() == Layout::V2
}

fn only_v1() -> Result<(), &'static str> {
    require(!is_v2(), "needs cgroup v1")
}

fn absolute(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let seen = bundle.look();
    let path = bundle.config["linux"]["cgroupsPath"].as_str().unwrap().to_owned();
    let mut checked = 0;
    for line in seen["cgroups"].as_array().unwrap() {
        let line = line.as_str().unwrap();
        let parts: Vec<&str> = line.splitn(3, ':').collect();
        // Two hierarchies have no limits: that of a service manager, and the unified one in a hybrid layout.
        if parts[1].starts_with("name=") || (lab.layout == Layout::V1 && parts[1].is_empty()) {
            continue;
        }
        assert_eq!(parts[2], path, "{line}");
        checked += 1;
    }
    assert!(checked > 0);
}

fn relative(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let path = format!("{}/relative", fixture::cgroup_parent().trim_start_matches('/'));
    bundle.config["linux"]["cgroupsPath"] = path.clone().into();
    let seen = bundle.look();
    let lines = seen["cgroups"].as_array().unwrap();
    let line = lines
        .iter()
        .map(|line| line.as_str().unwrap())
        .find(|line| line.contains(":pids:") || lab.layout == Layout::V2);
    assert!(line.unwrap().ends_with(&path), "{lines:?}");
}

fn absent(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"].as_object_mut().unwrap().remove("cgroupsPath");
    let seen = bundle.look();
    let lines = seen["cgroups"].as_array().unwrap();
    assert!(lines.iter().any(|line| line.as_str().unwrap().contains(&bundle.id)), "{lines:?}");
}

fn deleted(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.waiting(&[]);
    assert!(dir(lab, &bundle, "pids").exists());
    bundle.end();
    bundle.runtime(&["delete", &bundle.id]).ok();
    assert!(!dir(lab, &bundle, "pids").exists());
    assert!(!dir(lab, &bundle, "memory").exists());
}

fn nested(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.waiting(&[]);
    let below = dir(lab, &bundle, "pids").join("a/b");
    fs::create_dir_all(&below).unwrap();
    bundle.end();
    bundle.runtime(&["delete", &bundle.id]).ok();
    assert!(!dir(lab, &bundle, "pids").exists());
}

fn mounted(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.mount("/sys", "sysfs", "sysfs", &["ro"]).mount("/sys/fs/cgroup", "cgroup", "cgroup", &["ro"]);
    *resources(&mut bundle) = json!({ "pids": { "limit": 77 } });
    let file = match lab.layout {
        Layout::V1 => "/sys/fs/cgroup/pids/pids.max".to_owned(),
        // Without a cgroup namespace the container sees the whole tree.
        Layout::V2 => {
            bundle.namespace("cgroup", None);
            "/sys/fs/cgroup/pids.max".to_owned()
        }
    };
    let seen = bundle.probe(&["read", &file]).seen();
    assert_eq!(seen["read"][&file], "77");
}

fn mounted_ro(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.namespace("cgroup", None);
    bundle.mount("/sys", "sysfs", "sysfs", &["ro"]).mount(
        "/sys/fs/cgroup",
        "cgroup",
        "cgroup",
        &["ro", "nosuid"],
    );
    let below =
        if lab.layout == Layout::V1 { "mkdir:/sys/fs/cgroup/pids/new" } else { "mkdir:/sys/fs/cgroup/new" };
    let seen = bundle.probe(&["look", "--", "try", below]).seen();
    assert_eq!(seen["try"][below], "EROFS");
    let options = mount_at(&seen["look"], "/sys/fs/cgroup")["options"].as_array().unwrap();
    assert!(options.contains(&"nosuid".into()), "{options:?}");
}

const MIB: u64 = 1 << 20;

fn memory_limit(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "limit": 64 * MIB } });
    bundle.create().ok();
    assert_value(lab, &bundle, ("memory", "memory.limit_in_bytes", "67108864"), ("memory.max", "67108864"));
}

fn memory_enforced(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "limit": 32 * MIB } });
    let ended = bundle.probe(&["try", "memory:200"]).run();
    assert_eq!(ended.code, Some(137), "{ended:?}");
}

/// Returns whether the kernel stores soft limits. On cgroup v1, Linux 7.3 accepts and ignores them.
fn keeps_soft_limits() -> bool {
    let dir = Path::new("/sys/fs/cgroup/memory").join(format!("gantry-soft-{}", std::process::id()));
    let limit = dir.join("memory.soft_limit_in_bytes");
    if fs::create_dir(&dir).is_err() {
        return false;
    }
    let kept = fs::write(&limit, "33554432").and_then(|()| fs::read_to_string(&limit));
    let removed = fs::remove_dir(&dir);
    assert!(removed.is_ok(), "remove {}: {removed:?}", dir.display());
    kept.is_ok_and(|kept| kept.trim() == "33554432")
}

fn memory_reservation(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "limit": 64 * MIB, "reservation": 32 * MIB } });
    bundle.create().ok();
    assert_value(
        lab,
        &bundle,
        ("memory", "memory.soft_limit_in_bytes", "33554432"),
        ("memory.low", "33554432"),
    );
}

fn memory_swap(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "limit": 64 * MIB, "swap": 96 * MIB } });
    bundle.create().ok();
    assert_value(
        lab,
        &bundle,
        ("memory", "memory.memsw.limit_in_bytes", "100663296"),
        ("memory.swap.max", "33554432"),
    );
}

fn swappiness(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "swappiness": 17 } });
    bundle.create().ok();
    assert_eq!(value(lab, &bundle, ("memory", "memory.swappiness"), ""), "17");
}

fn oom_killer(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "disableOOMKiller": true } });
    bundle.create().ok();
    assert!(value(lab, &bundle, ("memory", "memory.oom_control"), "").contains("oom_kill_disable 1"));
}

fn memory_unlimited(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": { "limit": -1 }, "pids": { "limit": -1 } });
    bundle.create().ok();
    assert_value(lab, &bundle, ("pids", "pids.max", "max"), ("pids.max", "max"));
    // The largest number of whole pages that the kernel can count.
    assert_value(
        lab,
        &bundle,
        ("memory", "memory.limit_in_bytes", "9223372036854771712"),
        ("memory.max", "max"),
    );
}

fn cpu_shares(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "cpu": { "shares": 2048 } });
    bundle.create().ok();
    match lab.layout {
        Layout::V1 => assert_eq!(value(lab, &bundle, ("cpu", "cpu.shares"), ""), "2048"),
        // Up to 1.3, runc used 1 + ((2048 - 2) * 9999) / 262142. Newer versions map 1024 to 100.
        Layout::V2 => assert_ne!(value(lab, &bundle, ("", ""), "cpu.weight"), "100"),
    }
}

fn cpu_quota(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "cpu": { "quota": 40_000, "period": 80_000 } });
    bundle.create().ok();
    assert_value(lab, &bundle, ("cpu", "cpu.cfs_quota_us", "40000"), ("cpu.max", "40000 80000"));
    assert_value(lab, &bundle, ("cpu", "cpu.cfs_period_us", "80000"), ("cpu.max", "40000 80000"));
}

fn cpu_burst(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "cpu": { "quota": 40_000, "period": 80_000, "burst": 20_000 } });
    bundle.create().ok();
    assert_value(lab, &bundle, ("cpu", "cpu.cfs_burst_us", "20000"), ("cpu.max.burst", "20000"));
}

fn cpu_idle(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "cpu": { "idle": 1 } });
    bundle.create().ok();
    assert_value(lab, &bundle, ("cpu", "cpu.idle", "1"), ("cpu.idle", "1"));
}

fn cpus(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "cpu": { "cpus": "0", "mems": "0" } });
    assert_eq!(bundle.look()["cpus"], "0");
    bundle.create().ok();
    assert_value(lab, &bundle, ("cpuset", "cpuset.cpus", "0"), ("cpuset.cpus", "0"));
    assert_value(lab, &bundle, ("cpuset", "cpuset.mems", "0"), ("cpuset.mems", "0"));
}

fn unknown_cpus(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "cpu": { "cpus": "5000" } });
    bundle.create().refused();
}

fn pids_limit(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "pids": { "limit": 55 } });
    bundle.create().ok();
    assert_value(lab, &bundle, ("pids", "pids.max", "55"), ("pids.max", "55"));
}

fn pids_enforced(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "pids": { "limit": 20 } });
    let seen = bundle.probe(&["try", "threads:10", "threads:30"]).seen();
    assert_eq!(seen["try"]["threads:10"], "ok");
    assert_eq!(seen["try"]["threads:30"], "EAGAIN");
}

fn block_weight(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "blockIO": { "weight": 300 } });
    bundle.create().ok();
    let of_v1 = if has_file("blkio", "blkio.bfq.weight") { "blkio.bfq.weight" } else { "blkio.weight" };
    assert!(value(lab, &bundle, ("blkio", of_v1), "io.bfq.weight").contains("300"));
}

/// Returns the major and minor number of a host block device that can be throttled.
fn some_disk() -> Option<(u64, u64)> {
    let entries = fs::read_dir("/sys/block").ok()?;
    entries.flatten().find_map(|entry| {
        let text = fs::read_to_string(entry.path().join("dev")).ok()?;
        let (major, minor) = text.trim().split_once(':')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    })
}

fn block_throttle(lab: &Fixture) {
    let (major, minor) = some_disk().expect("a block device");
    let rate = |rate: u64| json!([{ "major": major, "minor": minor, "rate": rate }]);
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "blockIO": {
        "throttleReadBpsDevice": rate(1_048_576), "throttleWriteBpsDevice": rate(2_097_152),
        "throttleReadIOPSDevice": rate(100), "throttleWriteIOPSDevice": rate(200),
    } });
    bundle.create().ok();
    match lab.layout {
        Layout::V1 => {
            for (file, rate) in
                [("read_bps", 1_048_576), ("write_bps", 2_097_152), ("read_iops", 100), ("write_iops", 200)]
            {
                let seen = value(lab, &bundle, ("blkio", &format!("blkio.throttle.{file}_device")), "");
                assert_eq!(seen, format!("{major}:{minor} {rate}"));
            }
        }
        Layout::V2 => {
            let seen = value(lab, &bundle, ("", ""), "io.max");
            assert_eq!(seen, format!("{major}:{minor} rbps=1048576 wbps=2097152 riops=100 wiops=200"));
        }
    }
}

fn network(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) =
        json!({ "network": { "classID": 1_048_577, "priorities": [{ "name": "lo", "priority": 5 }] } });
    bundle.create().ok();
    assert_eq!(value(lab, &bundle, ("net_cls", "net_cls.classid"), ""), "1048577");
    assert!(value(lab, &bundle, ("net_prio", "net_prio.ifpriomap"), "").contains("lo 5"));
}

/// Returns the root of the unified hierarchy, in a hybrid or pure v2 layout.
fn unified_dir() -> &'static Path {
    Path::new(if is_v2() { "/sys/fs/cgroup" } else { "/sys/fs/cgroup/unified" })
}

fn huge_pages(lab: &Fixture) {
    let on_v1 = Path::new("/sys/fs/cgroup/hugetlb").exists();
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "hugepageLimits": [{ "pageSize": "2MB", "limit": 4_194_304 }] });
    bundle.create().ok();
    let path = bundle.config["linux"]["cgroupsPath"].as_str().unwrap().trim_start_matches('/');
    let file = match on_v1 {
        true => dir(lab, &bundle, "hugetlb").join("hugetlb.2MB.limit_in_bytes"),
        false => unified_dir().join(path).join("hugetlb.2MB.max"),
    };
    assert_eq!(fs::read_to_string(file).unwrap().trim(), "4194304");
}

fn unified(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "unified": { "memory.high": "50331648", "pids.max": "66" } });
    bundle.create().ok();
    assert_eq!(value(lab, &bundle, ("", ""), "memory.high"), "50331648");
    assert_eq!(value(lab, &bundle, ("", ""), "pids.max"), "66");
}

fn unified_on_v1(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "unified": { "memory.high": "50331648" } });
    bundle.create().refused();
}

fn absent_controller(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "network": { "classID": 1_048_577 } });
    bundle.create().refused();
}

fn empty(lab: &Fixture) {
    let mut bundle = lab.bundle();
    *resources(&mut bundle) = json!({ "memory": {}, "cpu": {}, "blockIO": {}, "network": {}, "devices": [] });
    bundle.create().ok();
    assert_value(lab, &bundle, ("pids", "pids.max", "max"), ("pids.max", "max"));
}
