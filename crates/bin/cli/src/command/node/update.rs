//! `gantry node update`

use crate::client::parse_filters;
use crate::command::inspect;
use crate::command::volume::mv;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::{syntax, table};
use clap::Args;
use gantry_endpoints::docker::ListTasks;
use gantry_endpoints::resources::ListBoundVolumes;
use gantry_model::node::{Availability, NodeRole, NodeSpec};
use gantry_model::task::Task;
use gantry_resources::volume::Volume;
use std::collections::{BTreeMap, BTreeSet};

/// Arguments of `gantry node update`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Availability of the node ("active", "pause", "drain")
    #[arg(long, value_parser = |text: &str| text.to_lowercase().parse::<Availability>())]
    availability: Option<Availability>,
    /// Add or update a node label (key=value)
    #[arg(long)]
    label_add: Vec<String>,
    /// Remove a node label if exists
    #[arg(long)]
    label_rm: Vec<String>,
    /// Move the node's volumes and their services to other nodes before draining
    #[arg(long)]
    move_volumes: bool,
    /// Give the node this name instead of its hostname
    #[arg(long)]
    name: Option<String>,
    /// Role of the node ("worker", "manager")
    #[arg(long, value_parser = |text: &str| text.to_lowercase().parse::<NodeRole>())]
    role: Option<NodeRole>,
    /// Node name or ID
    node: String,
}

/// Updates a node.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let is_drain = arguments.availability == Some(Availability::Drain);
    if arguments.move_volumes {
        if !is_drain {
            return Err(Error::invalid("--move-volumes requires --availability drain"));
        }
        let filters =
            parse_filters(&[format!("node={}", arguments.node), "desired-state=running".to_owned()])?;
        let tasks = context.client.call(ListTasks { filters }).await?;
        let pinned: BTreeSet<&str> =
            tasks.iter().filter(|task| is_pinned(task)).map(|task| task.service_name.as_str()).collect();
        if !pinned.is_empty() {
            return Err(Error::invalid(format!(
                "node {} was not drained because these services use host paths, which cannot be moved: {}. \
                 You can stop the services with `gantry compose stop`. To keep the services running \
                 instead: (1) copy the host paths to another node, (2) select that node in \
                 deploy.placement.constraints",
                arguments.node,
                Vec::from_iter(pinned).join(", ")
            )));
        }
        mv::evacuate(&arguments.node, context).await?;
    }
    // Ignore errors: the result is only used for a warning, and the user may lack permission to read volumes.
    let bound = if is_drain {
        bound_services(std::slice::from_ref(&arguments.node), context).await.unwrap_or_default()
    } else {
        BTreeSet::new()
    };
    change(&arguments.node, context, |spec| apply(&arguments, spec)).await?;
    table::line(&arguments.node);
    if !bound.is_empty() {
        eprintln!(
            "WARNING: these services have volumes on {}, so the services will be stopped until the node is \
             active again. As an exception, jobs and services with `restart: no` keep running until they \
             exit. Affected services:",
            arguments.node
        );
        bound.iter().for_each(|service| eprintln!("  {service}"));
        eprintln!(
            "To run these services on another node, move their volumes. Either repeat the command with \
             --move-volumes, or run `gantry volume move VOLUME NODE`. Neither command moves host paths, so \
             you must copy host paths by hand."
        );
    }
    Ok(())
}

/// Lists the services and jobs whose data pins them to one of `nodes`. Each entry has the form
/// `SERVICE (VOLUME, ...)`. The parentheses list the volumes and host paths that hold the data.
pub async fn bound_services(nodes: &[String], context: &Context) -> Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for node in nodes {
        ids.insert(inspect::node(node, context).await?.id);
    }
    let mut bound = BTreeMap::<String, Vec<String>>::new();
    let volumes = context.client.call(ListBoundVolumes {}).await?;
    for volume in volumes.into_iter().filter(|volume| ids.contains(&volume.node_id)) {
        let name = Volume::host_path(&volume.name).map_or_else(|| volume.name.clone(), |it| it.path);
        for service in volume.services {
            bound.entry(service).or_default().push(name.clone());
        }
    }
    Ok(bound.iter().map(|(service, names)| format!("{service} ({})", names.join(", "))).collect())
}

/// Returns whether host paths bind a task to its node.
fn is_pinned(task: &Task) -> bool {
    let records = || Volume::host_path_records(&task.service_labels, &task.spec);
    task.slot != 0 && records().iter().any(|record| Volume::host_path(record).is_some())
}

fn apply(arguments: &Arguments, spec: &mut NodeSpec) -> Result<()> {
    spec.availability = arguments.availability.unwrap_or(spec.availability);
    spec.role = arguments.role.unwrap_or(spec.role);
    if let Some(name) = &arguments.name {
        spec.name.clone_from(name);
    }
    spec.labels.extend(syntax::map(&arguments.label_add));
    for label in &arguments.label_rm {
        if spec.labels.remove(label).is_none() {
            return Err(Error::invalid(format!("key {label} doesn't exist in node's labels")));
        }
    }
    Ok(())
}

/// Applies `operation` to a node's spec and saves it, failing if the node was modified concurrently.
pub async fn change(
    node: &str,
    context: &Context,
    operation: impl FnOnce(&mut NodeSpec) -> Result<()>,
) -> Result<()> {
    let mut update = context.client.node_update(inspect::node_reference(node, context).await?).await?;
    operation(&mut update.request.body)?;
    context.client.update(update, None).await
}
