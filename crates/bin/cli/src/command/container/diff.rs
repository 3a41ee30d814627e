//! `gantry diff`

use crate::command::container::path;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_api::container::FilesystemChange;

/// Arguments of `gantry diff`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container name or ID
    container: String,
}

/// Prints the changes to a container's filesystem.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let changes: Vec<FilesystemChange> = context.client.get(path(&arguments.container, "/changes")).await?;
    for change in changes {
        let kind = ["C", "A", "D"].get(usize::from(change.kind)).unwrap_or(&"?");
        table::line(&format!("{kind} {}", change.path));
    }
    Ok(())
}
