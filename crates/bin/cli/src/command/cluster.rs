//! `gantry cluster …`

use crate::client::Call;
use crate::command::node::update::bound_services;
use crate::command::{operation, resource};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use bytes::Bytes;
use clap::{Args, Subcommand};
use futures_util::{StreamExt, TryStreamExt, stream};
use gantry_endpoints::cluster::UploadPackage;
use gantry_endpoints::docker::ListNodes;
use gantry_model::digest::Digest;
use gantry_model::duration;
use gantry_model::node::{Node, NodeState};
use gantry_model::operation_status::{OperationState, OperationStatus, OperationType};
use gantry_resources::constraint::Constraints;
use gantry_resources::node_rollout::{NAME, NodeAction, NodeRollout};
use std::path::PathBuf;
use std::time::Duration;

const PARALLEL_UPLOADS: usize = 8;

/// Subcommands of `gantry cluster`.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Stop an upgrade or reboot. A node that has begun to upgrade or reboot is finished first
    Cancel,
    /// Drain and reboot the nodes, one at a time
    Reboot(Selection),
    /// Show the progress of the latest upgrade or reboot
    Status {
        /// Wait until it has finished
        #[arg(short, long)]
        follow: bool,
    },
    /// Install a Gantry package on the nodes, one at a time
    Upgrade {
        /// gantry.deb or gantry.tar.gz
        package: PathBuf,
        #[command(flatten)]
        selection: Selection,
    },
}

/// The flags that `gantry cluster upgrade` and `gantry cluster reboot` share.
#[derive(Debug, Args)]
pub struct Selection {
    /// Only nodes that match a constraint (e.g. node.role==worker)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint: Vec<String>,
    /// Exit immediately instead of waiting for the nodes
    #[arg(short, long)]
    detach: bool,
    /// Only the nodes that the failed upgrade or reboot has not finished
    #[arg(long)]
    resume: bool,
    /// Time limit for each step on a node
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
}

impl Cluster {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Cancel => cancel::<NodeRollout>(context).await,
            Self::Reboot(selection) => start(NodeAction::Reboot, None, &selection, context).await,
            Self::Status { follow } => report(follow, context).await,
            Self::Upgrade { package, selection } => {
                let content =
                    std::fs::read(&package).map_err(Error::io(format!("read {}", package.display())))?;
                let action = NodeAction::Upgrade { package: Digest::from_content(&content) };
                start(action, Some(content.into()), &selection, context).await
            }
        }
    }
}

async fn start(
    action: NodeAction,
    package: Option<Bytes>,
    selection: &Selection,
    context: &Context,
) -> Result<()> {
    let (name, last) = (action.name(), resource::get::<NodeRollout>(NAME, context).await?);
    let constraints =
        Constraints::parse(&selection.constraint).map_err(|error| Error::invalid(error.to_string()))?;
    let mut nodes = context.client.call(ListNodes::default()).await?;
    nodes.retain(|node| constraints.met_by(node));
    match &last {
        Some((spec, status)) if status.state == OperationState::Running => {
            let running = spec.action.name();
            return Err(Error::invalid(format!(
                "cannot {name} the nodes: a cluster {running} is in progress. See `gantry cluster status`, or \
                 stop it with `gantry cluster cancel`"
            )));
        }
        Some((spec, _)) if selection.resume && spec.action.name() == name && spec.action != action => {
            return Err(Error::invalid(
                "cannot resume the upgrade with another package, because the nodes that are done would keep \
                 the first one. Omit --resume",
            ));
        }
        Some((spec, status)) if selection.resume && spec.action == action => {
            nodes.retain(|node| spec.nodes.contains(&node.id) && !status.done.contains(&node.id));
        }
        _ if selection.resume => return Err(Error::invalid(format!("there is no cluster {name} to resume"))),
        _ => {}
    }
    if nodes.is_empty() {
        return Err(Error::invalid(format!("there are no nodes to {name}")));
    }
    if let Some(node) = nodes.iter().find(|node| node.status.state != NodeState::Ready) {
        let (node, state) = (&node.description.hostname, node.status.state);
        return Err(Error::invalid(format!(
            "cannot {name} node {node}: its status is {state}. To skip it, add --constraint node.hostname!={node}"
        )));
    }
    if let (NodeAction::Upgrade { package: digest }, Some(content)) = (&action, package) {
        eprintln!("uploading the package to each node");
        let upload = async |node: &Node| {
            let call = Call::from(UploadPackage { digest: digest.to_string() });
            let call = call.stream(std::io::Cursor::new(content.clone()), "application/octet-stream");
            let uploaded = context.on_node(node.id.as_str()).client.execute(call).await;
            uploaded.map_err(|error| error.about(&format!("node {}", node.description.hostname)))
        };
        stream::iter(&nodes).map(upload).buffer_unordered(PARALLEL_UPLOADS).try_collect::<()>().await?;
    } else {
        let ids = Vec::from_iter(nodes.iter().map(|node| node.id.to_string()));
        for service in bound_services(&ids, context).await.unwrap_or_default() {
            eprintln!("WARNING: {service} has data on a node, and is unavailable there during its reboot");
        }
    }
    if last.is_some() {
        resource::remove::<NodeRollout>(NAME, context).await?;
    }
    let nodes = nodes.into_iter().map(|node| node.id).collect();
    resource::put(
        NAME,
        &NodeRollout { action, nodes, timeout_seconds: selection.timeout.as_secs() },
        context,
    )
    .await?;
    if selection.detach { Ok(()) } else { report(true, context).await }
}

/// Removes an operation, if there is one.
pub async fn cancel<R: gantry_resources::Resource + serde::de::DeserializeOwned>(
    context: &Context,
) -> Result<()> {
    match resource::remove::<R>(NAME, context).await {
        Err(error) if error.is_not_found() => eprintln!("There is no {} to cancel.", R::NOUN),
        removed => removed?,
    }
    if resource::get::<R>(NAME, context).await?.is_some() {
        eprintln!("It stops after the current node. See `gantry cluster status`.");
    }
    Ok(())
}

async fn report(follow: bool, context: &Context) -> Result<()> {
    let Some((spec, _)) = resource::get::<NodeRollout>(NAME, context).await? else {
        table::line("No upgrade or reboot is in progress.");
        return Ok(());
    };
    let r#type = OperationType::NodeRollout;
    let OperationStatus { state, message, progress, .. } = if follow {
        operation::wait(r#type, NAME, context).await?
    } else {
        let status = context.client.call(operation::inspect(r#type, NAME)).await?;
        status.steps.iter().for_each(|it| table::line(&format!("{}: {}", it.name, it.message)));
        status
    };
    let (name, done, total) = (spec.action.name(), progress.map_or(0, |it| it.current), spec.nodes.len());
    match state {
        OperationState::Succeeded => table::line(&format!("The {name} has finished.")),
        OperationState::Running if message.is_empty() => table::line(&format!("The {name} is running.")),
        OperationState::Running => table::line(&message),
        _ => {
            return Err(Error::Stream(format!(
                "the {name} stopped after {done} of {total} nodes: {message}. When you have fixed the cause, \
                 repeat the command with --resume"
            )));
        }
    }
    Ok(())
}
