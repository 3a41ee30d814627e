//! `gantry volume backup`

use crate::backup_location::BackupLocation;
use crate::client::{Call, Query, frames};
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::node::BackUpVolume;

/// Arguments of `gantry volume backup`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Volume to back up
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Destination: a file, "-" for STDOUT, or s3://BUCKET/KEY
    #[arg(value_name = "DEST")]
    destination: String,
}

/// Backs up a volume. A failed backup leaves no partial file or object.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (name, place) = (&arguments.volume, BackupLocation::parse(&arguments.destination)?);
    if let Some(node) = super::bound_elsewhere(name, context).await {
        eprintln!(
            "WARNING: services use the volume {name} on {node}, but this command backs up the copy on this \
             node. To back up the copy that the services use, run `gantry --node {node} volume backup`."
        );
    }
    let filters = Query::new().filters(&[format!("volume={name}"), "status=running".to_owned()])?;
    let running: Vec<serde_json::Value> =
        context.client.json(Call::get("/containers/json").query(filters)).await?;
    let backup = context.client.send(BackUpVolume { name: name.clone() }.into()).await?;
    if !running.is_empty() {
        eprintln!(
            "WARNING: running containers use {name}, so the backup may be inconsistent. For a consistent \
             backup, stop or pause the containers first."
        );
    }
    place.write(frames::reader(backup)).await
}
