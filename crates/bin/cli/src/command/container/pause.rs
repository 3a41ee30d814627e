//! `gantry pause` and `gantry unpause`

use crate::client::Query;
use crate::command::container::path;
use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Arguments of `gantry pause` and `gantry unpause`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

/// Sends the request `action`, which is `/pause` or `/unpause`, for each container.
pub async fn run(action: &str, arguments: Arguments, context: &Context) -> Result<()> {
    each(&arguments.containers, async |name| {
        context.client.post(path(name, action), Query::new()).await?;
        Ok(Some(name.to_owned()))
    })
    .await
}
