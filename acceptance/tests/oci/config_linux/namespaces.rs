//! `linux.namespaces`: new, inherited and joined namespaces.

use serde_json::{Value, json};

use crate::oci::bundle::{Bundle, parse};
use crate::oci::fixture::Fixture;
use crate::oci::property::{Property, property};

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property("linux/namespaces/new/pid", "init is PID 1 in a new PID namespace", new_pid),
    property(
        "linux/namespaces/new/others",
        "network, IPC, UTS, mount and cgroup namespaces are new",
        new_others,
    ),
    property("linux/namespaces/new/user", "a user namespace is new", new_user),
    property("linux/namespaces/new/time", "a time namespace is new", new_time),
    property("linux/namespaces/inherited", "unlisted namespaces are inherited", inherited),
    property(
        "linux/namespaces/network/loopback",
        "a new network namespace has only a loopback interface, which is up",
        loopback,
    ),
    property("linux/namespaces/path/network", "a network namespace is joined by path", join_network),
    property("linux/namespaces/path/ipc", "an IPC namespace is joined by path", join_ipc),
    property("linux/namespaces/path/uts", "a UTS namespace is joined by path", join_uts),
    property("linux/namespaces/path/pid", "a PID namespace is joined by path", join_pid),
    property("linux/namespaces/path/cgroup", "a cgroup namespace is joined by path", join_cgroup),
    property(
        "linux/namespaces/path/user",
        "a user namespace is joined by path, with the others of its container",
        join_user,
    ),
    property("linux/namespaces/path/time", "a time namespace is joined by path", join_time),
    property("linux/namespaces/path/missing", "a path that does not exist is rejected", path_missing),
    property(
        "linux/namespaces/path/other_kind",
        "a path to the wrong namespace type is rejected",
        other_kind,
    ),
    property(
        "linux/namespaces/path/no_namespace",
        "a path that is not a namespace is rejected",
        no_namespace,
    ),
    property("linux/namespaces/twice", "a duplicate namespace type is rejected", twice),
    property("linux/namespaces/unknown", "an unknown namespace type is rejected", unknown),
    property("linux/timeOffsets", "a new time namespace has the offsets of `timeOffsets`", time_offsets),
    property(
        "linux/timeOffsets/without_namespace",
        "`timeOffsets` without a new time namespace is rejected",
        offsets_alone,
    ),
    property(
        "linux/cgroup_namespace/view",
        "in a new cgroup namespace the container's cgroup is the root",
        cgroup_view,
    ),
];

fn of_host(kind: &str) -> Value {
    let text =
        std::fs::read_link(format!("/proc/thread-self/ns/{kind}")).unwrap().to_string_lossy().into_owned();
    text.rsplit_once('[').unwrap().1.trim_end_matches(']').parse::<u64>().unwrap().into()
}

fn new_pid(lab: &Fixture) {
    let seen = lab.bundle().look();
    assert_eq!(seen["pid"], 1);
    assert_eq!(seen["ppid"], 0);
    assert_ne!(seen["namespaces"]["pid"], of_host("pid"));
}

fn new_others(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let seen = bundle.namespace("cgroup", None).look();
    for kind in ["net", "ipc", "uts", "mnt", "cgroup"] {
        assert_ne!(seen["namespaces"][kind], of_host(kind), "{kind}");
    }
    for kind in ["user", "time"] {
        assert_eq!(seen["namespaces"][kind], of_host(kind), "{kind}");
    }
}

fn new_user(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let seen = bundle.user_namespace(100_000).look();
    assert_ne!(seen["namespaces"]["user"], of_host("user"));
}

fn new_time(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let seen = bundle.namespace("time", None).look();
    assert_ne!(seen["namespaces"]["time"], of_host("time"));
}

fn inherited(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config.as_object_mut().unwrap().remove("hostname");
    for kind in ["network", "ipc", "uts"] {
        bundle.without_namespace(kind);
    }
    let seen = bundle.look();
    for kind in ["net", "ipc", "uts", "cgroup", "user", "time"] {
        assert_eq!(seen["namespaces"][kind], of_host(kind), "{kind}");
    }
}

fn loopback(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let seen = bundle.probe(&["read", "/proc/net/dev", "/proc/net/fib_trie"]).seen();
    // The kernel has routes to an interface's addresses only while it is up.
    let routes = seen["read"]["/proc/net/fib_trie"].as_str().unwrap_or_default();
    assert!(routes.contains("127.0.0.1"), "{seen}");
    let links: Vec<&str> = seen["read"]["/proc/net/dev"].as_str().unwrap().lines().skip(2).collect();
    // If the tunnel modules are loaded, the kernel creates their interfaces in every network namespace.
    assert!(links.iter().any(|line| line.trim_start().starts_with("lo:")), "{links:?}");
    assert!(!links.iter().any(|line| line.trim_start().starts_with("eth")), "{links:?}");
}

