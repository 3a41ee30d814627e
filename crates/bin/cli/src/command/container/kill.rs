//! `gantry kill`

use crate::client::Query;
use crate::command::container::path;
use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Arguments of `gantry kill`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Signal to send to the container
    #[arg(short, long)]
    pub signal: Option<String>,
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

/// Signals each container.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    each(&arguments.containers, async |name| {
        let query = Query::new().option("signal", arguments.signal.as_deref());
        context.client.post(path(name, "/kill"), query).await?;
        Ok(Some(name.to_owned()))
    })
    .await
}
