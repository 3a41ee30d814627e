//! `gantry network ls`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_api::network::NetworkInspect;

/// Arguments of `gantry network ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Provide filter values (e.g. "driver=bridge")
    #[arg(short, long)]
    filter: Vec<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Do not truncate the output
    #[arg(long)]
    no_trunc: bool,
    /// Only display network IDs
    #[arg(short, long)]
    quiet: bool,
}

/// Lists networks.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let query = Query::new().filters(&arguments.filter)?;
    let mut networks: Vec<NetworkInspect> = context.client.json(Call::get("/networks").query(query)).await?;
    let format = context.format(arguments.format.as_deref(), "networksFormat")?;
    networks.sort_by(|a, b| units::natural(&a.name, &b.name));
    let mut list =
        List::new(&[("NETWORK ID", "ID"), ("NAME", "Name"), ("DRIVER", "Driver"), ("SCOPE", "Scope")], "ID")
            .with_fields(&[
                ("IPV4", "IPv4"),
                ("IPV6", "IPv6"),
                ("INTERNAL", "Internal"),
                ("LABELS", "Labels"),
                ("CREATED AT", "CreatedAt"),
            ]);
    for network in networks {
        list.push([
            ("ID", if arguments.no_trunc { network.id } else { units::short_id(&network.id) }),
            ("Name", network.name),
            ("Driver", network.driver),
            ("Scope", network.scope),
            ("IPv4", network.enable_ipv4.to_string()),
            ("IPv6", network.enable_ipv6.to_string()),
            ("Internal", network.internal.to_string()),
            ("Labels", table::labels(&network.labels)),
            ("CreatedAt", units::precise_stamp(&network.created)),
        ]);
    }
    list.print(&ListOptions { format: format.as_deref(), quiet: arguments.quiet })
}