/// Joins one namespace of a waiting container, and compares the two.
fn join(lab: &Fixture, kind: &str, file: &str, prepare: fn(&mut Bundle)) {
    let mut first = lab.bundle();
    prepare(&mut first);
    let waiting = first.waiting(&["look"]);
    let path = format!("/proc/{}/ns/{file}", first.pid());
    let mut second = lab.bundle();
    second.config.as_object_mut().unwrap().remove("hostname");
    second.namespace(kind, Some(&path));
    let seen = second.look();
    assert_eq!(seen["namespaces"][file], waiting["look"]["namespaces"][file]);
    assert_ne!(seen["namespaces"]["mnt"], waiting["look"]["namespaces"]["mnt"]);
    // The first container must not have changed.
    assert_eq!(first.state()["status"], "running");
}

fn join_network(lab: &Fixture) {
    join(lab, "network", "net", |_| {});
}

fn join_ipc(lab: &Fixture) {
    join(lab, "ipc", "ipc", |_| {});
}

fn join_uts(lab: &Fixture) {
    join(lab, "uts", "uts", |_| {});
}

fn join_pid(lab: &Fixture) {
    join(lab, "pid", "pid", |_| {});
}

fn join_cgroup(lab: &Fixture) {
    join(lab, "cgroup", "cgroup", |first| {
        first.namespace("cgroup", None);
    });
}

fn join_time(lab: &Fixture) {
    join(lab, "time", "time", |first| {
        first.namespace("time", None);
    });
}

fn join_user(lab: &Fixture) {
    let mut first = lab.bundle();
    let waiting = first.user_namespace(100_000).waiting(&["look"]);
    let dir = format!("/proc/{}/ns", first.pid());
    let mut second = lab.bundle();
    second.config.as_object_mut().unwrap().remove("hostname");
    for place in ["", "proc", "sys", "dev", "tmp", "etc"] {
        std::os::unix::fs::chown(second.root(place), Some(100_000), Some(100_000)).unwrap();
    }
    for (kind, file) in [("user", "user"), ("network", "net"), ("ipc", "ipc"), ("uts", "uts")] {
        second.namespace(kind, Some(&format!("{dir}/{file}")));
    }
    let seen = second.look();
    for file in ["user", "net", "ipc", "uts"] {
        assert_eq!(seen["namespaces"][file], waiting["look"]["namespaces"][file], "{file}");
    }
    assert_eq!(seen["uid"], 0);
    assert_eq!(seen["uidMap"], waiting["look"]["uidMap"]);
}

fn path_missing(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let warning = bundle.namespace("network", Some("/no/such/namespace")).create().refused();
    assert!(warning.contains("/no/such/namespace"), "{warning}");
}

fn other_kind(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config.as_object_mut().unwrap().remove("hostname");
    bundle.namespace("uts", Some("/proc/self/ns/net")).create().refused();
    assert!(bundle.state().is_null());
}

fn no_namespace(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.namespace("network", Some("/etc/hostname")).create().refused();
}

fn twice(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["namespaces"].as_array_mut().unwrap().push(json!({ "type": "pid" }));
    bundle.create().refused();
}

fn unknown(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.namespace("luck", None).create().refused();
}

fn time_offsets(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.namespace("time", None);
    bundle.config["linux"]["timeOffsets"] = json!({ "monotonic": { "secs": 3600, "nanosecs": 0 }, "boottime": { "secs": 7200, "nanosecs": 500 } });
    let offsets = bundle.look()["timeOffsets"].as_str().unwrap().to_owned();
    let words: Vec<&str> = offsets.split_whitespace().collect();
    assert_eq!(words, ["monotonic", "3600", "0", "boottime", "7200", "500"]);
}

fn offsets_alone(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["timeOffsets"] = json!({ "monotonic": { "secs": 3600, "nanosecs": 0 } });
    bundle.create().refused();
}

fn cgroup_view(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.namespace("cgroup", None).probe(&["look"]);
    let seen = parse(&bundle.run().ok());
    let lines = seen["look"]["cgroups"].as_array().unwrap();
    let of_pids = lines.iter().map(|line| line.as_str().unwrap()).find(|line| line.contains(":pids:"));
    let line = of_pids
        .or_else(|| lines.iter().map(|line| line.as_str().unwrap()).find(|line| line.starts_with("0::")));
    assert!(line.unwrap().ends_with(":/"), "{lines:?}");
}
