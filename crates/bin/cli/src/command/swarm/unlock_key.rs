//! `gantry swarm unlock-key`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::GetUnlockKey;

/// Arguments of `gantry swarm unlock-key`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Only display token
    #[arg(short, long)]
    quiet: bool,
    /// Rotate unlock key
    #[arg(long)]
    rotate: bool,
}

/// Prints the manager unlock key, optionally rotating it first.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if arguments.rotate {
        let mut update = context.client.swarm_update().await?;
        if !update.request.body.encryption_config.auto_lock_managers {
            return Err(Error::invalid("cannot rotate because autolock is not turned on"));
        }
        update.request.rotate_unlock_key = true;
        context.client.update(update, None).await?;
        if !arguments.quiet {
            table::line("Successfully rotated manager unlock key.\n");
        }
    }
    match context.client.call(GetUnlockKey {}).await?.unlock_key.as_str() {
        "" => return Err(Error::NoUnlockKey),
        key if arguments.quiet => table::line(key),
        key => explain(key),
    }
    Ok(())
}

/// Prints the unlock key with usage instructions.
pub fn explain(key: &str) {
    table::line(&format!(
        "To unlock a swarm manager after it restarts, run the `gantry swarm unlock`\ncommand and provide the following key:\n\n    {key}\n\nRemember to store this key in a password manager, since without it you\nwill not be able to restart the manager."
    ));
}
