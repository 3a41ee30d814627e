//! `gantry network disconnect`

use crate::client::{Call, segment};
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use serde_json::json;

/// Arguments of `gantry network disconnect`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Force the container to disconnect from a network
    #[arg(short, long)]
    force: bool,
    /// Network name or ID
    network: String,
    /// Container name or ID
    container: String,
}

/// Disconnects a container from a network.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let body = json!({"Container": arguments.container, "Force": arguments.force});
    let path = format!("/networks/{}/disconnect", segment(&arguments.network));
    context.client.execute(Call::post(path).json(&body)).await
}
