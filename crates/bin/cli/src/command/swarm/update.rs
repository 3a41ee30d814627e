//! `gantry swarm update`

use crate::command::swarm::settings::Settings;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::GetUnlockKey;

/// Arguments of `gantry swarm update`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    settings: Settings,
}

/// Updates the cluster settings.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut update = super::read_update(context).await?;
    let was_locked = update.body.encryption_config.auto_lock_managers;
    if !arguments.settings.apply(&mut update.body)? {
        return Err(Error::invalid("you must provide one or more flags when using this command"));
    }
    let is_locked = update.body.encryption_config.auto_lock_managers;
    context.client.call(update).await?;
    table::line("Swarm updated.");
    if is_locked && !was_locked {
        super::unlock_key::explain(&context.client.call(GetUnlockKey {}).await?.unlock_key);
    }
    Ok(())
}
