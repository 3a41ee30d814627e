//! `gantry swarm backup`

use super::store::STORE_KEY_HINT;
use crate::backup_location::BackupLocation;
use crate::client::frames;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::cluster::{BackUpStore, InspectStore};

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// A file, "-" for standard output, or s3://BUCKET/KEY
    destination: String,
    /// Do not remind of the store key
    #[arg(short, long)]
    quiet: bool,
}

/// Saves the cluster's state.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (place, client) = (BackupLocation::parse(&arguments.destination)?, &context.client);
    place.write(frames::reader(client.send(BackUpStore {}.into()).await?)).await?;
    let store = client.call(InspectStore {}).await?;
    if !store.managers.iter().any(|manager| manager.leader) {
        eprintln!(
            "WARNING: this manager reaches no leader. The backup holds what it knows, which may be old."
        );
    }
    if !arguments.quiet {
        eprintln!("The backup is sealed. {STORE_KEY_HINT} it.");
    }
    Ok(())
}
