//! The systemd cgroup driver, with a kubelet and the packaged units on a host that runs systemd.

use acceptance::suite::{Case, full};
use acceptance::{fixtures, nodes};
use std::process::Command;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[full("pods_run_in_systemd_scopes", |()| pods_run_in_systemd_scopes())];

fn pods_run_in_systemd_scopes() {
    let dir = tempfile::Builder::new().prefix("gty-systemd-").tempdir().expect("create a directory");
    let mut host = Command::new("sh");
    host.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubernetes/systemd_host.sh")).arg("run");
    host.arg(dir.path()).arg(nodes::gantry().with_file_name(""));
    let status = host.arg(fixtures::conda(&["kubernetes-node=1.34.3"]).join("bin")).status();
    assert!(status.expect("start systemd_host.sh").success(), "systemd.sh failed");
}
