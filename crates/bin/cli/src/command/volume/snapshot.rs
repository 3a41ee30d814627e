//! `gantry volume snapshot …`, `gantry volume clone` and `gantry volume resize`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_endpoints::node::{
    CloneVolume, CreateSnapshot, ListSnapshots, RemoveSnapshot, ResizeVolume, RestoreSnapshot, VolumeSnapshot,
};

/// Subcommands of `gantry volume snapshot`.
#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Take a snapshot of a volume, which may be in use
    Create {
        /// Volume name
        volume: String,
        /// Snapshot name [default: the current time]
        snapshot: Option<String>,
    },
    /// List the snapshots of a volume
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
        /// Volume name
        volume: String,
    },
    /// Revert a volume to a snapshot, and keep its current files as a new snapshot
    Restore {
        /// Volume name
        volume: String,
        /// Snapshot name
        snapshot: String,
    },
    /// Remove a snapshot
    #[command(visible_alias = "remove")]
    Rm {
        /// Volume name
        volume: String,
        /// Snapshot name
        snapshot: String,
    },
}

/// Arguments of `gantry volume clone`.
#[derive(Debug, Args)]
pub struct CloneArguments {
    /// Clone this snapshot instead of the current files
    #[arg(long)]
    snapshot: Option<String>,
    /// Volume to clone
    volume: String,
    /// Name of the new volume
    name: String,
}

/// Arguments of `gantry volume resize`.
#[derive(Debug, Args)]
pub struct ResizeArguments {
    /// Volume name
    volume: String,
    /// New size, such as 20g
    size: String,
}

impl Snapshot {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let (Self::Create { volume, .. }
        | Self::Ls { volume, .. }
        | Self::Restore { volume, .. }
        | Self::Rm { volume, .. }) = &self;
        let (name, client) = (local(volume, context).await?, &context.client);
        match self {
            Self::Create { snapshot, .. } => {
                table::line(&client.call(CreateSnapshot { name, snapshot }).await?.name)
            }
            Self::Ls { listing, .. } => list(client.call(ListSnapshots { name }).await?).print(&listing)?,
            Self::Restore { snapshot, .. } => {
                let kept = client.call(RestoreSnapshot { name, snapshot: snapshot.clone() }).await?.name;
                table::line(&format!("Restored {snapshot}. The previous files are in the snapshot {kept}"));
            }
            Self::Rm { snapshot, .. } => {
                client.call(RemoveSnapshot { name, snapshot: snapshot.clone() }).await?;
                table::line(&snapshot);
            }
        }
        Ok(())
    }
}

/// Clones a volume and prints the clone's name.
pub async fn clone(
    CloneArguments { snapshot, volume, name }: CloneArguments,
    context: &Context,
) -> Result<()> {
    let request = CloneVolume { name: local(&volume, context).await?, to: name, snapshot };
    table::line(&context.client.call(request).await?.name);
    Ok(())
}

/// Grows a volume and prints its name.
pub async fn resize(ResizeArguments { volume, size }: ResizeArguments, context: &Context) -> Result<()> {
    context.client.call(ResizeVolume { name: local(&volume, context).await?, size }).await?;
    table::line(&volume);
    Ok(())
}

/// Returns `volume`, unless the copy that services use is on another node.
async fn local(volume: &str, context: &Context) -> Result<String> {
    match super::bound_elsewhere(volume, context).await {
        Some(node) => Err(Error::invalid(format!(
            "volume {volume} is on node {node}. Repeat the command as `gantry --node {node} volume …`"
        ))),
        None => Ok(volume.to_owned()),
    }
}

fn list(snapshots: Vec<VolumeSnapshot>) -> List {
    let mut list = List::new(&[("NAME", "Name"), ("CREATED", "Created"), ("PATH", "Path")], "Name");
    for VolumeSnapshot { name, created_at, path } in snapshots {
        let created = units::since(created_at);
        list.push([("Name", name), ("Created", created), ("Path", path)]);
    }
    list
}
