//! `gantry volume restore`

use crate::backup_location::BackupLocation;
use crate::client::Call;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_api::volume::VolumeInfo;
use gantry_endpoints::node::RestoreVolume;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Replace the files that the volume has
    #[arg(short, long)]
    force: bool,
    /// Volume; it is created if it is missing
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// A file, "-" for STDIN, or s3://BUCKET/KEY
    #[arg(value_name = "SOURCE")]
    source: String,
}

/// Gives a volume the content of a backup, and prints its name.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let backup = BackupLocation::parse(&arguments.source)?.read().await?;
    let call =
        |check| Call::from(RestoreVolume { name: arguments.volume.clone(), force: arguments.force, check });
    // The daemon refuses before the first byte is sent, if it can.
    context.client.execute(call(true)).await?;
    let restored: VolumeInfo = context.client.json(call(false).stream(backup, "application/zstd")).await?;
    table::line(&restored.name);
    Ok(())
}
