//! `gantry compose rm`: removes stopped or completed services. Named volumes and networks are kept. A later
//! `gantry up` recreates the services.

use super::containers::is_stopped;
use super::{Files, project};
use crate::client::Call;
use crate::command::prompt;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use clap::Args;
use gantry_deploy::deployment::{Deployments, IfRunning};
use gantry_deploy::project::{is_transient, read_spec};
use gantry_deploy::removal::{self, Options};
use gantry_resources::removal::VolumePolicy;
use serde_json::Value;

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

/// States of a task that will not run again.
const TERMINAL_STATES: [&str; 6] = ["complete", "shutdown", "failed", "rejected", "remove", "orphaned"];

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
pub async fn retain_stopped(name: &str, services: &mut Vec<Value>, context: &Context) -> Result<()> {
    let tasks: Value = context.client.json(Call::get("/tasks").query(project::of_application(name)?)).await?;
    let goes_on = |task: &&Value| !TERMINAL_STATES.contains(&task.text("Status.State")) && !is_stopped(task);
    let busy: Vec<&str> = tasks.list("").iter().filter(goes_on).map(|task| task.text("ServiceID")).collect();
    // An idle job has no container but does not count as stopped.
    let rests =
        |service: &Value| !is_transient(service) || read_spec(service).is_ok_and(|spec| spec.is_stopped());
    services.retain(|service| !busy.contains(&service.text("ID")) && rests(service));
    Ok(())
}
