//! `gantry swarm ca`

use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use serde_json::Value;

/// Arguments of `gantry swarm ca`.
#[derive(Debug, Args)]
pub struct Arguments {}

/// Prints the root CA certificate, which joining nodes use to verify the cluster.
pub async fn run(_: Arguments, context: &Context) -> Result<()> {
    let swarm: Value = context.client.get("/swarm").await?;
    table::line(swarm.text("TLSInfo.TrustRoot").trim_end());
    Ok(())
}
