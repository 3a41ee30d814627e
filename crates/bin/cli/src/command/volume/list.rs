//! `gantry volume ls`

use super::mv;
use crate::client::parse_filters;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::Args;
use futures_util::{StreamExt, stream};
use gantry_api::volume::VolumeInfo;
use gantry_endpoints::docker::{ListNodes, ListVolumes};
use gantry_model::node::{Node, NodeState};
use gantry_model::task_volume::{SET_ASIDE_INFIX, is_set_aside};
use gantry_model::volume_move::MovePhase;

use gantry_resources::volume::Volume;
use std::collections::HashMap;
use std::time::Duration;

/// How many nodes are asked for their volumes at once, and how long each may take.
const NODE_CONCURRENCY: usize = 32;
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `gantry volume ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// List service volumes, cluster volumes and set-aside data, with their nodes
    #[arg(long)]
    cluster: bool,
    /// Provide filter values (e.g. "dangling=true")
    #[arg(short, long)]
    filter: Vec<String>,
    #[command(flatten)]
    listing: ListOptions,
}

/// Lists volumes.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if arguments.cluster {
        return bound_volumes(&arguments.filter, context).await?.print(&arguments.listing);
    }
    let volumes = read(&arguments.filter, context).await?;
    print(volumes, arguments.listing, context)
}

async fn bound_volumes(filters: &[String], context: &Context) -> Result<List> {
    let records = context.resources::<Volume>(filters).await?;
    let nodes = context.client.call(ListNodes::default()).await?;
    let nodes: HashMap<&str, &Node> = nodes.iter().map(|node| (node.id.as_str(), node)).collect();
    let moves = mv::list(context).await?;
    let describe_move = |record: &str| match moves.iter().find(|(_, status)| status.is_moving(record)) {
        Some((_, status)) => {
            let id = status.target.as_str();
            format!(
                "{}, to {}",
                status.phase,
                nodes.get(id).map_or(id, |node| node.description.hostname.as_str())
            )
        }
        None if moves.iter().any(|(name, status)| name == record && status.phase == MovePhase::Failed) => {
            MovePhase::Failed.to_string()
        }
        None => String::new(),
    };
    let mut shared = read(filters, context).await?;
    shared.retain(|volume| volume.cluster_volume.is_some());
    shared.sort_by(|a, b| a.name.cmp(&b.name));
    let mut columns =
        vec![("VOLUME NAME", "Name"), ("NODE", "Node"), ("NODE STATUS", "NodeStatus"), ("MOVE", "Move")];
    if !shared.is_empty() {
        columns.extend([("DRIVER", "Driver"), ("AVAILABILITY", "Availability"), ("STATUS", "Status")]);
    }
    let mut list = List::new(&columns, "Name");
    let mut rows =
        Vec::from_iter(records.iter().map(|it| (it.metadata.name.clone(), it.spec.node_id.as_str())));
    let ready = nodes.iter().filter(|(_, node)| node.status.state == NodeState::Ready);
    let asked = ready.map(|(id, _)| async move { (set_aside(id, filters, context).await, *id) });
    for (names, id) in stream::iter(asked).buffer_unordered(NODE_CONCURRENCY).collect::<Vec<_>>().await {
        rows.extend(names.into_iter().map(|name| (name, id)));
    }
    rows.sort();
    rows.dedup();
    for (name, id) in rows {
        let (node, status) = nodes.get(id).map_or((id, "removed"), |node| {
            let (state, availability) = (node.status.state.as_str(), node.spec.availability.as_str());
            (
                node.description.hostname.as_str(),
                if state == "ready" && availability != "active" { availability } else { state },
            )
        });
        list.push([
            ("Name", name.clone()),
            ("Node", node.to_owned()),
            ("NodeStatus", status.to_owned()),
            ("Move", describe_move(&name)),
            ("Driver", "local".to_owned()),
            ("Availability", String::new()),
            ("Status", String::new()),
        ]);
    }
    for volume in shared {
        let published = volume.cluster_volume.iter().flat_map(|it| &it.publish_status);
        let hosts: Vec<&Node> = published.filter_map(|it| nodes.get(it.node_id.as_str()).copied()).collect();
        let column = |cell: fn(&Node) -> &str| Vec::from_iter(hosts.iter().map(|node| cell(node))).join(",");
        let [availability, _, status] = cluster_fields(&volume);
        list.push([
            ("Name", volume.name),
            ("Node", column(|node| &node.description.hostname)),
            ("NodeStatus", column(|node| node.status.state.as_str())),
            ("Move", String::new()),
            ("Driver", volume.driver),
            ("Availability", availability),
            ("Status", status),
        ]);
    }
    Ok(list)
}

/// Returns the volumes in which a node keeps data that was set aside. The managers have no records of them.
async fn set_aside(node: &str, filters: &[String], context: &Context) -> Vec<String> {
    let (there, mut filters) = (context.on_node(node), filters.to_vec());
    if !filters.iter().any(|filter| filter.starts_with("name=")) {
        filters.push(format!("name={SET_ASIDE_INFIX}"));
    }
    let Ok(Ok(volumes)) = tokio::time::timeout(NODE_TIMEOUT, read(&filters, &there)).await else {
        eprintln!("WARNING: node {node} did not list its volumes, so its set-aside data is not shown");
        return Vec::new();
    };
    volumes.into_iter().map(|volume| volume.name).filter(|name| is_set_aside(name)).collect()
}

/// Returns the availability, group and status of a cluster volume, and Docker's placeholder for other
/// volumes.
fn cluster_fields(volume: &VolumeInfo) -> [String; 3] {
    let Some(cluster) = &volume.cluster_volume else { return ["N/A"; 3].map(str::to_owned) };
    let notes = ["State", "Error"].into_iter().filter_map(|key| volume.status.get(key)?.as_str());
    [cluster.spec.availability.to_string(), cluster.spec.group.clone(), Vec::from_iter(notes).join(": ")]
}

/// Fetches the node's volumes that match the filters.
pub async fn read(filters: &[String], context: &Context) -> Result<Vec<VolumeInfo>> {
    let answer = context.client.call(ListVolumes { filters: parse_filters(filters)? }).await?;
    answer.warnings.iter().flatten().for_each(|warning| eprintln!("WARNING: {warning}"));
    Ok(answer.volumes)
}

/// Prints volumes.
pub fn print(mut volumes: Vec<VolumeInfo>, mut listing: ListOptions, context: &Context) -> Result<()> {
    listing.format = context.format(listing.format.as_deref(), "volumesFormat")?;
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let mut list = List::new(&[("DRIVER", "Driver"), ("VOLUME NAME", "Name")], "Name").with_fields(&[
        ("SCOPE", "Scope"),
        ("MOUNTPOINT", "Mountpoint"),
        ("LABELS", "Labels"),
        ("SIZE", "Size"),
        ("LINKS", "Links"),
        ("AVAILABILITY", "Availability"),
        ("GROUP", "Group"),
        ("STATUS", "Status"),
    ]);
    for volume in volumes {
        let [availability, group, status] = cluster_fields(&volume);
        list.push([
            ("Driver", volume.driver),
            ("Name", volume.name),
            ("Scope", volume.scope),
            ("Mountpoint", volume.mountpoint),
            ("Labels", table::labels(&volume.labels.unwrap_or_default())),
            ("Size", "N/A".to_owned()),
            ("Links", "N/A".to_owned()),
            ("Availability", availability),
            ("Group", group),
            ("Status", status),
        ]);
    }
    list.print(&listing)
}
