//! Waiting for conditions and commands, always with a timeout.

use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

/// Timeout for a command that is expected to exit.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Bounds for the polling backoff. Many conditions spawn a client process, so rapid polling would starve the
/// daemons of CPU.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a command until it exits and returns its output. Kills it after [`COMMAND_TIMEOUT`].
pub fn output(command: &mut Command) -> std::io::Result<Output> {
    gantry_linux::process::output_within(command, COMMAND_TIMEOUT)
}

/// Like [`output`], for a command that is already running.
pub fn finish(child: &mut Child) -> std::io::Result<Output> {
    gantry_linux::process::finish_within(child, COMMAND_TIMEOUT)
}

/// Runs a command and returns its trimmed standard output. Panics unless it succeeds.
pub fn stdout(command: &mut Command) -> String {
    stdout_within(command, COMMAND_TIMEOUT)
}

/// Like [`stdout`], with a custom timeout.
pub fn stdout_within(command: &mut Command, timeout: Duration) -> String {
    let output = gantry_linux::process::output_within(command, timeout);
    let output = output.unwrap_or_else(|e| panic!("run {command:?}: {e}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

/// Calls `ask` until it returns `Ok`. Panics with the last `Err` when the timeout has passed.
#[track_caller]
pub fn until<T>(what: &str, limit: Duration, mut ask: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        match ask() {
            Ok(value) => return value,
            Err(reason) if start.elapsed() > limit => panic!("{what}: not within {limit:?}: {reason}"),
            Err(_) => std::thread::sleep((start.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)),
        }
    }
}

/// Turns a condition into a result for [`until`].
pub fn that(holds: bool, otherwise: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Returns whether any process on the host is running `sleep SECONDS`. Tests run in parallel, so each must
/// use a unique duration.
pub fn is_sleeping(seconds: &str) -> bool {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut lines = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    lines.any(|line| line == format!("sleep\0{seconds}\0").as_bytes())
}
