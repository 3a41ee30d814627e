//! `gantry volume backup`

use crate::backup_location::BackupLocation;
use crate::client::{Call, Query, frames};
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::node::BackUpVolume;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// A file, "-" for STDOUT, or s3://BUCKET/KEY
    #[arg(value_name = "DEST")]
    destination: String,
}

/// Writes the backup of a volume, whole or not at all.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (name, place) = (&arguments.volume, BackupLocation::parse(&arguments.destination)?);
    let filters = Query::new().filters(&[format!("volume={name}"), "status=running".to_owned()])?;
    let running: Vec<serde_json::Value> =
        context.client.json(Call::get("/containers/json").query(filters)).await?;
    let backup = context.client.send(BackUpVolume { name: name.clone() }.into()).await?;
    if !running.is_empty() {
        eprintln!(
            "WARNING: running containers use {name}. Stop or pause them, if its files must be of one moment."
        );
    }
    place.write(frames::reader(backup)).await
}
