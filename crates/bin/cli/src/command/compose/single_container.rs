//! `gantry compose attach`, `commit` and `export SERVICE`. Each command acts on one container of a service.
//! The container can be on any node.

use super::Files;
use super::containers::{self, Container};
use crate::command::container::{attach, commit, export};
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use std::path::PathBuf;

/// Arguments of `attach`.
#[derive(Debug, Args)]
pub struct Attach {
    /// Index of the container if the service has multiple replicas [default: the first]
    #[arg(long)]
    index: Option<usize>,
    #[command(flatten)]
    options: attach::Options,
    /// Service name
    service: String,
}

/// Arguments of `commit`.
#[derive(Debug, Args)]
pub struct Commit {
    /// Index of the container if the service has multiple replicas [default: the first]
    #[arg(long)]
    index: Option<usize>,
    #[command(flatten)]
    options: commit::Options,
    /// Service name
    service: String,
    /// Name of the image
    #[arg(value_name = "REPOSITORY[:TAG]")]
    reference: Option<String>,
}

async fn container(
    files: Files,
    service: &str,
    index: Option<usize>,
    context: &Context,
) -> Result<Container> {
    let running = containers::of_application(&files.name(context).await?, service, context).await?;
    containers::chosen(service, running, index)
}

/// Attaches to a service container.
pub async fn attach(arguments: Attach, files: Files, context: &Context) -> Result<()> {
    let container = container(files, &arguments.service, arguments.index, context).await?;
    attach::attach(arguments.options, &container.id, &container.node).await
}

/// Commits a service container to an image on the container's node.
pub async fn commit(arguments: Commit, files: Files, context: &Context) -> Result<()> {
    let container = container(files, &arguments.service, arguments.index, context).await?;
    commit::commit(arguments.options, &container.id, arguments.reference.as_deref(), &container.node).await
}

/// Exports a service container's filesystem as a tar archive.
pub async fn export(
    service: &str,
    index: Option<usize>,
    output: Option<PathBuf>,
    files: Files,
    context: &Context,
) -> Result<()> {
    let container = container(files, service, index, context).await?;
    export::export(&container.id, output.as_deref(), &container.node).await
}
