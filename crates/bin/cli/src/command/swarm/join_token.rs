//! `gantry swarm join-token`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use serde_json::Value;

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
    role: String,
}

/// Prints a join token, optionally rotating it first.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (role, field) = match arguments.role.as_str() {
        "worker" => ("worker", "Worker"),
        "manager" => ("manager", "Manager"),
        other => return Err(Error::invalid(format!("unknown role {other:?}: expected worker or manager"))),
    };
    if arguments.rotate {
        let swarm: Value = context.client.get("/swarm").await?;
        let flag = if role == "worker" { "rotateWorkerToken" } else { "rotateManagerToken" };
        let query = Query::new().set("version", swarm.int("Version.Index")).set(flag, "true");
        context.client.execute(Call::post("/swarm/update").query(query).json(swarm.at("Spec"))).await?;
        if !arguments.quiet {
            table::line(&format!("Successfully rotated {role} join token.\n"));
        }
    }
    if arguments.quiet {
        let swarm: Value = context.client.get("/swarm").await?;
        table::line(swarm.text(&format!("JoinTokens.{field}")));
        return Ok(());
    }
    let command = command(context, field).await?;
    table::line(&format!("To add a {role} to this swarm, run the following command:\n\n    {command}\n"));
    Ok(())
}

/// Returns the `swarm join` command line for a role. `field` is `Worker` or `Manager`.
pub async fn command(context: &Context, field: &str) -> Result<String> {
    let swarm: Value = context.client.get("/swarm").await?;
    let info: Value = context.client.get("/info").await?;
    let node_id = info.text("Swarm.NodeID");
    let node: Value = context.client.get(format!("/nodes/{}", crate::client::segment(node_id))).await?;
    let address = node.text("ManagerStatus.Addr");
    Ok(format!(
        "{} swarm join --token {} {address}",
        crate::name::get().word(),
        swarm.text(&format!("JoinTokens.{field}"))
    ))
}
