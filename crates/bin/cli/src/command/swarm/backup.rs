//! `gantry swarm backup`

use super::store::STORE_KEY_HINT;
use crate::backup_location::BackupLocation;
use crate::client::{Call, frames};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use clap::Args;
use serde_json::Value;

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
    place.write(frames::reader(client.send(Call::get("/gantry/store/backup")).await?)).await?;
    let store: Value = client.get("/gantry/store").await?;
    if !store.at("Managers").as_array().into_iter().flatten().any(|manager| manager.flag("Leader")) {
        eprintln!(
            "WARNING: this manager reaches no leader. The backup holds what it knows, which may be old."
        );
    }
    if !arguments.quiet {
        eprintln!("The backup is sealed. {STORE_KEY_HINT} it.");
    }
    Ok(())
}
