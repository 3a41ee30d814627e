//! `gantry swarm ca`

use crate::command::operation;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::InspectSwarm;
use gantry_model::operation_status::{DEFAULT_NAME, OperationType};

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
    if arguments.rotate {
        let mut update = context.client.swarm_update().await?;
        update.request.body.ca_config.force_rotate += 1;
        context.client.update(update, None).await?;
        if arguments.detach {
            return Ok(());
        }
        let context = &context.quiet(arguments.quiet);
        match operation::wait(OperationType::CaRotation, DEFAULT_NAME, context).await {
            Err(error) if error.is_unknown_endpoint() => {
                context.progress(
                    "Waiting until all nodes have new certificates. It continues if you press Ctrl-C.",
                );
                let mut watch = context.client.watch(InspectSwarm {});
                watch.find(|it| (!it.cluster.root_rotation_in_progress).then_some(())).await?;
            }
            ended => drop(ended?),
        }
    }
    table::line(context.client.call(InspectSwarm {}).await?.cluster.tls_info.trust_root.trim_end());
    Ok(())
}
