//! Runs the `cargo xtask vm` guests, which provide a different kernel, pure cgroup v2, SELinux, AppArmor,
//! CRIU, systemd or another architecture.

use acceptance::suite::{Case, Suite, full};
use std::process::Command;

const CASES: &[Case<()>] = &[
    full("runtime", |()| boot("runtime")),
    full("oci", |()| boot("oci")),
    full("selinux", |()| boot("selinux")),
    full("engine", |()| boot("engine")),
    full("engine-classes", |()| boot("engine-classes")),
    full("engine-selinux", |()| boot("engine-selinux")),
    full("checkpoint", |()| boot("checkpoint")),
    full("systemd", |()| boot("systemd")),
    full("kubernetes", |()| boot("kubernetes")),
    full("package", |()| boot("package")),
    full("package-arm64", |()| boot("package-arm64"))
        .requires(|| acceptance::fixtures::rust_target("aarch64-unknown-linux-gnu")),
];

/// Registers the tests of this area. Software emulation occupies two CPUs, and the guests share a build
/// directory.
pub fn register(suite: &mut Suite) {
    suite.add_with("vm", || (), &[CASES], Case::serial);
}

fn boot(guest: &str) {
    let status = Command::new(env!("CARGO")).args(["xtask", "vm", guest]).status().expect("start cargo");
    assert!(status.success(), "cargo xtask vm {guest}: {status}");
}
