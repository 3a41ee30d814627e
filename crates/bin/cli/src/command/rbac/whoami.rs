//! `gantry whoami`

use super::joined;
use crate::command::inspect;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::auth::GetIdentity;
use gantry_rbac::record::ROOT;

/// Arguments of `gantry whoami`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
}

/// Prints this client's identity, as authenticated by the daemon.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let own = context.client.call(GetIdentity {}).await?;
    if let Some(format) = arguments.format {
        table::out(&inspect::render(&[serde_json::json!(own)], Some(&format))?);
        return Ok(());
    }
    let grants = match (own.name == ROOT, own.has_users) {
        (true, true) => "all".to_owned(),
        (true, false) => "all (the cluster has no users)".to_owned(),
        _ if own.grants.is_empty() && own.only.is_empty() => "none".to_owned(),
        _ => joined(&own.grants),
    };
    let until = own.expires_at.map(|time| format!("{time:.0}")).unwrap_or_default();
    let rows = [
        ("Name", own.name),
        ("By", own.by),
        ("Until", until),
        ("Groups", joined(&own.groups)),
        ("Grants", grants),
        ("Only", joined(&own.only)),
    ];
    let rows = rows
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(head, value)| vec![format!("{head}:"), value]);
    table::out(&table::align(&rows.collect::<Vec<_>>()));
    Ok(())
}
