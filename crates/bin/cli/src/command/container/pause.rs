//! `gantry pause`

use crate::client::Query;
use crate::command::container::path;
use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Arguments of `gantry pause`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Pauses each container.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    each(&arguments.containers, async |name| {
        context.client.post(path(name, "/pause"), Query::new()).await?;
        Ok(Some(name.to_owned()))
    })
    .await
}
