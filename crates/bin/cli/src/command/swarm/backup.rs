//! `gantry swarm backup`

use super::store::STORE_KEY_HINT;
use crate::backup_location::BackupLocation;
use crate::client::frames;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::cluster::{BackUpStore, InspectStore};

/// Arguments of `gantry swarm backup`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Destination: a file, "-" for STDOUT, or s3://BUCKET/KEY
    destination: String,
    /// Suppress the reminder to save the store key
    #[arg(short, long)]
    quiet: bool,
}

/// Backs up the cluster state.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (place, client) = (BackupLocation::parse(&arguments.destination)?, &context.client);
    place.write(frames::reader(client.send(BackUpStore {}).await?)).await?;
    let store = client.call(InspectStore {}).await?;
    if !store.managers.iter().any(|manager| manager.leader) {
        eprintln!("WARNING: this manager cannot reach a leader, so the backup may be out of date.");
    }
    if !arguments.quiet {
        eprintln!("The backup is encrypted. {STORE_KEY_HINT} the backup.");
    }
    Ok(())
}
