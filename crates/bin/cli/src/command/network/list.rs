//! `gantry network ls`

use crate::client::parse_filters;
use crate::command::settings::TruncatedListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use gantry_endpoints::docker::ListNetworks;

/// Lists networks.
pub async fn run(
    TruncatedListing { common: arguments, no_trunc }: TruncatedListing,
    context: &Context,
) -> Result<()> {
    let mut networks =
        context.client.call(ListNetworks { filters: parse_filters(&arguments.filter)? }).await?;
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
            ("ID", if no_trunc { network.id } else { units::short_id(&network.id) }),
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
    list.print(&ListOptions { format, quiet: arguments.quiet })
}
