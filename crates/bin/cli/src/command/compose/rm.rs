//! `gantry compose rm`: removes stopped or completed services. Named volumes and networks are kept. A later
//! `gantry up` recreates the services.

use super::containers::{Nodes, is_stopped};
use super::deployment::{Deployments, IfRunning};
use super::json_progress::{Operation, Status};
use super::report::Report;
use super::{Files, down, grace_period, project};
use crate::client::{Call, segment};
use crate::command::prompt;
use crate::command::service::{converge::is_transient, update::read_spec};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use clap::Args;
use gantry_compose::application::is_nameless_volume;
use gantry_model::task_volume::ANONYMOUS_LABEL;
use gantry_resources::application::api::DeployRequest;
use serde_json::Value;
use std::collections::BTreeSet;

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
    let volumes = if arguments.volumes { Volumes::Nameless } else { Volumes::Keep };
    let mut report = Report::new(is_quiet);
    remove(&name, &chosen, volumes, &mut report, context).await
}

/// Which volumes to remove along with a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volumes {
    /// Keep all volumes.
    Keep,
    /// Remove anonymous volumes.
    Nameless,
    /// Remove anonymous volumes and named volumes. A named volume is kept if another service in the
    /// application uses it.
    All,
}

/// Removes services and waits until every node has removed their containers.
pub async fn remove(
    name: &str,
    chosen: &[Value],
    volumes: Volumes,
    report: &mut Report,
    context: &Context,
) -> Result<()> {
    super::containers::warn_of_unreachable(chosen, context).await?;
    for service in chosen {
        context.client.execute(Call::delete(format!("/services/{}", segment(service.text("ID"))))).await?;
        report.say(project::key(service), "stopping", false);
        Operation::Remove.report(Status::Working, "Service", project::key(service));
    }
    let mut lonely: BTreeSet<&str> = chosen.iter().flat_map(named_volumes).collect();
    let others = if volumes == Volumes::All { project::services(name, context).await? } else { Vec::new() };
    lonely.retain(|volume| !others.iter().flat_map(named_volumes).any(|used| used == *volume));
    let nodes = Nodes::all(context).await?;
    for service in chosen {
        let key = project::key(service);
        let of_service = format!("label={}={}", down::LABEL_SERVICE_ID, service.text("ID"));
        for node in &nodes {
            down::wait_gone(name, std::slice::from_ref(&of_service), node).await?;
        }
        report.say(key, "removed", true);
        Operation::Remove.report(Status::Done, "Service", key);
    }
    if volumes == Volumes::Keep {
        return Ok(());
    }
    let external = project::external_volumes(None, chosen);
    let is_meant = |volume: &str| {
        let mut keys = chosen.iter().map(project::key);
        keys.any(|key| is_nameless_volume(name, key, volume))
            || (volumes == Volumes::All && lonely.contains(volume))
    };
    for node in &nodes {
        down::remove_volumes_of(name, |volume| is_meant(volume) && !external.contains(volume), report, node)
            .await?;
    }
    Ok(())
}

/// Returns the sources of a service's mounts, excluding anonymous volumes. An anonymous volume is recognized
/// by the `{{...}}` template in its source.
fn named_volumes(service: &Value) -> impl Iterator<Item = &str> {
    let mounts = service.list("Spec.TaskTemplate.ContainerSpec.Mounts").iter();
    mounts.map(|mount| mount.text("Source")).filter(|source| !source.contains("{{"))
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
    for service in &chosen {
        grace_period::give(service.text("ID"), grace, context).await?;
    }
    remove(name, &chosen, Volumes::Nameless, &mut Report::new(true), context).await
}

fn has_volumes_from(service: &Value, owner: &Value) -> bool {
    let sources = service.list("Spec.TaskTemplate.ContainerSpec.GantryHostConfig.VolumesFrom").iter();
    let mut services =
        sources.filter_map(|source| source.as_str()?.strip_prefix("service:")?.split(':').next());
    services.any(|name| name == owner.text("Spec.Name"))
}
