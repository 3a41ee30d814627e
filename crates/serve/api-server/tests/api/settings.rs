//! Tests for dockerd settings that restrict containers or clients.

use crate::harness::TestDaemon;
use serde_json::{Value, json};

/// Runs a container to completion and returns its output.
fn output(daemon: &TestDaemon, container: &str) -> String {
    let started = daemon.call("POST", &format!("/containers/{container}/start"), "");
    assert_eq!(started.status, 204, "{}", started.body);
    daemon.call("POST", &format!("/containers/{container}/wait"), "");
    daemon.call("GET", &format!("/containers/{container}/logs?stdout=1&tail=1"), "").body.trim().to_owned()
}

#[test]
fn the_default_bridge_can_be_switched_off_and_on() {
    let mut daemon = TestDaemon::start("no-bridge");
    daemon.import_busybox();
    for network in ["default", "host"] {
        let command = ["sh", "-c", "cd /sys/class/net; echo eth* gantry*"];
        let body =
            json!({"Image": "busybox", "Cmd": command, "Tty": true, "HostConfig": {"NetworkMode": network}});
        assert_eq!(
            daemon.call("POST", &format!("/containers/create?name={network}"), &body.to_string()).status,
            201
        );
    }
    let (on, off) = (["eth0 gantry*", "eth* gantry0"], ["eth* gantry*"; 2]);
    for (settings, links) in [(json!({}), on), (json!({"bridge": "none"}), off), (json!({}), on)] {
        daemon.restart_with(&settings);
        assert_eq!(["default", "host"].map(|container| output(&daemon, container)), links, "{settings}");
    }
}

#[test]
fn features_can_be_switched_off() {
    let mut daemon = TestDaemon::start("features");
    for (settings, dirs, builder) in [
        (json!({"features": {"cdi": true}}), json!(["/etc/cdi", "/var/run/cdi"]), 2),
        (json!({"features": {"cdi": false}, "cdi-spec-dirs": ["/x"]}), json!([]), 2),
        (json!({"features": {"buildkit": false}, "cdi-spec-dirs": ["/x"]}), json!(["/x"]), 1),
        (json!({"cdi-spec-dirs": []}), json!([]), 2),
    ] {
        daemon.restart_with(&settings);
        let info: Value = serde_json::from_str(&daemon.call("GET", "/info", "").body).unwrap();
        assert_eq!(info["CDISpecDirs"], dirs, "{settings}");
        assert!(
            daemon.call("GET", "/_ping", "").head.contains(&format!("builder-version: {builder}")),
            "{settings}"
        );
    }
}
