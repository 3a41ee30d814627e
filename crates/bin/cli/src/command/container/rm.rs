//! `gantry rm`

use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::docker::RemoveContainer;

/// Arguments of `gantry rm`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Force the removal of a running container (uses SIGKILL)
    #[arg(short, long)]
    force: bool,
    /// Remove the specified link
    #[arg(short, long)]
    link: bool,
    /// Remove anonymous volumes associated with the container
    #[arg(short, long)]
    volumes: bool,
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Removes the given containers. Like `rm -f`, `--force` ignores containers that do not exist.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    each(&arguments.containers, async |name| {
        let name = name.trim_matches('/');
        let Arguments { force, link, volumes, .. } = arguments;
        match context.client.call(RemoveContainer { id: name.into(), force, link, volumes }).await {
            Err(error) if arguments.force && error.is_not_found() => {
                eprintln!("{}", error.sentence());
                Ok(None)
            }
            result => result.map(|()| Some(name.to_owned())),
        }
    })
    .await
}
