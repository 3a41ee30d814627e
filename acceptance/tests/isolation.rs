//! Devices, user namespaces and the daemon without root, under the stock docker client. Each case has a machine of its own.
//!
//! Quotas, AppArmor, SELinux and delegated cgroups need another kernel: `cargo xtask vm engine engine-selinux`.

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

/// Waits until a text has a part, and returns the text.
fn await_text(part: &str, mut text: impl FnMut() -> String) -> String {
    wait::until(part, Duration::from_secs(30), || {
        let seen = text();
        if seen.contains(part) { Ok(seen) } else { Err(seen) }
    })
}

/// Runs a line that must be refused for this reason.
fn refuses(docker: &Docker, line: &str, reason: &str) {
    let answer = docker.fails(line);
    assert!(answer.err.contains(reason), "{line}: {}", answer.err);
}
