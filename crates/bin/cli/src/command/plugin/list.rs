//! `gantry plugin ls`

use crate::client::parse_filters;
use crate::command::settings::TruncatedListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use gantry_endpoints::docker::ListPlugins;

/// Length in characters at which descriptions are truncated.
const MAX_DESCRIPTION_LEN: usize = 45;

/// Lists plugins.
pub async fn run(
    TruncatedListing { common: arguments, no_trunc }: TruncatedListing,
    context: &Context,
) -> Result<()> {
    let plugins = context.client.call(ListPlugins { filters: parse_filters(&arguments.filter)? }).await?;
    let columns = [("ID", "ID"), ("NAME", "Name"), ("DESCRIPTION", "Description"), ("ENABLED", "Enabled")];
    let mut list = List::new(&columns, "ID").with_fields(&[("IMAGE", "PluginReference")]);
    for plugin in plugins {
        let mut id = plugin.id;
        let mut description: String =
            plugin.config.description.chars().filter(|it| !it.is_control()).collect();
        if !no_trunc {
            id = units::short_id(&id);
            description = units::ellipsis(&description, MAX_DESCRIPTION_LEN);
        }
        list.push([
            ("ID", id),
            ("Name", plugin.name),
            ("Description", description),
            ("Enabled", plugin.enabled.to_string()),
            ("PluginReference", plugin.plugin_reference),
        ]);
    }
    let format = context.format(arguments.format.as_deref(), "pluginsFormat")?;
    list.print(&ListOptions { format, quiet: arguments.quiet })
}
