//! A host process that represents a container in a shared sandbox.
//!
//! gVisor runs all containers of a Kubernetes pod in one sandbox, and reports the sandbox's PID for each of
//! them. The monitor and the engine need a process that they can signal and wait for. The proxy is that
//! process: it forwards signals with the runtime's `kill`, and exits with the status from its `wait`.

use std::{
    io,
    os::unix::process::CommandExt,
    process::{Child, ChildStdin, Command, Stdio},
};

use gantry_linux::process::{self, SignalFd};
use rustix::event::{PollFd, PollFlags, poll};

use super::external::External;
use crate::{
    error::{Context, Result},
    null, pid1,
};

/// The exit code if the sandbox has ended before the container.
const KILLED: i32 = 128 + libc::SIGKILL;

/// Spawns the proxy of a created container. Returns its PID, and a pipe to close once the container has
/// started.
pub(super) fn spawn(runtime: &External, id: &str) -> Result<(i32, Option<ChildStdin>)> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("gantry-runtime").arg("proxy").args([&runtime.path, &runtime.root, &runtime.dir]).arg(id);
    let null = || null::open(rustix::fs::OFlags::WRONLY);
    command.stdin(Stdio::piped()).stdout(null()?).stderr(null()?);
    let proxy = process::with_fresh_signals(&mut command).spawn();
    let mut proxy = proxy.context(|| "start the proxy of a sandboxed container".to_owned())?;
    Ok((proxy.id().cast_signed(), proxy.stdin.take()))
}

/// Runs the proxy, and returns the container's exit code.
///
/// # Errors
///
/// Fails if signals cannot be received or the runtime cannot be executed.
pub fn run(runtime: &External, id: &str) -> Result<i32> {
    let supervise = || -> io::Result<i32> {
        let signals = SignalFd::new(&pid1::forwarded_signals())?;
        // `wait` fails for a container that has not started.
        io::copy(&mut io::stdin(), &mut io::sink())?;
        let mut wait = runtime.command().args(["wait", id]).stdout(Stdio::piped()).spawn()?;
        while wait.try_wait()?.is_none() {
            match poll(&mut [PollFd::new(&signals, PollFlags::IN)], None) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            while let Some(signal) = signals.next()? {
                if signal != libc::SIGCHLD {
                    // The container may just have exited.
                    let _ = runtime.command().args(["kill", id, &signal.to_string()]).status();
                }
            }
        }
        Ok(exit_code(wait).unwrap_or(KILLED))
    };
    supervise().context(|| format!("wait for container {id} with {}", runtime.path.display()))
}

fn exit_code(wait: Child) -> Option<i32> {
    let output: serde_json::Value = serde_json::from_slice(&wait.wait_with_output().ok()?.stdout).ok()?;
    output["exitStatus"].as_i64()?.try_into().ok()
}
