//! `vm-guest` runs the runtime tests that need a VM with pure cgroup v2, CRIU or systemd. `cargo xtask vm`
//! starts it, and the executable's name selects the test list.

mod apparmor;
mod cgroups;
mod checkpoint;
mod container;
mod devices;
mod lifecycle;
mod mounts;
mod selinux;
mod systemd;

use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;

/// A test's name and function.
pub type Case = (&'static str, fn());

fn main() -> ExitCode {
    let name = std::env::args().next().unwrap_or_default();
    let cases = match name.rsplit('/').next() {
        Some("checkpoint") => checkpoint::CASES.to_vec(),
        Some("selinux") => selinux::CASES.to_vec(),
        Some("systemd") => systemd::CASES.to_vec(),
        _ => [lifecycle::CASES, cgroups::CASES, devices::CASES, mounts::CASES, apparmor::CASES].concat(),
    };
    // These checks are meaningless on a machine with cgroup v1.
    assert!(
        std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists(),
        "vm-guest runs in the guest of cargo xtask vm only"
    );
    let trial = |(name, case): Case| {
        Trial::test(name, move || {
            case();
            Ok(())
        })
    };
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, cases.into_iter().map(trial).collect()).exit_code()
}
