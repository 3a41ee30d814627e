//! `state`: prints the container's OCI state as JSON, with runc's extra fields.

use super::{Global, operand, print};
use crate::{error::Result, state::Record};

/// Runs the `state` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let record = global.store.load(&operand(parser, "ID")?)?;
    print(&format!("{:#}\n", document(global, &record)?))?;
    Ok(0)
}

/// Returns the OCI state with runc's extra fields. Callers expect `pid` and `rootfs` even for a stopped
/// container.
pub fn document(global: &Global, record: &Record) -> Result<serde_json::Value> {
    let status = record.status(&record.group()?);
    let state = record.state(status);
    let pid = state.pid.unwrap_or(0);
    let mut value = serde_json::to_value(state).unwrap_or_default();
    value["pid"] = pid.into();
    value["rootfs"] = record.rootfs.to_string_lossy().into();
    value["created"] = record.created.clone().into();
    value["owner"] = global.store.owner(&record.id).into();
    Ok(value)
}
