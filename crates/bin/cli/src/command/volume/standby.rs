//! `gantry volume standby …` and `gantry volume promote`

use super::mv::hostname;
use crate::client::Stored;
use crate::command::{prompt, resource};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_endpoints::docker::InspectVolume;
use gantry_model::duration;
use gantry_resources::volume::Volume;
use gantry_resources::volume_standby::VolumeStandby;
use gantry_resources::{RawResource, Resource};
use jiff::Timestamp;
use std::time::Duration;

/// How long to wait for the node to turn its copy into the volume.
const PROMOTE_TIMEOUT: Duration = Duration::from_mins(2);

/// Subcommands of `gantry volume standby`.
#[derive(Debug, Subcommand)]
pub enum Standby {
    /// Keep a copy of a btrfs volume on another node, or change its interval or node
    Create {
        /// Time between two copies
        #[arg(long, default_value = "1m", value_name = "DURATION")]
        interval: String,
        /// Volume name, as shown by `gantry volume ls --cluster`
        volume: String,
        /// Node for the copy [default: a node that can run the volume's services, in another zone if
        /// possible]
        node: Option<String>,
    },
    /// List standby copies and their ages
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
    },
    /// Stop copying a volume, and delete its standby copy
    #[command(visible_alias = "remove")]
    Rm {
        /// Volume name
        volume: String,
    },
}

/// Arguments of `gantry volume promote`.
#[derive(Debug, Args)]
pub struct PromoteArguments {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Volume name, as shown by `gantry volume standby ls`
    volume: String,
}

impl Standby {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Create { interval, volume, node } => {
                let interval =
                    duration::parse(&interval).map_err(|error| Error::invalid(error.to_string()))?;
                let mut spec = VolumeStandby { interval_seconds: interval.as_secs(), ..Default::default() };
                if let Some(node) = node {
                    spec.node_id = crate::command::inspect::node(&node, context).await?.id;
                }
                check_btrfs(&volume, context).await?;
                resource::put(&volume, &spec, context).await?;
                table::line(&volume);
            }
            Self::Ls { listing } => list(context).await?.print(&listing)?,
            Self::Rm { volume } => {
                resource::remove::<VolumeStandby>(&volume, context).await?;
                table::line(&volume);
            }
        }
        Ok(())
    }
}

/// Fails if the volume's node says that it is not a btrfs volume. The managers do not know its options.
async fn check_btrfs(volume: &str, context: &Context) -> Result<()> {
    let Ok(record) = context.client.resource::<Volume>(volume).await else { return Ok(()) };
    let request = InspectVolume { name: Volume::name_of(volume).into() };
    match context.on_node(record.spec.node_id.as_str()).client.call(request).await {
        Ok(found) if found.options.as_ref().is_none_or(|it| !it.contains_key("filesystem")) => {
            Err(Error::invalid(format!(
                "cannot keep a standby copy of volume {volume}: it does not have the option filesystem=btrfs"
            )))
        }
        _ => Ok(()),
    }
}

async fn list(context: &Context) -> Result<List> {
    let columns = [
        ("VOLUME NAME", "Name"),
        ("NODE", "Node"),
        ("STANDBY NODE", "StandbyNode"),
        ("INTERVAL", "Interval"),
        ("COPIED", "Copied"),
        ("MESSAGE", "Message"),
    ];
    let mut list = List::new(&columns, "Name");
    let all = context.resources::<VolumeStandby>(&[]).await?;
    for Stored { metadata, spec, status } in all.into_iter().filter(|it| it.metadata.deleted_at.is_none()) {
        let copied = status.copied_at.map(units::since);
        let standby = if status.id.is_empty() {
            String::new()
        } else {
            hostname(status.node_id.as_str(), context).await
        };
        list.push([
            ("Name", metadata.name),
            ("Node", hostname(status.source.node_id.as_str(), context).await),
            ("StandbyNode", standby),
            ("Interval", duration::format(Duration::from_secs(spec.interval_seconds))),
            ("Copied", copied.unwrap_or_else(|| "never".to_owned())),
            (
                "Message",
                if status.promoting && status.message.is_empty() {
                    "promoting".to_owned()
                } else {
                    status.message
                },
            ),
        ]);
    }
    Ok(list)
}

/// Binds a volume to its standby copy, and waits until the node has turned the copy into the volume.
pub async fn promote(PromoteArguments { force, volume }: PromoteArguments, context: &Context) -> Result<()> {
    let status = context.client.resource::<VolumeStandby>(&volume).await?.status;
    let Some(copied_at) = status.copied_at.map(|at| at.timestamp()) else {
        return Err(Error::invalid(format!(
            "cannot promote volume {volume}: it has no complete standby copy; see `gantry volume standby ls`"
        )));
    };
    let spec = Volume { node_id: status.node_id.clone(), id: status.id.clone(), provisional: false };
    let request = |dry_run| resource::put_request(RawResource::new(Volume::KIND, &volume, &spec), dry_run);
    context.client.call(request(true)).await?;
    let (old, new) = (
        hostname(status.source.node_id.as_str(), context).await,
        hostname(status.node_id.as_str(), context).await,
    );
    let age = duration::format(Duration::from_secs(
        Timestamp::now().duration_since(copied_at).unsigned_abs().as_secs(),
    ));
    let loss = format!(
        "The copy on node {new} has all writes up to {copied_at:.0} ({age} ago). Later writes may \
         exist only on node {old}."
    );
    table::line(&loss);
    prompt::require(force, &format!("Continue without them? Make sure that node {old} is off."))?;
    // The ID makes the node refuse anything but this copy, so it must still be the current one.
    if context.client.resource::<VolumeStandby>(&volume).await?.status.id != status.id {
        return Err(Error::invalid(format!(
            "the standby copy of volume {volume} has changed; run the command again"
        )));
    }
    context.client.call(request(false)).await?;
    let mut watch = context.client.watch_resource::<VolumeStandby>(&volume);
    let promoted = watch.find(|it| (it.status.source.id == status.id).then_some(()));
    tokio::time::timeout(PROMOTE_TIMEOUT, promoted).await.map_err(|_| {
        Error::invalid(format!(
            "node {new} has not promoted its copy of volume {volume} yet, and keeps trying; see \
             `gantry volume standby ls`"
        ))
    })??;
    table::line(&format!("Volume {volume} is now on node {new}"));
    Ok(())
}
