//! `gantry plugin ls`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use clap::Args;
use serde_json::Value;

/// Length in characters at which descriptions are truncated.
const MAX_DESCRIPTION_LEN: usize = 45;

/// Arguments of `gantry plugin ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Provide filter values (e.g. "enabled=true", "capability=volumedriver")
    #[arg(short, long)]
    filter: Vec<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Only display plugin IDs
    #[arg(short, long)]
    quiet: bool,
}

/// Lists plugins.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let query = Query::new().filters(&arguments.filter)?;
    let plugins: Vec<Value> = context.client.json(Call::get("/plugins").query(query)).await?;
    let columns = [("ID", "ID"), ("NAME", "Name"), ("DESCRIPTION", "Description"), ("ENABLED", "Enabled")];
    let mut list = List::new(&columns, "ID").with_fields(&[("IMAGE", "PluginReference")]);
    for plugin in &plugins {
        let mut id = plugin.text("Id").to_owned();
        let mut description: String =
            plugin.text("Config.Description").chars().filter(|it| !it.is_control()).collect();
        if !arguments.no_trunc {
            id = id.chars().take(12).collect();
            if description.chars().count() > MAX_DESCRIPTION_LEN {
                description = description.chars().take(MAX_DESCRIPTION_LEN - 1).chain(['…']).collect();
            }
        }
        list.push([
            ("ID", id),
            ("Name", plugin.text("Name").to_owned()),
            ("Description", description),
            ("Enabled", plugin["Enabled"].to_string()),
            ("PluginReference", plugin.text("PluginReference").to_owned()),
        ]);
    }
    let format = context.format(arguments.format.as_deref(), "pluginsFormat")?;
    list.print(&ListOptions { format: format.as_deref(), quiet: arguments.quiet })
}
