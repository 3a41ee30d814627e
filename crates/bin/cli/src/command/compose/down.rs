//! `gantry down`: removes an application. Volumes are kept unless `--volumes` is given.

use super::containers::{Nodes, warn_of_unreachable};
use super::deployment::{Deployments, IfRunning};
use super::json_progress::{Operation, Status};
use super::report::Report;
use super::rm::{self, Volumes};
use super::{Files, grace_period, images, preview, project, provider, resources};
use crate::client::{Call, Query, image_path, segment};
use crate::command::fault;
use crate::command::volume::mv;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use clap::Args;
use futures_util::{StreamExt, stream};
use gantry_compose::Project;
use gantry_compose::application::LABEL_PROJECT;
use gantry_resources::application::LABEL_STACK;
use gantry_resources::application::api::DeployRequest;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Label holding the service ID, present only on task containers.
pub const LABEL_SERVICE_ID: &str = "com.docker.swarm.service.id";
/// Polling interval while waiting for containers to be removed.
const POLL_INTERVAL: Duration = Duration::from_millis(60);

/// Maximum number of nodes queried concurrently for remaining containers.
const NODE_CONCURRENCY: usize = 16;

/// Arguments of `gantry down`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Remove the application's volumes and their data
    #[arg(short, long)]
    volumes: bool,
    /// Shutdown timeout in seconds [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Fail if a deployment of the application is in progress, instead of canceling it
    #[arg(long)]
    no_wait_for_others: bool,
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Remove images used by services ("local" removes only images that don't have a custom tag)
    #[arg(long, value_name = "WHICH", value_parser = ["all", "local"])]
    rmi: Option<String>,
    /// Accepted for compatibility; orphaned services are always removed
    #[arg(long, hide = true)]
    remove_orphans: bool,
    /// Show what would be removed without removing it
    #[arg(long)]
    dry_run: bool,
    /// Services to remove [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Removes services, networks, secrets and configs, including leftovers from an interrupted `down` or `up`.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.quiet || files.is_quiet();
    let (name, project) = project::named(files, context).await?;
    if arguments.dry_run {
        return preview::down(&name, project.as_ref(), &arguments.services, arguments.volumes, context).await;
    }
    let mut report = Report::new(is_quiet);
    let info: Value = context.client.get("/info").await?;
    let if_running = match arguments.services.is_empty() {
        _ if arguments.no_wait_for_others => IfRunning::Fail,
        true => IfRunning::Cancel,
        false => IfRunning::Wait,
    };
    let deployments = Deployments::new(&name, is_quiet, context);
    if if_running == IfRunning::Cancel && deployments.is_running().await? {
        // Check for permission to remove the services before canceling the deployment.
        let services = project::services(&name, context).await?;
        let remove_last = services.iter().map(|service| service.text("Spec.Name").to_owned()).collect();
        deployments.check(&DeployRequest { remove_last, ..DeployRequest::default() }).await?;
    }
    let generation = deployments.idle(if_running).await?;
    let services = match project::services(&name, context).await {
        // This node has never run an application, or has since left its swarm.
        Err(Error::Daemon { status: 503, .. }) if info.text("Swarm.LocalNodeState") == "inactive" => {
            report.say(&name, "not running", true);
            return if arguments.volumes {
                let external = project::external_volumes(project.as_ref(), &[]);
                remove_volumes_of(&name, |volume| !external.contains(volume), &mut report, context).await
            } else {
                Ok(())
            };
        }
        other => other?,
    };
    if services.is_empty() {
        report.say(&name, "not running", true);
    }
    let is_meant = |service: &&Value| {
        arguments.services.is_empty() || arguments.services.iter().any(|key| key == project::key(service))
    };
    if arguments.volumes {
        check_not_moving(&Vec::from_iter(services.iter().filter(is_meant)), context).await?;
    }
    for service in services.iter().filter(is_meant) {
        grace_period::give(service.text("ID"), arguments.timeout, context).await?;
    }
    if !arguments.services.is_empty() {
        return some(&name, project, &arguments, &mut report, context).await;
    }
    warn_of_unreachable(&services, context).await?;
    fault::follow_file(&name, &[], is_quiet, context).await?;
    for service in &services {
        context.client.execute(Call::delete(format!("/services/{}", segment(service.text("ID"))))).await?;
        report.say(project::key(service), "stopping", false);
        Operation::Remove.report(Status::Working, "Service", project::key(service));
    }
    remove_singles(&name, context).await?;
    let gone = async {
        if info.int("Swarm.Nodes") > 1 {
            clear_nodes(&name, context).await;
        }
        wait_gone(&name, &[], context).await
    };
    // A queued `gantry up` may redeploy now. Stop in that case: the wait would never finish, and the new
    // deployment needs the secrets.
    let redeployed = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            deployments.require_generation(generation).await?;
        }
    };
    tokio::select! {
        gone = gone => gone?,
        error = redeployed => return error,
    }
    for service in &services {
        report.say(project::key(service), "removed", true);
        Operation::Remove.report(Status::Done, "Service", project::key(service));
    }
    resources::remove_networks(&name, context).await?;
    deployments.require_generation(generation).await?;
    resources::forget_data(&name, context).await?;
    if arguments.volumes {
        remove_volumes(
            &name,
            &project::external_volumes(project.as_ref(), &services),
            &info,
            &mut report,
            context,
        )
        .await?;
    }
    let Some(project) = &project else { return Ok(()) };
    if let Some(which) = &arguments.rmi {
        remove_images(project, which == "all", &mut report, context).await?;
    }
    provider::remove(project, is_quiet).await
}

