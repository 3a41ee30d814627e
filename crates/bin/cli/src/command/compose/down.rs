//! `gantry down`: removes an application. Its volumes stay unless the user says otherwise.

use super::containers::{Nodes, warn_of_unreachable};
use super::deployment::{Deployments, IfRunning};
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
use gantry_resources::application::api::DeployRequest;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Who runs a container as a task says so here.
const LABEL_SERVICE_ID: &str = "com.docker.swarm.service.id";
/// How often the managers are asked whether the containers are gone.
const POLL_INTERVAL: Duration = Duration::from_millis(60);

/// How many nodes are asked for their one-off containers at a time.
const NODE_CONCURRENCY: usize = 16;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Remove the volumes of the application, and what is in them
    #[arg(short, long)]
    volumes: bool,
    /// Kill what still runs after so many seconds [default: the services' grace period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Fail if a deployment of the application is running, instead of cancelling it
    #[arg(long)]
    no_wait_for_others: bool,
    /// Show nothing but errors
    #[arg(short, long)]
    quiet: bool,
    /// Remove images, too: all, or local for those without a name in the files
    #[arg(long, value_name = "WHICH", value_parser = ["all", "local"])]
    rmi: Option<String>,
    /// All services of the application are removed anyway
    #[arg(long, hide = true)]
    remove_orphans: bool,
    /// Say what would go, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only these services. The rest runs on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Removes services, networks, secrets and configs. What an interrupted `down` or `up` has left goes, too.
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
        // A user who may not remove the services must not cancel anything.
        let services = project::services(&name, context).await?;
        let remove_last = services.iter().map(|service| service.text("Spec.Name").to_owned()).collect();
        deployments.check(&DeployRequest { remove_last, ..DeployRequest::default() }).await?;
    }
    let generation = deployments.idle(if_running).await?;
    let services = match project::services(&name, context).await {
        // This node never ran an application, or has left its swarm since.
        Err(Error::Daemon { status: 503, .. }) if info.text("Swarm.LocalNodeState") == "inactive" => {
            report.say(&name, "nothing runs", true);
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
        report.say(&name, "nothing runs", true);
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
    }
    remove_singles(&name, context).await?;
    if info.int("Swarm.Nodes") > 1 {
        remove_singles_elsewhere(&name, context).await;
    }
    // A `gantry up` may have been waiting. Its containers would never go, and it needs the secrets.
    let redeployed = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            deployments.require_generation(generation).await?;
        }
    };
    tokio::select! {
        gone = wait_gone(&name, &[], context) => gone?,
        error = redeployed => return error,
    }
    for service in &services {
        report.say(project::key(service), "removed", true);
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

/// Fails before anything is removed if a move would prevent the removal of a volume.
async fn check_not_moving(services: &[&Value], context: &Context) -> Result<()> {
    let is_own = |name: &String| services.iter().any(|service| service.text("Spec.Name") == name);
    // The user may not be allowed to read moves. Their volumes are protected anyway.
    let moves = mv::list(context).await.unwrap_or_default();
    match moves.iter().find(|(_, status)| status.phase.is_active() && status.services.iter().any(is_own)) {
        Some((name, _)) => Err(Error::invalid(format!(
            "remove volume {name}: it is moving to another node. Wait for that, or run `gantry volume move --cancel {name}`"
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

/// Removes the images of services on all nodes. Those that others use stay.
async fn remove_images(project: &Project, all: bool, report: &mut Report, context: &Context) -> Result<()> {
    let services = project.services.iter().filter(|(_, service)| all || service.image.is_empty());
    let names: BTreeSet<String> = services.map(|(key, _)| images::name(project, key)).collect();
    for node in Nodes::all(context).await? {
        for name in &names {
            match node.client.execute(Call::delete(format!("/images/{}", image_path(name)))).await {
                Err(error) if error.is_not_found() => {}
                Err(error @ Error::Daemon { status: 409, .. }) => {
                    eprintln!("image {name} stays: {}", error.sentence());
                }
                removed => {
                    removed?;
                    report.say(&format!("image {name}"), "removed", true);
                }
            }
        }
    }
    Ok(())
}

/// Removes the containers of `gantry compose run`.
async fn remove_singles(name: &str, context: &Context) -> Result<()> {
    let filters =
        [format!("label={LABEL_PROJECT}={name}"), "label=com.docker.compose.oneoff=True".to_owned()];
    let query = Query::new().flag("all", true).filters(&filters)?;
    let singles: Value = context.client.json(Call::get("/containers/json").query(query)).await?;
    for single in singles.list("") {
        let call = Call::delete(format!("/containers/{}", segment(single.text("Id"))));
        match context.client.execute(call.query(Query::new().flag("force", true).flag("v", true))).await {
            // It has removed itself meanwhile.
            Err(error) if error.is_not_found() => {}
            removed => removed?,
        }
    }
    Ok(())
}

/// Removes those that ran with the data of their service. A node that does not answer must not prevent the rest.
async fn remove_singles_elsewhere(name: &str, context: &Context) {
    let nodes = Nodes::all(context).await.unwrap_or_default();
    let remove = |node: Context| async move {
        if let Err(error) = remove_singles(name, &node).await {
            eprintln!("WARNING: remove the one-off containers of {name}: {}", error.sentence());
        }
    };
    stream::iter(nodes).for_each_concurrent(NODE_CONCURRENCY, remove).await;
}

/// Waits until the containers of an application, or those that more filters select, are gone from a node, so that nothing
/// uses their volumes.
pub async fn wait_gone(name: &str, more: &[String], node: &Context) -> Result<()> {
    let filters = [format!("label={LABEL_PROJECT}={name}"), format!("label={LABEL_SERVICE_ID}")];
    let filters = [filters.as_slice(), more].concat();
    loop {
        let query = Query::new().flag("all", true).filters(&filters)?;
        let left: Value = node.client.json(Call::get("/containers/json").query(query)).await?;
        if left.list("").is_empty() {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Removes the volumes on all nodes. Those of a node that can't be reached stay, and that is an error.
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
    Err(Error::invalid(format!("remove the volumes of {name}: {}", left.join("; "))))
}

/// Removes those volumes of an application that a node has, and whose names are meant.
pub async fn remove_volumes_of(
    name: &str,
    is_meant: impl Fn(&str) -> bool,
    report: &mut Report,
    node: &Context,
) -> Result<()> {
    let query = Query::new().filters(&[format!("label={LABEL_PROJECT}={name}")])?;
    let volumes: Value = node.client.json(Call::get("/volumes").query(query)).await?;
    for name in volumes.list("Volumes").iter().map(|volume| volume.text("Name")).filter(|name| is_meant(name))
    {
        // A release may still name the volume of a service that is gone.
        let call =
            Call::delete(format!("/volumes/{}", segment(name))).query(Query::new().flag("force", true));
        node.client.execute(call).await?;
        report.say(&format!("volume {name}"), "removed", true);
    }
    Ok(())
}
