//! `gantry compose volumes`: lists an application's volumes across all nodes.

use super::containers::Nodes;
use super::{Files, project};
use crate::command::volume::list;
use crate::context::Context;
use crate::error::Result;
use crate::table::ListOptions;
use clap::Args;
use gantry_compose::application::LABEL_PROJECT;

/// Arguments of `gantry compose volumes`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    listing: ListOptions,
    /// Services to list volumes for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Lists the volumes, deduplicated by name across nodes.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let mut volumes = Vec::new();
    for node in Nodes::all(context).await? {
        volumes.extend(list::read(&[format!("label={LABEL_PROJECT}={name}")], &node).await?);
    }
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    volumes.dedup_by(|a, b| a.name == b.name);
    if !arguments.services.is_empty() {
        let services = project::chosen(&name, &arguments.services, context).await?;
        let mounts = services.iter().flat_map(|service| service.spec.task_template.mounts());
        let sources: Vec<&str> = mounts.map(|mount| mount.source.as_str()).collect();
        // An anonymous volume's source is a template ending in the replica number, so match by prefix.
        let is = |volume: &str, source: &str| match source.split_once("{{") {
            Some((begin, _)) => volume.starts_with(begin),
            None => volume == source,
        };
        volumes.retain(|volume| sources.iter().any(|source| is(&volume.name, source)));
    }
    list::print(volumes, arguments.listing, context)
}
