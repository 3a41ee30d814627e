//! `gantry doctor`

use crate::context::Context;
use crate::error::{Error, Result};
use std::process::ExitCode;

/// Arguments of `gantry doctor`.
pub type Arguments = crate::doctor::Args;

/// Checks the host and the cluster. The command fails if a check fails.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let status = crate::doctor::run(context, &arguments).await?;
    if status == ExitCode::SUCCESS { Ok(()) } else { Err(Error::Exit(1)) }
}
