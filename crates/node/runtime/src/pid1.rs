//! `gantry-runtime init`, a minimal PID 1 similar to tini. This process forwards signals, reaps zombies and
//! exits with the command's exit code.
//!
//! The process needs no files from the image, not even /proc, so it works with any image.

mod function;

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::process::CommandExt,
    process::Command,
};

use gantry_linux::process::{self, SignalFd};
use gantry_model::function::{AWAIT_ENV, LISTEN_ENV};
use rustix::{
    event::{PollFd, PollFlags, poll},
    process::{Pid, WaitOptions},
};

use crate::{error::Error, inherited_fds, program};

/// Internal flag that tells a re-executed child to set `LISTEN_PID` and exec the command.
const ACTIVATED: &str = "--activated";

/// Flag that runs no command. The process only holds the namespaces of a Kubernetes pod.
pub const PAUSE: &str = "--pause";

/// Runs the container's command and returns the command's exit code. In a serverless function container,
/// environment variables can select one of the modes in the `function` module.
pub fn run(args: Vec<OsString>) -> i32 {
    let failed = |operation: &str, error: io::Error| {
        eprintln!("gantry-runtime init: failed to {operation}: {error}");
        125
    };
    if let [word, program, rest @ ..] = &args[..]
        && word == ACTIVATED
    {
        return refused(
            program,
            &Command::new(program).args(rest).env("LISTEN_PID", std::process::id().to_string()).exec(),
        );
    }
    if args == [PAUSE] {
        return pause().map_or_else(|error| failed("wait for signals", error), |()| 0);
    }
    let port = std::env::var(LISTEN_ENV).ok().and_then(|port| port.parse().ok());
    if let Some(port) = port {
        return function::hold(port)
            .map_or_else(|error| failed("listen on the function's port", error), |()| 0);
    }
    if std::env::var_os(AWAIT_ENV).is_none() {
        return run_with(args, Vec::new());
    }
    match function::variables() {
        Ok(Some(variables)) => run_with(args, variables),
        Ok(None) => 0,
        Err(error) => failed("read the invocation's environment", error),
    }
}

/// Reaps the orphans of a shared PID namespace for ever. Only SIGKILL from outside ends the process, because
/// its exit would kill every container of the pod.
fn pause() -> io::Result<()> {
    let signals = SignalFd::new(&[libc::SIGCHLD])?;
    loop {
        match poll(&mut [PollFd::new(&signals, PollFlags::IN)], None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        while signals.next()?.is_some() {
            reap(0)?;
        }
    }
}

fn run_with(mut args: Vec<OsString>, variables: Vec<(OsString, OsString)>) -> i32 {
    if args.first().is_some_and(|arg| arg == "--") {
        args.remove(0);
    }
    let Some(program) = args.first().cloned() else {
        eprintln!("usage: gantry-runtime init [--] COMMAND [ARGUMENT...]");
        return 125;
    };
    let outcome = SignalFd::new(&forwarded_signals()).and_then(|signals| {
        let mut command = command(&program);
        command.args(&args[1..]).process_group(0).env_remove(AWAIT_ENV).envs(variables);
        let child = process::with_fresh_signals(&mut command).spawn();
        Ok((signals, child?.id()))
    });
    match outcome {
        Ok((signals, child)) => {
            take_terminal(child);
            supervise(&signals, child).unwrap_or_else(|error| {
                eprintln!("gantry-runtime init: failed to wait for {}: {error}", program.to_string_lossy());
                125
            })
        }
        Err(error) => refused(&program, &error),
    }
}

/// Returns all signals except uncatchable ones, synchronous faults and the two reserved by libc.
pub(crate) fn forwarded_signals() -> Vec<i32> {
    use libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGKILL, SIGSEGV, SIGSTOP, SIGSYS, SIGTRAP};
    let others = [SIGKILL, SIGSTOP, SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGABRT, SIGSYS, 32, 33];
    (1..=64).filter(|signal| !others.contains(signal)).collect()
}

/// Builds the command that starts `program`. With socket activation, `LISTEN_PID` must hold the child's PID,
/// which is unknown before the fork. In that case, the child first runs this binary again. The binary sets
/// `LISTEN_PID` to its own PID and then executes `program`.
fn command(program: &OsStr) -> Command {
    let own = std::env::args_os().next().filter(|_| inherited_fds::activation() > 0);
    let Some(own) = own else { return Command::new(program) };
    let mut command = Command::new(own);
    command.args(["init", ACTIVATED]).arg(program);
    command
}

/// Prints an exec failure and returns the corresponding exit code.
fn refused(program: &OsStr, error: &io::Error) -> i32 {
    let error: Error = program::refused(&program.to_string_lossy(), error);
    eprintln!("gantry-runtime init: {}", gantry_model::error::chain(&error));
    error.exit_code()
}

/// Makes the child's process group the terminal's foreground group, so that it receives keyboard input and
/// signals.
fn take_terminal(child: u32) {
    let stdin = rustix::stdio::stdin();
    if let (true, Some(group)) = (rustix::termios::isatty(stdin), Pid::from_raw(child.cast_signed())) {
        // SIGTTOU is blocked here, so a background process may do this. Without a terminal it fails
        // harmlessly.
        let _ = rustix::termios::tcsetpgrp(stdin, group);
    }
}

fn supervise(signals: &SignalFd, child: u32) -> io::Result<i32> {
    let child = child.cast_signed();
    loop {
        match poll(&mut [PollFd::new(signals, PollFlags::IN)], None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        while let Some(signal) = signals.next()? {
            if signal == libc::SIGCHLD {
                if let Some(code) = reap(child)? {
                    return Ok(code);
                }
            } else {
                // The command may have already exited.
                let _ = process::signal_group(child, signal);
            }
        }
    }
}

/// Reaps all exited children. Returns the exit code of `child` if it was among the reaped processes.
fn reap(child: i32) -> io::Result<Option<i32>> {
    let mut code = None;
    loop {
        match rustix::process::wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) if pid.as_raw_nonzero().get() == child => {
                let signal = status.terminating_signal().map(|signal| 128 + signal);
                code = code.or(status.exit_status()).or(signal);
            }
            Ok(Some(_)) | Err(rustix::io::Errno::INTR) => {}
            Ok(None) | Err(rustix::io::Errno::CHILD) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(code)
}
