//! `gantry commit`

use crate::client::{Call, Query};
use crate::command::container::path;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_api::container::{ContainerInspect, IdResponse};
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
    let container: ContainerInspect = context.client.get(path(name, "/json")).await?;
    let mut query = Query::new()
        .set("container", name)
        .option("author", options.author)
        .option("comment", options.message)
        .set("pause", u8::from(options.pause && !options.no_pause));
    if let Some(text) = reference {
        let reference = Reference::parse(text).map_err(|e| crate::error::Error::invalid(e.to_string()))?;
        query = query.set("repo", reference.familiar_name()).option("tag", reference.tag());
    }
    for change in &options.change {
        query = query.set("changes", change);
    }
    let call = Call::post("/commit").query(query).json(&container.config);
    let answer: IdResponse = context.client.json(call).await?;
    table::line(&answer.id);
    Ok(())
}
