//! `gantry logout`

use crate::auth;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;

/// Arguments of `gantry logout`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Log out from the daemon instead of from a registry
    #[arg(long, conflicts_with = "server")]
    cluster: bool,
    /// Registry server [default: Docker Hub]
    #[arg(value_name = "SERVER")]
    server: Option<String>,
}

/// Removes a registry's stored credentials, or ends the cluster session.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if arguments.cluster {
        return crate::command::rbac::login::out(context).await;
    }
    let server = auth::server_key(arguments.server.as_deref().unwrap_or_default().trim_end_matches('/'));
    let known = context.config()?.forget(&server)?;
    let text = if known { "Removing login credentials for" } else { "Not logged in to" };
    table::line(&format!("{text} {server}"));
    Ok(())
}
