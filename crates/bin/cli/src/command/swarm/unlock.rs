//! `gantry swarm unlock`

use crate::client::Call;
use crate::command::prompt;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use serde_json::json;

/// Arguments of `gantry swarm unlock`.
#[derive(Debug, Args)]
pub struct Arguments {}

/// Prompts for the unlock key and unlocks the manager.
pub async fn run(_: Arguments, context: &Context) -> Result<()> {
    let key = prompt::secret("Please enter unlock key: ")?;
    context.client.execute(Call::post("/swarm/unlock").json(&json!({"UnlockKey": key.trim()}))).await
}
