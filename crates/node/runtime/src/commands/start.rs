//! `start`: executes the command of a created container.

use std::fs;

use gantry_linux::process;

use super::{Global, operand};
use crate::{
    channel::ToInit,
    error::{Context, Error, Result},
    launch,
    notify::Notify,
    oci::{Spec, Status},
    start_socket::{self, START_SOCKET},
    state::{Owner, Record},
};

/// Runs the `start` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let id = operand(parser, "ID")?;
    let held = global.store.lock(&id)?;
    let mut record = held.load()?;
    require_created(&record)?;
    if record.owner == Owner::Monitor {
        return Err(Error::WrongState { operation: "start", id, status: "managed by its monitor".into() });
    }
    let dir = held.dir();
    // A request from an interrupted `start` may still be queued. The init process then handles that request
    // and closes its socket, so the container's new status is more informative than the socket error.
    let was_attempted = held.start_was_attempted()?;
    let explain = |error: Error| match error {
        Error::Io { .. } if was_attempted => {
            held.load().and_then(|now| require_created(&now)).err().unwrap_or(error)
        }
        _ => error,
    };
    let channel = start_socket::connect(&dir)
        .context(|| format!("connect to the init process of {id}"))
        .map_err(explain)?;
    let spec = Spec::load(&dir);
    let notify = Notify::listen(&dir)?;
    let pidfd = process::pidfd(record.pid);
    // Save the state first, so that a full disk fails the command before anything starts. If `start` is
    // interrupted, the start socket shows whether the container has started.
    record.started = true;
    held.save(&record)?;
    channel.notify(ToInit::Start).context(|| format!("start container {id}")).map_err(explain)?;
    launch::outcome(&channel, None).map_err(explain)?;
    // Best effort: `delete` also removes the socket.
    let _ = fs::remove_file(dir.join(START_SOCKET));
    if let Ok(spec) = spec {
        launch::run_poststart(&spec, &record.state(Status::Running)).inspect_err(|_| {
            // The process may have already exited.
            let _ = super::kill::send(&record, libc::SIGKILL, false);
        })?;
    }
    if let (Some(notify), Ok(pidfd)) = (notify, pidfd) {
        notify.await_ready(record.pid, pidfd)?;
    }
    Ok(0)
}

fn require_created(record: &Record) -> Result<()> {
    match record.status(&record.group()?) {
        Status::Created => Ok(()),
        other => Err(Error::WrongState {
            operation: "start",
            id: record.id.clone(),
            status: format!("{other:?}").to_lowercase(),
        }),
    }
}
