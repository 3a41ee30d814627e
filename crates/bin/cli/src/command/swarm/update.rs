//! `gantry swarm update`

use crate::client::{Call, Query};
use crate::command::swarm::settings::Settings;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use gantry_model::swarm::SwarmSpec;
use serde_json::Value;

/// Arguments of `gantry swarm update`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    settings: Settings,
}

/// Updates the cluster settings.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let swarm: Value = context.client.get("/swarm").await?;
    let mut spec: SwarmSpec = serde_json::from_value(swarm.at("Spec").clone())
        .map_err(|source| Error::Answer { operation: "read the swarm spec".into(), source })?;
    let was_locked = spec.encryption_config.auto_lock_managers;
    if !arguments.settings.apply(&mut spec)? {
        return Err(Error::invalid("you must provide one or more flags when using this command"));
    }
    let query = Query::new().set("version", swarm.int("Version.Index"));
    context.client.execute(Call::post("/swarm/update").query(query).json(&spec)).await?;
    table::line("Swarm updated.");
    if spec.encryption_config.auto_lock_managers && !was_locked {
        let key: Value = context.client.get("/swarm/unlockkey").await?;
        super::unlock_key::explain(key.text("UnlockKey"));
    }
    Ok(())
}
