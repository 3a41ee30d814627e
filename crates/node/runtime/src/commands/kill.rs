//! `kill`: sends a signal to a container's init process, or to all its processes.

use std::os::fd::AsFd;

use gantry_linux::{
    namespace::{self, Namespaces},
    process, signal,
};
use lexopt::prelude::*;

use super::{Global, next, required};
use crate::{
    error::{Context, Error, Result},
    log,
    oci::Status,
    state::Record,
};

/// Runs the `kill` subcommand and returns its exit code.
pub fn run(global: &Global, mut parser: lexopt::Parser) -> Result<i32> {
    let (mut all, mut id, mut signal) = (false, None, None);
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Short('a') | Long("all") => all = true,
            Value(value) if id.is_none() => id = Some(value.to_string_lossy().into_owned()),
            Value(value) if signal.is_none() => signal = Some(value.to_string_lossy().into_owned()),
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    let id = required(id, "ID")?;
    let text = signal.unwrap_or_else(|| "TERM".to_owned());
    // Signal 0 only checks that the process exists (kill(2)).
    let number = if text == "0" { Some(0) } else { signal::parse(&text) };
    let signal = number.ok_or_else(|| Error::Usage(format!("unknown signal {text:?}")))?;
    let record = global.store.load(&id)?;
    send(&record, signal, all)?;
    Ok(0)
}

/// Sends `signal` to the init process, or to every process in the container if `all` is set.
pub fn send(record: &Record, signal: i32, all: bool) -> Result<()> {
    log::debug(|| format!("sending signal {signal} to process {} of container {}", record.pid, record.id));
    let group = record.group()?;
    let pidfd = process::pidfd(record.pid);
    let status = record.status(&group);
    let words = || format!("send signal {signal} to container {}", record.id);
    if all {
        if signal == libc::SIGKILL {
            return group.kill_all().map_err(|source| Error::Cgroup { id: record.id.clone(), source });
        }
        for pid in group.processes() {
            if let Ok(pidfd) = process::pidfd(pid) {
                // The process may have exited since the list was read.
                let _ = process::signal(pidfd.as_fd(), signal);
            }
        }
        return Ok(());
    }
    let (Ok(pidfd), Status::Running | Status::Created | Status::Paused) = (pidfd, status) else {
        return Err(Error::NotRunning { operation: "kill", id: record.id.clone() });
    };
    // Without a private PID namespace, the kernel does not kill the other processes when init exits.
    let own = namespace::inode(record.pid, Namespaces::PID).ok();
    if signal == libc::SIGKILL
        && own == namespace::inode(std::process::id().cast_signed(), Namespaces::PID).ok()
    {
        // Signal init directly, in case it was moved to another cgroup.
        process::signal(pidfd.as_fd(), signal).context(words)?;
        return group.kill_all().map_err(|source| Error::Cgroup { id: record.id.clone(), source });
    }
    process::signal(pidfd.as_fd(), signal).context(words)?;
    if signal == libc::SIGKILL && status == Status::Paused {
        // On cgroup v1, SIGKILL takes effect only after the process is thawed.
        group.thaw().map_err(|source| Error::Cgroup { id: record.id.clone(), source })?;
    }
    Ok(())
}