/// Fails if a volume used by one of `services` is being moved to another node. A volume cannot be removed
/// while it is being moved.
async fn check_not_moving(services: &[&Value], context: &Context) -> Result<()> {
    let is_own = |name: &String| services.iter().any(|service| service.text("Spec.Name") == name);
    // The user may lack permission to list moves. Volumes being moved are protected regardless.
    let moves = mv::list(context).await.unwrap_or_default();
    match moves.iter().find(|(_, status)| status.phase.is_active() && status.services.iter().any(is_own)) {
        Some((name, _)) => Err(Error::invalid(format!(
            "cannot remove volume {name} because the volume is moving to another node. Wait for the move \
             to finish, or run `gantry volume move --cancel {name}`"
        ))),
        None => Ok(()),
    }
}

/// Removes the named services only.
async fn some(
    name: &str,
    project: Option<Project>,
    arguments: &Arguments,
    report: &mut Report,
    context: &Context,
) -> Result<()> {
    let chosen = project::chosen(name, &arguments.services, context).await?;
    let volumes = if arguments.volumes { Volumes::All } else { Volumes::Keep };
    rm::remove(name, &chosen, volumes, report, context).await?;
    let (Some(which), Some(mut project)) = (&arguments.rmi, project) else { return Ok(()) };
    project.services.retain(|key, _| arguments.services.contains(key));
    remove_images(&project, which == "all", report, context).await
}

/// Removes the services' images from all nodes, skipping images that are still in use.
async fn remove_images(project: &Project, all: bool, report: &mut Report, context: &Context) -> Result<()> {
    let services = project.services.iter().filter(|(_, service)| all || service.image.is_empty());
    let names: BTreeSet<String> = services.map(|(key, _)| images::name(project, key)).collect();
    for node in Nodes::all(context).await? {
        for name in &names {
            match node.client.execute(Call::delete(format!("/images/{}", image_path(name)))).await {
                Err(error) if error.is_not_found() => {}
                Err(error @ Error::Daemon { status: 409, .. }) => {
                    message!("image {name} was not removed: {}", error.sentence());
                }
                removed => {
                    removed?;
                    report.say(&format!("image {name}"), "removed", true);
                    Operation::Remove.report_completed("Image", name);
                }
            }
        }
    }
    Ok(())
}

