//! `pause` and `resume`: freeze a container, and let it continue.

use super::{Global, operand};
use crate::{
    error::{Error, Result},
    oci::Status,
};

/// Which of the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Freeze.
    Pause,
    /// Thaw.
    Resume,
}

/// Runs the command.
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
