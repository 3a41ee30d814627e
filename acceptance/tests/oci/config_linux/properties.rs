//! `sysctl`, `personality`, `intelRdt`, `mountLabel`, `memoryPolicy`, `netDevices`.

use acceptance::suite::require;
use serde_json::json;

use crate::oci::fixture::{Fixture, no_selinux};
use crate::oci::property::{Property, property};

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property("linux/sysctl/network", "sysctls of a new network namespace are set", network),
    property("linux/sysctl/ipc", "sysctls of a new IPC namespace are set", ipc),
    property(
        "linux/sysctl/host_network",
        "net.* in the runtime's network namespace is rejected",
        host_network,
    ),
    property("linux/sysctl/host_ipc", "sysctls of the runtime's IPC namespace are rejected", host_ipc),
    property("linux/sysctl/global", "a non-namespaced sysctl is rejected", global),
    property("linux/sysctl/unknown", "a sysctl that does not exist is rejected", unknown),
    property("linux/personality", "`domain` LINUX32 is set", personality),
    property("linux/personality/unknown", "an unknown domain is rejected", unknown_personality),
    property("linux/intelRdt", "`intelRdt` on a machine without resctrl is rejected", intel_rdt).requires(
        || {
            require(
                !std::fs::read_to_string("/proc/mounts").unwrap().contains(" resctrl "),
                "this machine has resctrl",
            )
        },
    ),
    property(
        "linux/mountLabel",
        "`mountLabel` on a machine without SELinux is rejected or has no effect",
        mount_label,
    )
    .requires(no_selinux),
    property("linux/memoryPolicy/unknown", "an unknown memory policy is rejected", unknown_memory_policy),
    property("linux/netDevices/missing", "a network device that does not exist is rejected", missing_device),
    property(
        "linux/netDevices/host_network",
        "`netDevices` without a new network namespace is rejected",
        device_of_host,
    ),
];

fn network(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["sysctl"] = json!({ "net.ipv4.ip_forward": "1", "net.core.somaxconn": "256" });
    let paths = ["/proc/sys/net/ipv4/ip_forward", "/proc/sys/net/core/somaxconn"];
    let seen = bundle.probe(&[&["read"], &paths[..]].concat()).seen();
    assert_eq!(seen["read"][paths[0]], "1");
    assert_eq!(seen["read"][paths[1]], "256");
}

fn ipc(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["sysctl"] = json!({ "kernel.shmmni": "1234", "fs.mqueue.msg_max": "17" });
    let paths = ["/proc/sys/kernel/shmmni", "/proc/sys/fs/mqueue/msg_max"];
    let seen = bundle.probe(&[&["read"], &paths[..]].concat()).seen();
    assert_eq!(seen["read"][paths[0]], "1234");
    assert_eq!(seen["read"][paths[1]], "17");
}

fn host_network(lab: &Fixture) {
    let before = std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap();
    let mut bundle = lab.bundle();
    bundle.config["linux"]["sysctl"] = json!({ "net.ipv4.ip_forward": before.trim() });
    bundle.without_namespace("network").create().refused();
    assert_eq!(std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap(), before);
}

fn host_ipc(lab: &Fixture) {
    let before = std::fs::read_to_string("/proc/sys/kernel/shmmni").unwrap();
    let mut bundle = lab.bundle();
    bundle.config["linux"]["sysctl"] = json!({ "kernel.shmmni": before.trim() });
    bundle.without_namespace("ipc").create().refused();
}

fn global(lab: &Fixture) {
    let before = std::fs::read_to_string("/proc/sys/vm/swappiness").unwrap();
    let mut bundle = lab.bundle();
    bundle.config["linux"]["sysctl"] = json!({ "vm.swappiness": before.trim() });
    bundle.create().refused();
}

fn unknown(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["sysctl"] = json!({ "net.ipv4.gty_none": "1" });
    bundle.create().refused();
}

fn personality(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["personality"] = json!({ "domain": "LINUX32" });
    // PER_LINUX32 is 8 (personality(2)).
    assert_eq!(bundle.look()["personality"], "00000008");
}

fn unknown_personality(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["personality"] = json!({ "domain": "LINUX128" });
    bundle.create().refused();
}

fn intel_rdt(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["intelRdt"] = json!({ "closID": "gty", "l3CacheSchema": "L3:0=f" });
    bundle.create().refused();
}

fn mount_label(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["mountLabel"] = "system_u:object_r:container_file_t:s0".into();
    bundle.probe(&["look"]);
    let ended = bundle.run();
    if ended.code == Some(0) {
        assert!(!ended.out.contains("context="), "{}", ended.out);
    } else {
        ended.refused();
    }
}

fn unknown_memory_policy(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["memoryPolicy"] = json!({ "mode": "MPOL_LUCK", "nodes": "0" });
    bundle.create().refused();
}

fn missing_device(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["netDevices"] = json!({ "gty-none": { "name": "eth0" } });
    bundle.create().refused();
}

fn device_of_host(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["netDevices"] = json!({ "lo": {} });
    bundle.without_namespace("network").create().refused();
}
