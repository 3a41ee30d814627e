//! `gantry commit`

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::{CommitContainer, InspectContainer};
use gantry_model::reference::Reference;

/// Arguments of `gantry commit`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Container name or ID
    container: String,
    /// Name of the image
    #[arg(value_name = "REPOSITORY[:TAG]")]
    reference: Option<String>,
}

/// Options shared by `commit` and `compose commit`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Options {
    /// Author (e.g., "John Hannibal Smith <hannibal@a-team.com>")
    #[arg(short, long)]
    author: Option<String>,
    /// Apply Dockerfile instruction to the created image
    #[arg(short, long)]
    change: Vec<String>,
    /// Commit message
    #[arg(short, long)]
    message: Option<String>,
    /// Pause container during commit
    #[arg(short, long, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pause: bool,
    /// Do not pause the container during the commit
    #[arg(long, conflicts_with = "pause")]
    no_pause: bool,
}

/// Creates an image from a container.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    commit(arguments.options, &arguments.container, arguments.reference.as_deref(), context).await
}

/// Creates an image from container `name` and prints the image ID.
pub async fn commit(options: Options, name: &str, reference: Option<&str>, context: &Context) -> Result<()> {
    let container = context.client.call(InspectContainer { id: name.into(), size: false }).await?;
    let reference = reference
        .map(Reference::parse)
        .transpose()
        .map_err(|e| crate::error::Error::invalid(e.to_string()))?;
    let request = CommitContainer {
        container: name.into(),
        repo: reference.as_ref().map(Reference::familiar_name),
        tag: reference.as_ref().and_then(Reference::tag).map(str::to_owned),
        author: options.author,
        comment: options.message,
        pause: Some(options.pause && !options.no_pause),
        changes: options.change,
        body: container.config,
    };
    table::line(&context.client.call(request).await?.id);
    Ok(())
}
