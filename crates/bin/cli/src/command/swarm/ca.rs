//! `gantry swarm ca`

use crate::client::{Call, Query};
use crate::command::operation;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_model::operation_status::{DEFAULT_NAME, OperationType};
use gantry_model::swarm::Cluster;

/// Arguments of `gantry swarm ca`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Exit immediately instead of waiting for the rotation to finish
    #[arg(short, long, requires = "rotate")]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Replace the CA, all node certificates and keys, and the join tokens
    #[arg(long)]
    rotate: bool,
}

/// Prints the root CA certificate, after rotating it if requested.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut cluster: Cluster = context.client.get("/swarm").await?;
    if arguments.rotate {
        cluster.spec.ca_config.force_rotate += 1;
        let query = Query::new().set("version", cluster.version.index);
        context.client.execute(Call::post("/swarm/update").query(query).json(&cluster.spec)).await?;
        if arguments.detach {
            return Ok(());
        }
        operation::wait(OperationType::CaRotation, DEFAULT_NAME, &context.quiet(arguments.quiet)).await?;
        cluster = context.client.get("/swarm").await?;
    }
    table::line(cluster.tls_info.trust_root.trim_end());
    Ok(())
}
