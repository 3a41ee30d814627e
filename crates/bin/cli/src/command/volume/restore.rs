//! `gantry volume restore`

use crate::backup_location::BackupLocation;
use crate::client::Call;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_api::volume::VolumeInfo;
use gantry_endpoints::node::RestoreVolume;

/// Arguments of `gantry volume restore`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Replace the volume's existing contents
    #[arg(short, long)]
    force: bool,
    /// Volume to restore into (created if it does not exist)
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Backup to restore: a file, "-" for STDIN, or s3://BUCKET/KEY
    #[arg(value_name = "SOURCE")]
    source: String,
}

/// Restores a volume from a backup and prints its name.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let backup = BackupLocation::parse(&arguments.source)?.read().await?;
    let call =
        |check| Call::from(RestoreVolume { name: arguments.volume.clone(), force: arguments.force, check });
    // A preflight check lets the daemon reject the request before the upload starts.
    context.client.execute(call(true)).await?;
    let restored: VolumeInfo = context.client.json(call(false).stream(backup, "application/zstd")).await?;
    if let Some(node) = super::bound_elsewhere(&restored.name, context).await {
        eprintln!(
            "WARNING: services still use the volume on {node}, not the restored copy. To switch the \
             services to the restored copy, run `gantry volume bind`. To restore the backup on {node} \
             instead, run `gantry --node {node} volume restore`."
        );
    }
    table::line(&restored.name);
    Ok(())
}
