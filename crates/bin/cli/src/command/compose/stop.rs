//! `gantry compose stop` and `start`: end the containers of services, and run them again. Everything else stays.

use super::deployment::{Deployments, IfRunning};
use super::labels::stored_dependencies;
use super::{Files, grace_period, project};
use crate::command::service::update;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use clap::Args;
use gantry_compose::application::LABEL_SCALE;
use gantry_model::http_ingress::is_scaled;
use gantry_model::service::{STOPPED_CONSTRAINT, ServiceMode, ServiceSpec};
use gantry_resources::application::Component;
use gantry_resources::application::api::DeployRequest;
use serde_json::Value;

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

/// Stops the containers. `gantry up` starts them again, too.
pub async fn stop(arguments: Stop, files: Files, context: &Context) -> Result<()> {
    let Stop { timeout, which } = arguments;
    let is_quiet = which.quiet || files.is_quiet();
    let name = project::name(files, context).await?;
    let if_running = if which.services.is_empty() { IfRunning::Cancel } else { IfRunning::Wait };
    let services = async || without_jobs(project::chosen(&name, &which.services, context).await);
    let change = |_: &Value, service: &mut Component| take_containers(&mut service.spec);
    redeploy(&Deployments::new(&name, is_quiet, context), if_running, timeout, services, change, context)
        .await
}

/// Starts as many containers as there were before the stop, in dependency order.
pub async fn start(arguments: ServiceSelection, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.quiet || files.is_quiet();
    let name = project::name(files, context).await?;
    let services = async || without_jobs(project::chosen(&name, &arguments.services, context).await);
    let change = |stored: &Value, service: &mut Component| {
        give_containers(stored, &mut service.spec);
        service.depends_on = stored_dependencies(&service.spec);
        // Services that run stay as they are.
        service.depends_on.values_mut().for_each(|dependency| dependency.restart = false);
    };
    redeploy(&Deployments::new(&name, is_quiet, context), IfRunning::Wait, None, services, change, context)
        .await
}

/// Stops a replicated or a global service.
pub fn take_containers(spec: &mut ServiceSpec) {
    let (is_stopped, is_autoscaled) = (spec.is_stopped(), is_scaled(spec));
    match &mut spec.mode {
        ServiceMode::Replicated { replicas } if !is_autoscaled => *replicas = 0,
        _ if is_stopped => {}
        _ => spec.task_template.placement.constraints.push(STOPPED_CONSTRAINT.to_owned()),
    }
}

/// Gives a service as many containers as it had before it was stopped.
pub fn give_containers(service: &Value, spec: &mut ServiceSpec) {
    spec.task_template.placement.constraints.retain(|constraint| constraint != STOPPED_CONSTRAINT);
    // An autoscaled service works with 0 replicas, and its default minimum depends on that number.
    let fallback = u64::from(spec.is_stopped());
    if let ServiceMode::Replicated { replicas: replicas @ 0 } = &mut spec.mode {
        let earlier = service.at("PreviousSpec.Mode.Replicated.Replicas").as_u64().filter(|count| *count > 0);
        let planned = || spec.labels.get(LABEL_SCALE)?.parse().ok();
        *replicas = earlier.or_else(planned).unwrap_or(fallback);
    }
}

/// Leaves out the services that run to completion, because each change would run them again.
fn without_jobs(services: Result<Vec<Value>>) -> Result<Vec<Value>> {
    let is_job = |service: &Value| update::read_spec(service).is_ok_and(|spec| spec.mode.is_job());
    let (jobs, others): (Vec<Value>, _) = services?.into_iter().partition(is_job);
    for key in jobs.iter().map(project::key) {
        eprintln!("service {key} runs once, to its end: `gantry compose rm --stop {key}` removes it");
    }
    Ok(others)
}

/// Deploys existing services with a change, and waits for the result. `timeout` replaces the grace period of their
/// containers.
pub async fn redeploy(
    deployments: &Deployments<'_>,
    if_running: IfRunning,
    timeout: Option<i64>,
    services: impl AsyncFn() -> Result<Vec<Value>>,
    change: impl Fn(&Value, &mut Component),
    context: &Context,
) -> Result<()> {
    loop {
        let mut request =
            DeployRequest { generation: deployments.idle(if_running).await?, ..DeployRequest::default() };
        for stored in services().await? {
            let mut service = Component::from(update::read_spec(&stored)?);
            change(&stored, &mut service);
            grace_period::give(stored.text("ID"), timeout, context).await?;
            request.services.insert(project::key(&stored).to_owned(), service);
        }
        if request.services.is_empty() {
            return Ok(());
        }
        if let Some(submitted) = deployments.submit(request).await? {
            return deployments.follow(&submitted).await.map(drop);
        }
    }
}
