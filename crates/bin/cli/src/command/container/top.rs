//! `gantry top`

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::TopContainer;

/// Arguments of `gantry top`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container name or ID, followed by options for ps
    #[arg(required = true, trailing_var_arg = true, value_name = "CONTAINER [ps OPTIONS]")]
    pub container_and_options: Vec<String>,
}

/// Prints a container's processes.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (container, options) =
        arguments.container_and_options.split_first().map_or(("", &[][..]), |(c, o)| (c, o));
    let ps_args = (!options.is_empty()).then(|| options.join(" "));
    let answer = context.client.call(TopContainer { id: container.into(), ps_args }).await?;
    let mut lines = vec![answer.titles];
    lines.extend(answer.processes);
    table::out(&table::align(&lines));
    Ok(())
}
