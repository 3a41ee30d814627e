//! `gantry wait`

use crate::client::Call;
use crate::command::container::path;
use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_api::container::WaitResponse;

/// Arguments of `gantry wait`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Waits for each container and prints its exit code.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    each(&arguments.containers, async |name| {
        let answer: WaitResponse = context.client.json(Call::post(path(name, "/wait"))).await?;
        Ok(Some(answer.status_code.to_string()))
    })
    .await
}
