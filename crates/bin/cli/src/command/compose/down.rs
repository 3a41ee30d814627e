//! `gantry down`: removes an application.

use super::containers::Nodes;
use super::{Files, images, provider};
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_client::event::Operation;
use gantry_compose::Project;
use gantry_deploy::deployment::IfRunning;
use gantry_deploy::removal::{self, Options};
use gantry_deploy::report::Report;
use gantry_endpoints::docker::RemoveImage;
use gantry_resources::removal::VolumePolicy;
use std::collections::BTreeSet;

/// Arguments of `gantry down`.
#[derive(Debug, Default, Args)]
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

/// Removes the application, or the named services.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let context = &context.quiet(arguments.quiet);
    let (name, project) = files.find(context).await?;
    tokio::select! {
        removed = remove(&name, project, &arguments, context) => removed,
        error = context.frontend.interrupted(), if !arguments.dry_run => {
            context.notice(format!(
                "If the removal has begun, the managers will finish it. Run `gantry operation wait removal \
                 {name}` to follow it."
            ));
            Err(error)
        }
    }
}

async fn remove(
    name: &str,
    project: Option<Project>,
    arguments: &Arguments,
    context: &Context,
) -> Result<()> {
    let if_running = match arguments.services.is_empty() {
        _ if arguments.no_wait_for_others => IfRunning::Fail,
        true => IfRunning::Cancel,
        false => IfRunning::Wait,
    };
    let options = Options {
        purge: false,
        services: Some(arguments.services.clone()).filter(|keys| !keys.is_empty()),
        volumes: if arguments.volumes { VolumePolicy::All } else { VolumePolicy::Keep },
        project: project.as_ref(),
        if_running,
        timeout: arguments.timeout,
        dry_run: arguments.dry_run,
    };
    removal::run(name, options, context).await?;
    let Some(mut project) = project.filter(|_| !arguments.dry_run) else { return Ok(()) };
    project.services.retain(|key, _| arguments.services.is_empty() || arguments.services.contains(key));
    if let Some(which) = &arguments.rmi {
        remove_images(&project, which == "all", &mut Report::new(context), context).await?;
    }
    if arguments.services.is_empty() { provider::remove(&project, context).await } else { Ok(()) }
}

/// Removes the services' images from all nodes, skipping images that are still in use.
async fn remove_images(project: &Project, all: bool, report: &mut Report, context: &Context) -> Result<()> {
    let services = project.services.iter().filter(|(_, service)| all || service.image.is_empty());
    let names: BTreeSet<String> = services.map(|(key, _)| images::name(project, key)).collect();
    for node in Nodes::all(context).await? {
        for name in &names {
            match node.client.call(RemoveImage { name: name.clone(), ..Default::default() }).await {
                Err(error) if error.is_not_found() => {}
                Err(error @ Error::Daemon { status: 409, .. }) => {
                    message!("image {name} was not removed: {}", error.sentence());
                }
                removed => {
                    removed?;
                    report.say(&format!("image {name}"), "removed", true);
                    Operation::Remove.report_completed("Image", name, context);
                }
            }
        }
    }
    Ok(())
}
