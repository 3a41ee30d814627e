//! Devices, user namespaces and rootless mode, driven by the Docker CLI. Each test gets its own machine.
//!
//! Quotas, AppArmor, SELinux and delegated cgroups need a different kernel:
//! `cargo xtask vm engine engine-selinux`.

mod devices;
mod rootless;
mod users;

use acceptance::docker::Docker;
use acceptance::suite::Suite;
use acceptance::wait;
use std::time::Duration;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("isolation", || (), &[devices::CASES, users::CASES, rootless::CASES]);
}

/// Polls `text` until the result contains `part`, and returns that result.
fn await_text(part: &str, mut text: impl FnMut() -> String) -> String {
    wait::until(part, Duration::from_secs(30), || {
        let seen = text();
        if seen.contains(part) { Ok(seen) } else { Err(seen) }
    })
}

/// Asserts that a command line fails with an error containing `reason`.
fn refuses(docker: &Docker, line: &str, reason: &str) {
    let answer = docker.fails(line);
    assert!(answer.err.contains(reason), "{line}: {}", answer.err);
}
