//! `gantry image status`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{List, ListOptions};
use clap::Args;
use gantry_deploy::project;
use gantry_deploy::transfers::{progress, risk, short_name};
use gantry_endpoints::images::ListDistributedImages;

/// Arguments of `gantry image status`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    listing: ListOptions,
    /// Show only the images that this application runs now
    application: Option<String>,
}

/// Lists the images that services and rollbacks need.
pub async fn run(Arguments { listing, application }: Arguments, context: &Context) -> Result<()> {
    let columns = [("IMAGE", "Name"), ("SERVICES", "Services"), ("NODES", "Nodes"), ("STATUS", "Status")];
    let mut list = List::new(&columns, "Image").with_fields(&[("IMAGE", "Image")]);
    if let Some(name) = &application
        && project::services(name, context).await?.is_empty()
    {
        return Err(Error::invalid(format!("no such application: {name}. `gantry compose ls` lists them")));
    }
    for image in context.client.call(ListDistributedImages { application }).await? {
        let transfers = image.transfers.iter().map(|it| format!("{} {}", it.node, progress(it)));
        let status: Vec<String> = risk(&image).into_iter().chain(transfers).collect();
        list.push([
            ("Name", short_name(&image.image)),
            ("Services", some_of(&image.services, ", ")),
            ("Nodes", some_of(&image.nodes, ", ")),
            ("Status", some_of(&status, "; ")),
            ("Image", image.image),
        ]);
    }
    list.print(&listing)
}

/// Joins the first few items, because a cluster may have thousands of nodes.
fn some_of(items: &[String], separator: &str) -> String {
    match items.split_at_checked(5) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(separator), rest.len()),
        _ => items.join(separator),
    }
}
