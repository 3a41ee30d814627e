//! Checks that every `linux.resources` field is applied, rejected or reported as unsupported. Needs root.

use crate::harness;
use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use crate::harness::{Sandbox, WaitWithTimeout, await_that, leftovers, text};
use gantry_runtime::oci::Resources;

/// Returns a sleeping container with the given resources and the default device rules.
fn limited(resources: &str) -> Sandbox {
    let mut sandbox = Sandbox::script("exec sleep 1000");
    let devices = sandbox.linux().resources.take().unwrap().devices;
    let mut resources: Resources = serde_json::from_str(resources).unwrap();
    if resources.devices.is_empty() {
        resources.devices = devices;
    }
    sandbox.linux().resources = Some(resources);
    sandbox
}

fn running(resources: &str) -> Sandbox {
    let sandbox = limited(resources);
    let output = sandbox.create();
    assert!(output.status.success(), "{}", text(&output.stderr));
    let output = sandbox.output(&["start", &sandbox.id]);
    assert!(output.status.success(), "{}", text(&output.stderr));
    sandbox
}

/// Reads one of the container's cgroup v1 controller files.
fn file(sandbox: &Sandbox, controller: &str, name: &str) -> String {
    let path = dir(sandbox, controller).join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())).trim().to_owned()
}

fn dir(sandbox: &Sandbox, controller: &str) -> PathBuf {
    Path::new("/sys/fs/cgroup").join(controller).join("gantry-test").join(&sandbox.id)
}

/// Returns whether the kernel accepts but ignores soft limits, as Linux 7.3 does on cgroup v1.
fn has_no_soft_limits(sandbox: &Sandbox) -> bool {
    let path = dir(sandbox, "memory").join("memory.soft_limit_in_bytes");
    let before = fs::read_to_string(&path).expect("read");
    fs::write(&path, "16777216").expect("write");
    fs::read_to_string(&path).expect("read") == before
}

#[test]
fn memory_cpu_and_pids_limits_are_written_on_cgroup_v1() {
    let sandbox = running(
        r#"{"memory":{"limit":67108864,"reservation":33554432,"swap":134217728,"swappiness":10,"kernel":1,
              "kernelTCP":8388608,"disableOOMKiller":true,"useHierarchy":true},
            "cpu":{"shares":512,"quota":50000,"period":200000,"burst":1000,"cpus":"0","mems":"0"},
            "pids":{"limit":77}}"#,
    );
    let memory = |name: &str| file(&sandbox, "memory", name);
    assert_eq!(memory("memory.limit_in_bytes"), "67108864");
    let soft = memory("memory.soft_limit_in_bytes");
    assert!(soft == "33554432" || has_no_soft_limits(&sandbox), "{soft}");
    assert_eq!(memory("memory.memsw.limit_in_bytes"), "134217728");
    assert_eq!(memory("memory.swappiness"), "10");
    assert_eq!(memory("memory.kmem.tcp.limit_in_bytes"), "8388608");
    assert!(memory("memory.oom_control").starts_with("oom_kill_disable 1"));
    let cpu = |name: &str| file(&sandbox, "cpu", name);
    assert_eq!(cpu("cpu.shares"), "512");
    assert_eq!((cpu("cpu.cfs_quota_us"), cpu("cpu.cfs_period_us")), ("50000".into(), "200000".into()));
    assert_eq!(cpu("cpu.cfs_burst_us"), "1000");
    assert_eq!(file(&sandbox, "cpuset", "cpuset.cpus"), "0");
    assert_eq!(file(&sandbox, "pids", "pids.max"), "77");
}

#[test]
fn an_idle_group_and_throttled_devices_arrive_too_on_cgroup_v1() {
    // Any existing block device will do.
    let device = fs::read_dir("/sys/block").unwrap().flatten().find_map(|entry| {
        fs::read_to_string(entry.path().join("dev")).ok().map(|text| text.trim().to_owned())
    });
    let Some((major, minor)) = device.as_deref().and_then(|text| text.split_once(':')) else {
        panic!("this host has no block device")
    };
    let rate = format!(r#"[{{"major":{major},"minor":{minor},"rate":1048576}}]"#);
    let sandbox = running(&format!(
        r#"{{"cpu":{{"idle":1,"shares":512}},"blockIO":{{"throttleReadBpsDevice":{rate},
            "throttleWriteBpsDevice":{rate},"throttleReadIOPSDevice":{rate},"throttleWriteIOPSDevice":{rate}}}}}"#
    ));
    assert_eq!(file(&sandbox, "cpu", "cpu.idle"), "1");
    for name in ["read_bps", "write_bps", "read_iops", "write_iops"] {
        let name = format!("blkio.throttle.{name}_device");
        assert_eq!(file(&sandbox, "blkio", &name), format!("{major}:{minor} 1048576"), "{name}");
    }
}