/// Removes the application's one-off containers (`gantry compose run`).
async fn remove_singles(name: &str, context: &Context) -> Result<()> {
    let filters =
        [format!("label={LABEL_PROJECT}={name}"), "label=com.docker.compose.oneoff=True".to_owned()];
    let query = Query::new().flag("all", true).filters(&filters)?;
    let singles: Value = context.client.json(Call::get("/containers/json").query(query)).await?;
    for single in singles.list("") {
        let call = Call::delete(format!("/containers/{}", segment(single.text("Id"))));
        match context.client.execute(call.query(Query::new().flag("force", true).flag("v", true))).await {
            // Already auto-removed.
            Err(error) if error.is_not_found() => {}
            removed => removed?,
        }
    }
    Ok(())
}

/// Removes the application's one-off containers from every ready node, and waits until the containers of its
/// tasks are gone there. If that fails on a node, prints a warning.
async fn clear_nodes(name: &str, context: &Context) {
    let nodes = Nodes::all(context).await.unwrap_or_default();
    let clear = |node: Context| async move {
        if let Err(error) = async {
            remove_singles(name, &node).await?;
            wait_gone(name, &[], &node).await
        }
        .await
        {
            message!("WARNING: containers of {name} may still be running: {}", error.sentence());
        }
    };
    stream::iter(nodes).for_each_concurrent(NODE_CONCURRENCY, clear).await;
}

/// Waits until `node` has removed the containers of the application's tasks, so that those containers no
/// longer use any volumes. `more` holds additional filters that select which containers to wait for.
pub async fn wait_gone(name: &str, more: &[String], node: &Context) -> Result<()> {
    // The containers of `docker stack deploy` and API deployments have no project label, and those that the
    // previous release created may have no stack label.
    for label in [LABEL_STACK, LABEL_PROJECT] {
        let filters = [format!("label={label}={name}"), format!("label={LABEL_SERVICE_ID}")];
        let filters = [filters.as_slice(), more].concat();
        loop {
            let query = Query::new().flag("all", true).filters(&filters)?;
            let left: Value = node.client.json(Call::get("/containers/json").query(query)).await?;
            if left.list("").is_empty() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Removes the application's volumes from all reachable nodes. If a node cannot be cleaned up, continues with
/// the other nodes and returns an error at the end.
async fn remove_volumes(
    name: &str,
    external: &BTreeSet<&str>,
    info: &Value,
    report: &mut Report,
    context: &Context,
) -> Result<()> {
    let is_own = |volume: &str| !external.contains(volume);
    remove_volumes_of(name, is_own, report, context).await?;
    if info.int("Swarm.Nodes") < 2 {
        return Ok(());
    }
    let nodes: Value = context.client.get("/nodes").await?;
    let mut left = Vec::new();
    for node in nodes.list("").iter().filter(|node| node.text("ID") != info.text("Swarm.NodeID")) {
        let there = context.on_node(node.text("ID"));
        let removed = async {
            wait_gone(name, &[], &there).await?;
            remove_volumes_of(name, is_own, report, &there).await
        };
        if let Err(error) = removed.await {
            left.push(format!("node {}: {}", node.text("Description.Hostname"), error.sentence()));
        }
    }
    if left.is_empty() {
        return Ok(());
    }
    Err(Error::invalid(format!("failed to remove the volumes of {name}: {}", left.join("; "))))
}

/// Removes the application's volumes from one node. Only volumes whose name satisfies `is_meant` are removed.
pub async fn remove_volumes_of(
    name: &str,
    is_meant: impl Fn(&str) -> bool,
    report: &mut Report,
    node: &Context,
) -> Result<()> {
    let query = Query::new().filters(&[format!("label={LABEL_PROJECT}={name}")])?;
    let volumes: Value = node.client.json(Call::get("/volumes").query(query)).await?;
    // A cluster volume outlives applications, whatever its labels are.
    let local = volumes.list("Volumes").iter().filter(|volume| volume.get("ClusterVolume").is_none());
    for name in local.map(|volume| volume.text("Name")).filter(|name| is_meant(name)) {
        // Force removal, because a release may still reference a removed service's volume.
        let call =
            Call::delete(format!("/volumes/{}", segment(name))).query(Query::new().flag("force", true));
        node.client.execute(call).await?;
        report.say(&format!("volume {name}"), "removed", true);
        Operation::Remove.report_completed("Volume", name);
    }
    Ok(())
}
