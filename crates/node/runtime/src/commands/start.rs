//! `start`: lets a created container run its program.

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

/// Runs the command.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let id = operand(parser, "ID")?;
    let held = global.store.lock(&id)?;
    let mut record = held.load()?;
    require_created(&record)?;
    if record.owner == Owner::Monitor {
        return Err(Error::WrongState {
            operation: "start",
            id,
            status: "started by its monitor only".into(),
        });
    }
    let dir = held.dir();
    // The request of a `start` that was killed may still be queued. The init process then serves that one and
    // closes its socket, and the container's new status says more than the socket's error.
    let was_attempted = held.start_was_attempted()?;
    let explain = |error: Error| match error {
        Error::Io { .. } if was_attempted => {
            held.load().and_then(|now| require_created(&now)).err().unwrap_or(error)
        }
        _ => error,
    };
    let channel = start_socket::connect(&dir)
        .context(|| format!("reach the first process of {id}"))
        .map_err(explain)?;
    let spec = Spec::load(&dir);
    let notify = Notify::listen(&dir)?;
    let pidfd = process::pidfd(record.pid);
    // This comes before the start order, so that nothing has started if the disk is full. If a start is
    // killed, the socket shows how far it came.
    record.started = true;
    held.save(&record)?;
    channel.notify(ToInit::Start).context(|| format!("start container {id}")).map_err(explain)?;
    launch::outcome(&channel, None).map_err(explain)?;
    // It is no longer needed. `delete` removes it too.
    let _ = fs::remove_file(dir.join(START_SOCKET));
    if let Ok(spec) = spec {
        launch::run_poststart(&spec, &record.state(Status::Running)).inspect_err(|_| {
            // A program that has ended by itself need not be killed.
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
