//! `gantry volume ls`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::Args;
use gantry_api::volume::{VolumeInfo, VolumeList};

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Provide filter values (e.g. "dangling=true")
    #[arg(short, long)]
    filter: Vec<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Only display volume names
    #[arg(short, long)]
    quiet: bool,
}

/// Lists volumes.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let volumes = read(&arguments.filter, context).await?;
    print(volumes, arguments.format.as_deref(), arguments.quiet, context)
}

/// The volumes of a node.
pub async fn read(filters: &[String], context: &Context) -> Result<Vec<VolumeInfo>> {
    let query = Query::new().filters(filters)?;
    let answer: VolumeList = context.client.json(Call::get("/volumes").query(query)).await?;
    answer.warnings.iter().flatten().for_each(|warning| eprintln!("WARNING: {warning}"));
    Ok(answer.volumes)
}

/// Prints volumes.
pub fn print(
    mut volumes: Vec<VolumeInfo>,
    format: Option<&str>,
    quiet: bool,
    context: &Context,
) -> Result<()> {
    let format = context.format(format, "volumesFormat")?;
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let mut list = List::new(&[("DRIVER", "Driver"), ("VOLUME NAME", "Name")], "Name").with_fields(&[
        ("SCOPE", "Scope"),
        ("MOUNTPOINT", "Mountpoint"),
        ("LABELS", "Labels"),
        ("SIZE", "Size"),
        ("LINKS", "Links"),
        ("AVAILABILITY", "Availability"),
        ("GROUP", "Group"),
        ("STATUS", "Status"),
    ]);
    for volume in volumes {
        list.push([
            ("Driver", volume.driver),
            ("Name", volume.name),
            ("Scope", volume.scope),
            ("Mountpoint", volume.mountpoint),
            ("Labels", table::labels(&volume.labels.unwrap_or_default())),
            ("Size", "N/A".to_owned()),
            ("Links", "N/A".to_owned()),
            // Fields of cluster volumes, which scripts may use.
            ("Availability", "N/A".to_owned()),
            ("Group", "N/A".to_owned()),
            ("Status", "N/A".to_owned()),
        ]);
    }
    list.print(&ListOptions { format: format.as_deref(), quiet })
}
