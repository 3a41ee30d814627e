//! `pause` and `resume`: freeze and thaw a container.

use super::{Global, operand};
use crate::{
    error::{Error, Result},
    oci::Status,
};

/// The freezer operation to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Freeze all processes in the container.
    Pause,
    /// Thaw all processes in the container.
    Resume,
}

/// Runs the `pause` or `resume` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser, order: Action) -> Result<i32> {
    let id = operand(parser, "ID")?;
    let record = global.store.load(&id)?;
    let group = record.group()?;
    let (operation, changed) = match (order, record.status(&group)) {
        (Action::Pause, Status::Running | Status::Created) => ("pause", group.freeze()),
        (Action::Resume, Status::Paused) => ("resume", group.thaw()),
        (order, status) => {
            let status = format!("{status:?}").to_lowercase();
            let operation = if order == Action::Pause { "pause" } else { "resume" };
            return Err(Error::WrongState { operation, id, status });
        }
    };
    changed.map_err(|source| Error::Cgroup { id: format!("{id} ({operation})"), source })?;
    Ok(0)
}
