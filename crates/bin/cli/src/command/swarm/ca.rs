//! `gantry swarm ca`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_model::node::{Node, NodeState};
use gantry_model::swarm::Cluster;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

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
        cluster = wait_for_rotation(context, arguments.quiet).await?;
    }
    table::line(cluster.tls_info.trust_root.trim_end());
    Ok(())
}

async fn wait_for_rotation(context: &Context, is_quiet: bool) -> Result<Cluster> {
    let mut shown = String::new();
    loop {
        let cluster: Cluster = context.client.get("/swarm").await?;
        let nodes: Vec<Node> = context.client.get("/nodes").await?;
        let pending: Vec<&Node> =
            nodes.iter().filter(|it| it.description.tls_info != cluster.tls_info).collect();
        if pending.is_empty() && !cluster.root_rotation_in_progress {
            return Ok(cluster);
        }
        let step =
            if cluster.root_rotation_in_progress { "use the new CA" } else { "no longer trust the old CA" };
        let mut progress = format!("{} of {} nodes {step}", nodes.len() - pending.len(), nodes.len());
        let down = pending.iter().filter(|node| node.status.state != NodeState::Ready);
        let down: Vec<&str> = down.map(|node| node.description.hostname.as_str()).collect();
        if !down.is_empty() {
            progress += &format!(". Start or remove these nodes, which are down: {}", down.join(", "));
        }
        if !is_quiet && progress != shown {
            eprintln!("{progress}");
            shown = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
