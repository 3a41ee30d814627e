//! `gantry compose rm`: removes stopped or completed services. Named volumes and networks are kept. A later
//! `gantry up` recreates the services.

use super::{Files, project};
use crate::command::prompt;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_deploy::deployment::{Deployments, IfRunning};
use gantry_deploy::removal::{self, Options};
use gantry_model::service::Service;
use gantry_resources::removal::VolumePolicy;

/// Arguments of `gantry compose rm`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Don't ask to confirm removal
    #[arg(short, long)]
    force: bool,
    /// Stop the services, if required, before removing
    #[arg(short, long)]
    stop: bool,
    /// Remove any anonymous volumes attached to the services
    #[arg(short, long)]
    volumes: bool,
    /// Accepted for compatibility; has no effect in Docker Compose either
    #[arg(short, long, hide = true)]
    all: bool,
    /// Services to remove [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Removes the services.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    Deployments::new(&name, context).idle(IfRunning::Wait).await?;
    let mut chosen = project::chosen(&name, &arguments.services, context).await?;
    if !arguments.stop {
        retain_stopped(&name, &mut chosen, context).await?;
    }
    let keys: Vec<&str> = chosen.iter().map(project::key).collect();
    if keys.is_empty() {
        message!("no stopped services; use --stop to remove running services");
        return Ok(());
    }
    if !arguments.force && !prompt::confirmed(&format!("Remove {}?", keys.join(", ")))? {
        return Ok(());
    }
    let volumes = if arguments.volumes { VolumePolicy::Anonymous } else { VolumePolicy::Keep };
    let services = Some(keys.into_iter().map(str::to_owned).collect());
    removal::run(&name, Options { services, volumes, ..Options::default() }, context).await
}

/// Keeps those of an application's services that have no running container.
pub async fn retain_stopped(name: &str, services: &mut Vec<Service>, context: &Context) -> Result<()> {
    let mut busy = project::tasks(name, context).await?;
    busy.retain(|task| !task.status.state.is_terminal() && !task.is_stopped_by_user());
    // An idle job has no container but does not count as stopped.
    services.retain(|Service { id, spec, .. }| {
        busy.iter().all(|task| task.service_id != *id)
            && (!gantry_model::job::is_transient(spec) || spec.is_stopped())
    });
    Ok(())
}
