//! `gantry builder du`

use crate::command::system::df;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use crate::units;
use clap::Args;
use gantry_api::system::BuildCacheRecord;
use gantry_endpoints::docker::GetDiskUsage;

/// Arguments of `gantry builder du`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Prints the build cache records and their disk usage.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let usage = context.client.call(GetDiskUsage { kinds: vec!["build-cache".into()] }).await?;
    df::build_cache(&usage, false).print_as(arguments.format.as_deref())?;
    if arguments.format.is_none() {
        table::out(&totals(&usage.build_cache.unwrap_or_default()));
    }
    Ok(())
}

fn totals(parts: &[BuildCacheRecord]) -> String {
    let [reclaimable, total] =
        [df::reclaimable(parts), parts.iter().map(|it| it.size).sum()].map(units::size4);
    format!("\nReclaimable: {reclaimable}\nTotal: {total}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_parts_that_nobody_needs_are_reclaimable() {
        let parts =
            [json!({"Size": 5}), json!({"Size": 1, "InUse": true}), json!({"Size": 1000, "Shared": true})];
        assert_eq!(
            totals(&parts.map(|it| serde_json::from_value(it).unwrap())),
            "\nReclaimable: 5B\nTotal: 1.006kB\n"
        );
    }
}
