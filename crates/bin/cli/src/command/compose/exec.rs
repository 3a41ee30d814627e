//! `gantry compose exec`: runs a command in a service container on any node.

use super::{Files, containers};
use crate::command::service::exec;
use crate::context::Context;
use crate::error::Result;

pub use exec::Arguments;

/// Runs the command, interactively if both standard input and output are terminals.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let (service, index) = arguments.target()?;
    let running = containers::of_application(&name, service, context).await?;
    let container = containers::chosen(service, running, index)?;
    exec::run_in(arguments, container).await
}
