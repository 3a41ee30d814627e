//! `gantry swarm join-token`

use crate::command::inspect;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::InspectSwarm;
use gantry_model::node::NodeRole;

/// Arguments of `gantry swarm join-token`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Only display token
    #[arg(short, long)]
    quiet: bool,
    /// Rotate join token
    #[arg(long)]
    rotate: bool,
    /// Role of the nodes that join with the token
    #[arg(value_name = "worker|manager")]
    role: NodeRole,
}

/// Prints a join token, optionally rotating it first.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let role = arguments.role;
    if arguments.rotate {
        let mut update = context.client.swarm_update().await?;
        update.request.rotate_worker_token = role == NodeRole::Worker;
        update.request.rotate_manager_token = role == NodeRole::Manager;
        context.client.update(update, None).await?;
        if !arguments.quiet {
            table::line(&format!("Successfully rotated {role} join token.\n"));
        }
    }
    if arguments.quiet {
        table::line(&token(role, context).await?);
        return Ok(());
    }
    let command = command(context, role).await?;
    table::line(&format!("To add a {role} to this swarm, run the following command:\n\n    {command}\n"));
    Ok(())
}

/// Returns the command with which a node joins in `role`.
pub async fn command(context: &Context, role: NodeRole) -> Result<String> {
    let (token, node) = (token(role, context).await?, inspect::node("self", context).await?);
    let address = node.manager_status.map(|it| it.addr).unwrap_or_default();
    Ok(format!("{} swarm join --token {token} {address}", crate::name::get().word()))
}

/// Returns the token for a role, which is empty if the user may not read it.
pub async fn token(role: NodeRole, context: &Context) -> Result<String> {
    let tokens = context.client.call(InspectSwarm {}).await?.join_tokens;
    Ok(if role == NodeRole::Manager { tokens.manager } else { tokens.worker })
}
