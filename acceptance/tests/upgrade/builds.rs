//! Switches a node between two builds like a package upgrade: by replacing the files and restarting the
//! daemon.

use acceptance::nodes::{Nodes, Setup, gantry};
use acceptance::wait;
use gantry_cli::playground;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Returns the `gantry` that the nodes of `setup` start from: that of `GANTRY_BEFORE`, or else a copy of the
/// current build. Its `gantry-runtime` is in the same directory.
pub fn before(setup: &Setup) -> PathBuf {
    if let Some(given) = std::env::var_os("GANTRY_BEFORE") {
        return given.into();
    }
    let (current, copy) = (gantry(), setup.path("before"));
    std::fs::create_dir_all(&copy).unwrap_or_else(|e| panic!("create {}: {e}", copy.display()));
    for name in ["gantry", "gantry-runtime"] {
        std::fs::copy(dir(&current).join(name), copy.join(name))
            .unwrap_or_else(|e| panic!("copy {name}: {e}"));
    }
    copy.join("gantry")
}

/// Replaces the executables beside `before` with the current ones, on one node only.
pub fn install_current(nodes: &Nodes, number: usize, before: &Path) {
    bind(nodes, number, dir(&gantry()), dir(before));
}

/// Undoes [`install_current`].
pub fn install_before(nodes: &Nodes, number: usize, before: &Path) {
    let mut umount = Command::new("nsenter");
    umount.args(["-t", &daemon(nodes, number).as_raw_nonzero().to_string(), "-m", "umount", "--lazy"]);
    let output = wait::output(umount.arg(dir(before))).unwrap_or_else(|e| panic!("start nsenter: {e}"));
    assert!(output.status.success(), "{umount:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Stops a node's daemon as a service manager does, and starts it again.
pub fn restart(nodes: &Nodes, number: usize) {
    let daemon = daemon(nodes, number);
    kill_process(daemon, Signal::TERM).unwrap_or_else(|e| panic!("stop the daemon of node {number}: {e}"));
    wait::until("the daemon has ended", Duration::from_secs(20), || {
        wait::that(test_kill_process(daemon).is_err(), "it runs")
    });
    nodes.start_daemon(number);
}

/// Bind-mounts a directory over another one, on this node only. Each node has its own mount namespace.
fn bind(nodes: &Nodes, number: usize, from: &Path, to: &Path) {
    let mut mount = Command::new("nsenter");
    mount.args(["-t", &daemon(nodes, number).as_raw_nonzero().to_string(), "-m", "mount", "--bind"]);
    let output = wait::output(mount.args([from, to])).unwrap_or_else(|e| panic!("start nsenter: {e}"));
    assert!(output.status.success(), "{mount:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn daemon(nodes: &Nodes, number: usize) -> Pid {
    let name = nodes.playground().name.clone();
    let report = playground::status(&name).unwrap_or_else(|e| panic!("{e}")).swap_remove(number - 1);
    report.pid.and_then(Pid::from_raw).unwrap_or_else(|| panic!("node {number} has no daemon"))
}

fn dir(program: &Path) -> &Path {
    program.parent().unwrap_or_else(|| panic!("{} is in no folder", program.display()))
}
