//! `gantry compose rm`: removes stopped or completed services. Named volumes and networks are kept. A later
//! `gantry up` recreates the services.

use super::containers::is_stopped;
use super::deployment::{Deployments, IfRunning};
use super::{Files, down, project};
use crate::client::Call;
use crate::command::prompt;
use crate::command::service::{converge::is_transient, update::read_spec};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use clap::Args;
use gantry_model::task_volume::ANONYMOUS_LABEL;
use gantry_resources::application::api::DeployRequest;
use gantry_resources::removal::{RemovalRequest, VolumePolicy};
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
    let is_quiet = files.is_quiet();
    let name = project::name(files, context).await?;
    Deployments::new(&name, is_quiet, context).idle(IfRunning::Wait).await?;
    let mut chosen = project::chosen(&name, &arguments.services, context).await?;
    if !arguments.stop {
        let tasks: Value =
            context.client.json(Call::get("/tasks").query(project::of_application(&name)?)).await?;
        let goes_on =
            |task: &&Value| !TERMINAL_STATES.contains(&task.text("Status.State")) && !is_stopped(task);
        let busy: Vec<&str> =
            tasks.list("").iter().filter(goes_on).map(|task| task.text("ServiceID")).collect();
        // An idle job has no container but does not count as stopped.
        let rests = |service: &Value| {
            !is_transient(service) || read_spec(service).is_ok_and(|spec| spec.is_stopped())
        };
        chosen.retain(|service| !busy.contains(&service.text("ID")) && rests(service));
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
    down::remove(&name, removal(&chosen, volumes), IfRunning::Wait, None, is_quiet, context).await
}

fn removal(services: &[Value], volumes: VolumePolicy) -> RemovalRequest {
    let services = services.iter().map(|service| project::key(service).to_owned()).collect();
    RemovalRequest { services, volumes, ..RemovalRequest::default() }
}

/// Implements `--renew-anon-volumes`. Removes every service that mounts an anonymous volume, either directly
/// or through `volumes_from`, and removes those volumes. The deployment that follows recreates both the
/// services and the volumes.
pub async fn remove_nameless(
    name: &str,
    request: &DeployRequest,
    grace: Option<i64>,
    context: &Context,
) -> Result<()> {
    let is_deployed = |service: &Value| request.services.contains_key(project::key(service));
    let has_nameless = |service: &Value| {
        let mounts = service.list("Spec.TaskTemplate.ContainerSpec.Mounts");
        mounts.iter().any(|mount| mount.at("VolumeOptions.Labels").get(ANONYMOUS_LABEL).is_some())
    };
    let services = project::services(name, context).await?;
    let (mut chosen, mut others): (Vec<Value>, Vec<Value>) =
        services.into_iter().partition(|service| is_deployed(service) && has_nameless(service));
    while let Some(index) =
        others.iter().position(|other| chosen.iter().any(|owner| has_volumes_from(other, owner)))
    {
        let other = others.swap_remove(index);
        if !is_deployed(&other)
            && !request.remove_first.iter().any(|orphan| orphan == other.text("Spec.Name"))
        {
            return Err(Error::invalid(format!(
                "cannot renew the anonymous volumes of {name} because service {} also mounts those volumes \
                 through volumes_from. Either add that service to this command, or remove that service \
                 first",
                project::key(&other)
            )));
        }
        chosen.push(other);
    }
    if chosen.is_empty() {
        return Ok(());
    }
    down::remove(name, removal(&chosen, VolumePolicy::Anonymous), IfRunning::Wait, grace, true, context).await
}

fn has_volumes_from(service: &Value, owner: &Value) -> bool {
    let sources = service.list("Spec.TaskTemplate.ContainerSpec.GantryHostConfig.VolumesFrom").iter();
    let mut services =
        sources.filter_map(|source| source.as_str()?.strip_prefix("service:")?.split(':').next());
    services.any(|name| name == owner.text("Spec.Name"))
}
