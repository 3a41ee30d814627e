//! `gantry volume move`

use crate::client::Stored;
use crate::command::{operation, resource};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_model::id::NodeId;
use gantry_model::operation_status::{OperationState, OperationType};
use gantry_model::volume_move::MovePhase;
use gantry_resources::Resource;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::{VolumeMove, VolumeMoveStatus};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long to wait for the leader to roll back a canceled move.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `gantry volume move`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Cancel a move in progress, or dismiss a failed one
    #[arg(long, conflicts_with_all = ["detach", "node"])]
    cancel: bool,
    /// Exit immediately instead of waiting for the move
    #[arg(short, long)]
    detach: bool,
    /// Volume name, as shown by `gantry volume ls --cluster`
    volume: String,
    /// Destination node [default: a node that can run the volume's services]
    node: Option<String>,
}

/// Moves a volume to another node, together with the services that use the volume. With `--cancel`, cancels
/// the move instead.
pub async fn run(Arguments { cancel, detach, volume, node }: Arguments, context: &Context) -> Result<()> {
    if cancel {
        return cancel_move(&volume, context).await;
    }
    let target = match &node {
        Some(node) => crate::command::inspect::node(node, context).await?.id,
        None => NodeId::default(),
    };
    resource::put(&volume, &VolumeMove { node_id: target }, context).await?;
    if detach {
        table::line(&volume);
        return Ok(());
    }
    follow(&volume, context).await
}

/// Moves all volumes off a node, running one move at a time. Fails if any volume remains on the node.
pub async fn evacuate(node: &str, context: &Context) -> Result<()> {
    let found = crate::command::inspect::node(node, context).await?;
    let mut tried = BTreeSet::new();
    loop {
        let mut records = Vec::new();
        for record in context.client.resources(Volume::KIND, &[]).await? {
            // A record that cannot be read may be on this node.
            let binding = Stored::<Volume>::try_from(&record)?.spec;
            records.extend((binding.node_id == found.id && !binding.provisional).then_some(record));
        }
        // Host paths cannot be moved. The caller has checked that no running service uses one on this node.
        records.retain(|it| Volume::host_path(&it.metadata.name).is_none());
        let left: Vec<String> = records.into_iter().map(|record| record.metadata.name).collect();
        if left.is_empty() {
            return Ok(());
        }
        let Some(volume) = left.iter().find(|volume| !tried.contains(*volume)) else {
            return Err(Error::invalid(format!(
                "node {node} was not drained because these volumes are still on the node: {}. If a \
                 volume's data no longer exists, remove the volume's record with `gantry resource rm volume \
                 NAME`. To drain the node without moving the volumes, omit --move-volumes",
                left.join(", ")
            )));
        };
        tried.insert(volume.clone());
        // A volume that cannot be moved on its own may still be moved as part of a later group.
        match resource::put(volume, &VolumeMove { node_id: NodeId::default() }, context).await {
            Ok(()) => follow(volume, context)
                .await
                .map_err(|error| error.about(&format!("node {node} was not drained")))?,
            Err(error) => eprintln!("{}", error.sentence()),
        }
    }
}

/// Returns the name and status of every volume move.
pub async fn list(context: &Context) -> Result<Vec<(String, VolumeMoveStatus)>> {
    Ok(context
        .resources::<VolumeMove>(&[])
        .await?
        .into_iter()
        .map(|it| (it.metadata.name, it.status))
        .collect())
}

/// Returns the hostname of a node, or its ID if it has been removed.
pub(super) async fn hostname(id: &str, context: &Context) -> String {
    let node = crate::command::inspect::node(id, context).await;
    node.map_or_else(|_| id.to_owned(), |node| node.description.hostname)
}

/// Displays a move's progress until it ends. Succeeds only if the services are running on the target node.
async fn follow(volume: &str, context: &Context) -> Result<()> {
    let status = context.client.watch_resource::<VolumeMove>(volume).next().await?.status;
    let (source, target) =
        (hostname(status.source.as_str(), context).await, hostname(status.target.as_str(), context).await);
    table::line(&format!("Moving {} from {source} to {target}", status.records.join(", ")));
    if !status.services.is_empty() {
        table::line(&format!(
            "These services will move too (running services will be restarted): {}",
            status.services.join(", ")
        ));
    }
    for name in &status.snapshots {
        eprintln!(
            "WARNING: the snapshots of application {name} do not move. They will be deleted, and `gantry rollback --with-data` cannot use them"
        );
    }
    let last = operation::wait(OperationType::VolumeMove, volume, context).await?;
    if last.state != OperationState::Succeeded {
        return Err(Error::Stream(format!(
            "failed to move volume {volume} to node {target}: {}",
            last.message
        )));
    }
    table::line(&format!("{volume}: Moved"));
    if !last.message.is_empty() {
        eprintln!("WARNING: {}", last.message);
    }
    Ok(())
}

async fn cancel_move(volume: &str, context: &Context) -> Result<()> {
    // A move can cover several volumes and may be named after a different one.
    let moves = list(context).await?;
    let name =
        moves.iter().find(|(_, status)| status.is_moving(volume)).map_or(volume, |(name, _)| name.as_str());
    let phase = context.client.resource::<VolumeMove>(name).await?.status.phase;
    let was_active = phase.is_active();
    if matches!(phase, MovePhase::Starting | MovePhase::Cleaning) {
        return Err(Error::invalid(format!(
            "cannot cancel the move of volume {volume} because the volume's services already use the new \
             node. Wait for the move to finish, then move the volume back"
        )));
    }
    resource::remove::<VolumeMove>(name, context).await?;
    let mut watch = context.client.watch_resource::<VolumeMove>(name);
    let ended = watch.find(|it| Some(it.status.phase).filter(|phase| !phase.is_active()));
    match tokio::time::timeout(CANCEL_TIMEOUT, ended).await {
        Ok(Ok(MovePhase::Succeeded)) if was_active => Err(Error::invalid(format!(
            "cannot cancel the move of volume {volume} because the move has already succeeded"
        ))),
        Ok(Err(error)) if !error.is_not_found() => Err(error),
        Ok(_) => {
            table::line(volume);
            Ok(())
        }
        Err(_) => Err(Error::invalid(format!(
            "the move of volume {volume} is still in progress. The new node may have the only copy of the \
             data. To check the status of the move, run `gantry volume ls --cluster`"
        ))),
    }
}
