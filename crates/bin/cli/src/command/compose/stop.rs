//! `gantry compose stop` and `start`: end the containers of services, and run them again. Everything else stays.

use super::deployment::Deployment;
use super::rollout::RolloutOptions;
use super::{Files, project, rollout};
use crate::command::service::update;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use clap::Args;
use gantry_compose::application::LABEL_SCALE;
use gantry_model::service::{STOPPED_CONSTRAINT, ServiceMode, ServiceSpec};
use serde_json::Value;
use std::collections::BTreeMap;

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Kill what still runs after so many seconds [default: the services' grace period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    #[command(flatten)]
    which: ServiceSelection,
}

/// The services of `stop`, `start` and `restart`.
#[derive(Debug, Args)]
pub struct ServiceSelection {
    /// Show no progress
    #[arg(short, long)]
    pub quiet: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// Ends the containers. `gantry up` runs them again, too.
pub async fn stop(arguments: Stop, files: Files, context: &Context) -> Result<()> {
    let Stop { timeout, which: arguments } = arguments;
    let is_quiet = arguments.quiet || files.is_quiet();
    let name = project::name(files, context).await?;
    let _turn = project::lock(&name, true, context).await?;
    let specs = specs(&name, &arguments, context, |_, spec| take_containers(spec)).await?;
    // Nobody waits for the others when he ends.
    let course = RolloutOptions { is_quiet, grace: timeout, ..RolloutOptions::default() };
    rollout::deploy(&name, Deployment::at_once(specs.keys().cloned()), &specs, &course, context)
        .await
        .map(drop)
}

/// Runs as many containers as there were before the stop, in the order of the application.
pub async fn start(arguments: ServiceSelection, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.quiet || files.is_quiet();
    let name = project::name(files, context).await?;
    let _turn = project::lock(&name, true, context).await?;
    let specs = specs(&name, &arguments, context, give_containers).await?;
    let course = RolloutOptions { is_quiet, ..RolloutOptions::default() };
    rollout::deploy(&name, Deployment::again(&specs), &specs, &course, context).await.map(drop)
}

/// Stops a replicated or a global service.
pub fn take_containers(spec: &mut ServiceSpec) {
    let is_stopped = spec.is_stopped();
    match &mut spec.mode {
        ServiceMode::Replicated { replicas } => *replicas = 0,
        _ if is_stopped => {}
        _ => spec.task_template.placement.constraints.push(STOPPED_CONSTRAINT.to_owned()),
    }
}

/// Gives a service as many containers as it had before it was stopped.
pub fn give_containers(service: &Value, spec: &mut ServiceSpec) {
    spec.task_template.placement.constraints.retain(|constraint| constraint != STOPPED_CONSTRAINT);
    if let ServiceMode::Replicated { replicas: replicas @ 0 } = &mut spec.mode {
        let earlier = service.at("PreviousSpec.Mode.Replicated.Replicas").as_u64().filter(|count| *count > 0);
        let planned = || spec.labels.get(LABEL_SCALE)?.parse().ok();
        *replicas = earlier.or_else(planned).unwrap_or(1);
    }
}

/// The specifications of the services, each after a change.
async fn specs(
    name: &str,
    arguments: &ServiceSelection,
    context: &Context,
    change: impl Fn(&Value, &mut ServiceSpec),
) -> Result<BTreeMap<String, ServiceSpec>> {
    let mut specs = BTreeMap::new();
    for service in project::chosen(name, &arguments.services, context).await? {
        let key = project::key(&service).to_owned();
        let mut spec = update::read_spec(&service)?;
        // Each change would run it again.
        if spec.mode.is_job() {
            eprintln!("service {key} runs once, to its end: `gantry compose rm --stop {key}` removes it");
            continue;
        }
        change(&service, &mut spec);
        specs.insert(key, spec);
    }
    Ok(specs)
}
