//! `gantry diff`

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::ContainerChanges;

/// Arguments of `gantry diff`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container name or ID
    container: String,
}

/// Prints the changes to a container's filesystem.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let changes = context.client.call(ContainerChanges { id: arguments.container }).await?;
    for change in changes.unwrap_or_default() {
        let kind = ["C", "A", "D"].get(usize::from(change.kind)).unwrap_or(&"?");
        table::line(&format!("{kind} {}", change.path));
    }
    Ok(())
}
