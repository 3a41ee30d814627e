//! `gantry swarm update`

use crate::command::swarm::settings::Settings;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use gantry_endpoints::docker::GetUnlockKey;

/// Updates the cluster settings.
pub async fn run(settings: Settings, context: &Context) -> Result<()> {
    let mut update = context.client.swarm_update().await?;
    let was_locked = update.request.body.encryption_config.auto_lock_managers;
    if !settings.apply(&mut update.request.body)? {
        return Err(Error::invalid("you must provide one or more flags when using this command"));
    }
    let is_locked = update.request.body.encryption_config.auto_lock_managers;
    context.client.update(update, None).await?;
    table::line("Swarm updated.");
    if is_locked && !was_locked {
        super::unlock_key::explain(&context.client.call(GetUnlockKey {}).await?.unlock_key);
    }
    Ok(())
}
