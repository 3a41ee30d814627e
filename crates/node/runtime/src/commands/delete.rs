//! `delete`: removes a container and releases its resources.

use std::os::fd::AsFd;

use gantry_linux::process;
use lexopt::prelude::*;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{Global, kill, next, required};
use crate::{
    error::{Context, Error, Result},
    launch,
    oci::Status,
    state::Record,
};

/// Seconds to wait for a process to exit after SIGKILL.
const KILL_TIMEOUT_SECS: i64 = 10;

/// Runs the `delete` subcommand and returns its exit code.
pub fn run(global: &Global, mut parser: lexopt::Parser) -> Result<i32> {
    let (mut force, mut id) = (false, None);
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Short('f') | Long("force") => force = true,
            Value(value) if id.is_none() => id = Some(value.to_string_lossy().into_owned()),
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    let id = required(id, "ID")?;
    let record = match global.store.load(&id) {
        Err(Error::NoContainer(_)) => {
            // An interrupted `create` or `delete` can leave a directory without a state file. Remove it, as
            // runc does.
            global.store.remove(&id)?;
            return if force { Ok(0) } else { Err(Error::NoContainer(id)) };
        }
        other => other?,
    };
    let group = record.group()?;
    match record.status(&group) {
        Status::Stopped => {}
        // The creating process aborts when it notices that the state directory is gone.
        Status::Creating if force => {}
        Status::Created => end(&record)?,
        _ if force => end(&record)?,
        status => {
            let status = format!("{status:?}").to_lowercase();
            return Err(Error::NotStopped { id, status });
        }
    }
    launch::delete(&global.store, &record, &group)?;
    Ok(0)
}

fn end(record: &Record) -> Result<()> {
    let pidfd = process::pidfd(record.pid);
    match kill::send(record, libc::SIGKILL, false) {
        // The process has already exited.
        Err(Error::NotRunning { .. }) => return Ok(()),
        other => other?,
    }
    let Ok(pidfd) = pidfd else { return Ok(()) };
    let timeout = Timespec { tv_sec: KILL_TIMEOUT_SECS, tv_nsec: 0 };
    let mut fds = [PollFd::from_borrowed_fd(pidfd.as_fd(), PollFlags::IN)];
    let ready =
        poll(&mut fds, Some(&timeout)).context(|| format!("wait for container {} to exit", record.id))?;
    if ready == 0 {
        return Err(Error::WrongState {
            operation: "delete",
            id: record.id.clone(),
            status: format!("still running {KILL_TIMEOUT_SECS}s after SIGKILL"),
        });
    }
    Ok(())
}