#[test]
fn controllers_that_only_the_unified_hierarchy_has_are_used_there_on_cgroup_v1() {
    let resources =
        r#"{"hugepageLimits":[{"pageSize":"2MB","limit":4194304}],"unified":{"hugetlb.1GB.max":"0"}}"#;
    let offered = fs::read_to_string("/sys/fs/cgroup/unified/cgroup.controllers").unwrap_or_default();
    if !offered.contains("hugetlb") {
        let error = text(&limited(resources).run().stderr);
        assert!(error.contains("hugetlb"), "{error}");
        return;
    }
    let sandbox = running(resources);
    let unified = |name: &str| file(&sandbox, "unified", name);
    assert_eq!(unified("hugetlb.2MB.max"), "4194304");
    assert_eq!(unified("hugetlb.2MB.rsvd.max"), "4194304");
    assert_eq!(unified("hugetlb.1GB.max"), "0");
    let stats = sandbox.output(&["events", "--stats", &sandbox.id]);
    let stats: serde_json::Value = serde_json::from_slice(&stats.stdout).unwrap();
    assert_eq!(stats["data"]["hugetlb"]["2MB"]["failcnt"], 0, "{stats}");
}

#[test]
fn what_cannot_be_limited_here_is_refused_with_a_reason_and_leaves_nothing_on_cgroup_v1() {
    for (resources, words) in [
        (
            r#"{"unified":{"memory.max":"1"}}"#,
            "memory.max requires the memory controller, which is not available in this host's cgroup v2",
        ),
        (r#"{"unified":{"../../x":"1"}}"#, "is not a valid cgroup file name"),
        (r#"{"hugepageLimits":[{"pageSize":"../x","limit":1}]}"#, "invalid page size"),
        (r#"{"rdma":{"mlx5_0":{"hcaHandles":3}}}"#, "rdma"),
        (r#"{"memory":{"limit":4194304,"swap":1048576}}"#, "less than the memory limit"),
        (r#"{"cpu":{"cpus":"900"}}"#, "cpuset.cpus"),
        (r#"{"devices":[{"allow":true,"type":"x"}]}"#, "unknown device type"),
    ] {
        let sandbox = limited(resources);
        let output = sandbox.run();
        assert!(!output.status.success(), "{resources}");
        assert!(text(&output.stderr).contains(words), "{resources}: {}", text(&output.stderr));
        assert!(leftovers(&sandbox).is_empty(), "{resources}");
    }
}

#[test]
fn a_limit_that_the_kernel_has_no_file_for_is_told_on_cgroup_v1() {
    let sandbox = limited(r#"{"blockIO":{"leafWeight":300}}"#);
    let output = sandbox.create();
    assert!(output.status.success());
    let error = text(&output.stderr);
    assert_eq!(
        error.contains("blkio.leaf_weight"),
        !Path::new("/sys/fs/cgroup/blkio/blkio.leaf_weight").exists(),
        "{error}"
    );
}

#[test]
fn update_changes_what_is_asked_and_keeps_the_rest_on_cgroup_v1() {
    let sandbox = running(r#"{"memory":{"limit":67108864},"pids":{"limit":50}}"#);
    let update = |args: &[&str]| {
        let mut all = vec!["update"];
        all.extend(args);
        all.push(&sandbox.id);
        let output = sandbox.output(&all);
        assert!(output.status.success(), "{args:?}: {}", text(&output.stderr));
    };
    update(&["--memory", "64m", "--memory-reservation", "16MiB", "--memory-swap", "96m"]);
    assert_eq!(file(&sandbox, "memory", "memory.memsw.limit_in_bytes"), (96 << 20).to_string());
    update(&["--cpu-quota", "30000", "--cpu-period", "60000", "--cpu-share", "300", "--cpuset-cpus", "0"]);
    assert_eq!(file(&sandbox, "cpu", "cpu.cfs_quota_us"), "30000");
    assert_eq!(file(&sandbox, "cpu", "cpu.shares"), "300");
    update(&["--pids-limit", "0"]);
    assert_eq!(file(&sandbox, "pids", "pids.max"), "50");
    update(&["--pids-limit", "-1"]);
    assert_eq!(file(&sandbox, "pids", "pids.max"), "max");
    update(&["--memory", "-1"]);
    assert!(file(&sandbox, "memory", "memory.limit_in_bytes").len() > 15);
    let document = sandbox.path("resources.json");
    fs::write(&document, r#"{"memory":{"limit":33554432},"cpu":{"quota":-1}}"#).unwrap();
    update(&["--memory", "1m", "--resources", document.to_str().unwrap()]);
    assert_eq!(file(&sandbox, "memory", "memory.limit_in_bytes"), "33554432");
    assert_eq!(file(&sandbox, "cpu", "cpu.cfs_quota_us"), "-1");
    fs::write(&document, r#"{"memory":{"limit":4096,"checkBeforeUpdate":true}}"#).unwrap();
    let refused = sandbox.output(&["update", "-r", document.to_str().unwrap(), &sandbox.id]);
    assert!(
        text(&refused.stderr).contains("unable to set memory limit to 4096"),
        "{}",
        text(&refused.stderr)
    );
    let unknown = sandbox.output(&["update", "--nope", "1", &sandbox.id]);
    assert!(text(&unknown.stderr).contains("--nope"), "{}", text(&unknown.stderr));
}

#[test]
fn a_rule_for_a_part_of_all_devices_allows_no_more_than_that_on_cgroup_v1() {
    let mut sandbox =
        limited(r#"{"devices":[{"allow":false,"access":"rwm"},{"allow":true,"type":"a","access":"r"}]}"#);
    sandbox.process().args =
        ["/bin/sh", "-c", "cat /proc/self/cgroup > /dev/null; cat /sys/fs/cgroup/devices/devices.list"]
            .map(str::to_owned)
            .to_vec();
    let list = sandbox.stdout();
    assert!(list.contains("c *:* rm\n") && list.contains("b *:* rm\n") && !list.contains("a *:*"), "{list}");
}

#[test]
fn groups_that_the_container_left_below_its_own_go_with_it_on_cgroup_v1() {
    let sandbox = running("{}");
    for controller in ["pids", "memory", "unified"] {
        let nested = dir(&sandbox, controller);
        if nested.exists() {
            fs::create_dir_all(nested.join("a/b")).unwrap();
        }
    }
    assert!(sandbox.output(&["delete", "--force", &sandbox.id]).status.success());
    assert!(leftovers(&sandbox).is_empty());
}

#[test]
fn memory_kills_are_told_when_they_happen_on_cgroup_v1() {
    let sandbox = running(r#"{"memory":{"limit":16777216,"swap":16777216}}"#);
    let mut events = sandbox
        .command(&["events", "--interval", "1h", &sandbox.id])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let control = format!("/proc/{}/fd", events.id());
    // The command is listening once it has an eventfd open.
    await_that("the listener", || {
        fs::read_dir(&control).into_iter().flatten().flatten().any(|entry| {
            fs::read_link(entry.path()).is_ok_and(|link| link.to_string_lossy().contains("eventfd"))
        })
    });
    let killed = sandbox.output(&[
        "exec",
        &sandbox.id,
        "/bin/dd",
        "if=/dev/zero",
        "of=/dev/null",
        "bs=64M",
        "count=1",
    ]);
    assert_eq!(killed.status.code(), Some(137));
    let mut line = String::new();
    let mut lines = BufReader::new(events.stdout.take().unwrap());
    lines.read_line(&mut line).unwrap();
    assert_eq!(line, format!("{{\"id\":\"{}\",\"type\":\"oom\"}}\n", sandbox.id));
    assert!(sandbox.output(&["kill", &sandbox.id, "KILL"]).status.success());
    assert!(events.ended().success());
}

#[test]
fn cache_and_bandwidth_limits_are_refused_without_resctrl() {
    let mut sandbox = limited("{}");
    sandbox.linux().intel_rdt =
        Some(gantry_runtime::oci::IntelRdt { l3_cache_schema: Some("L3:0=f".into()), ..Default::default() });
    let output = sandbox.run();
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("needs resctrl"), "{}", text(&output.stderr));
    assert!(leftovers(&sandbox).is_empty());
}

#[test]
fn a_parent_that_another_runtime_is_just_making_gets_its_cpus_too_on_cgroup_v1() {
    // Simulate the state between mkdir(2) and the first write: a v1 cpuset without CPUs rejects processes, as
    // do its descendants.
    let mut sandbox = Sandbox::script("true");
    let name = format!("{}-parent", sandbox.id);
    let parent = Path::new("/sys/fs/cgroup/cpuset").join(&name);
    fs::create_dir(&parent).unwrap();
    sandbox.linux().cgroups_path = Some(format!("/{name}/{}", sandbox.id));
    let output = sandbox.run();
    for hierarchy in fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
        let _ = fs::remove_dir(hierarchy.path().join(&name));
    }
    assert!(output.status.success(), "{}", text(&output.stderr));
}

#[test]
fn a_parent_that_somebody_removes_meanwhile_is_made_again_on_cgroup_v1() {
    let mut sandbox = Sandbox::script("true");
    let name = format!("{}-parent", sandbox.id);
    sandbox.linux().cgroups_path = Some(format!("/{name}/{}", sandbox.id));
    let hierarchies = fs::read_dir("/sys/fs/cgroup").unwrap().flatten();
    let parents: Vec<_> = hierarchies.map(|hierarchy| hierarchy.path().join(&name)).collect();
    // A v1 cpuset needs several writes after mkdir(2), so it has the widest window for a concurrent removal.
    // Vary the delay to hit different steps.
    let cpuset = Path::new("/sys/fs/cgroup/cpuset").join(&name);
    for pause in (1..=30).map(|round| Duration::from_micros(10 * round)) {
        let has_ended = AtomicBool::new(false);
        let output = std::thread::scope(|scope| {
            let tries = std::iter::repeat_with(|| {
                std::thread::sleep(pause);
                fs::remove_dir(&cpuset)
            });
            let tries = tries.take_while(|_| !has_ended.load(Ordering::Relaxed)).take(100_000);
            // Stay below the runtime's retry limit.
            scope.spawn(|| tries.flatten().take(20).count());
            let output = sandbox.run();
            has_ended.store(true, Ordering::Relaxed);
            output
        });
        parents.iter().for_each(|parent| drop(fs::remove_dir(parent)));
        assert!(output.status.success(), "{}", text(&output.stderr));
    }
}

#[test]
fn groups_that_a_container_made_deeper_than_a_path_is_long_hide_nothing_and_go_with_it() {
    use rustix::fs::{Mode, OFlags, mkdirat, openat};
    let sandbox = Sandbox::new(&["/bin/sleep", "1000"]);
    sandbox.save();
    assert!(sandbox.create().status.success());
    // Use the hierarchy from which the runtime lists processes.
    let v1 = std::path::Path::new("/sys/fs/cgroup/pids");
    let mount = if v1.exists() { v1 } else { std::path::Path::new("/sys/fs/cgroup") };
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut deepest =
        rustix::fs::open(mount.join("gantry-test").join(&sandbox.id), flags, Mode::empty()).unwrap();
    // At two bytes per level, the path exceeds PATH_MAX (limits.h).
    for _ in 0..2100 {
        mkdirat(&deepest, "a", Mode::RWXU).unwrap();
        deepest = openat(&deepest, "a", flags, Mode::empty()).unwrap();
    }
    let mut hidden = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
    let file = openat(&deepest, "cgroup.procs", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()).unwrap();
    rustix::io::write(&file, hidden.id().to_string().as_bytes()).unwrap();
    let listed = sandbox.output(&["ps", "--format", "json", &sandbox.id]);
    assert!(text(&listed.stdout).contains(&hidden.id().to_string()), "{}", text(&listed.stdout));
    let reaper = std::thread::spawn(move || hidden.ended());
    let deleted = sandbox.output(&["delete", "--force", &sandbox.id]);
    assert!(deleted.status.success(), "{}", text(&deleted.stderr));
    assert!(!reaper.join().unwrap().success(), "it was killed");
    assert!(harness::leftovers(&sandbox).is_empty());
}

#[test]
fn a_group_with_containers_below_it_is_not_taken_for_a_new_one() {
    let parent = Sandbox::new(&["/bin/true"]);
    let mut below = Sandbox::new(&["/bin/sleep", "1000"]);
    below.linux().cgroups_path = Some(format!("/gantry-test/{}/below", parent.id));
    assert!(below.create().status.success());
    let start = std::time::Instant::now();
    let output = parent.run();
    assert!(
        text(&output.stderr).contains("or one of its descendants already contains processes"),
        "{}",
        text(&output.stderr)
    );
    // The conflict must be detected immediately, not by a removal timeout.
    assert!(start.elapsed().as_secs() < 5, "{:?}", start.elapsed());
    assert_eq!(below.state()["status"], "created");
    assert!(below.output(&["delete", "--force", &below.id]).status.success());
    assert!(parent.run().status.success(), "what is empty may be used");
    assert!(leftovers(&parent).is_empty());
}
