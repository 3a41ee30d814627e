//! `gantry compose stop` and `start`: stop and start services without removing them.

use super::deployment::{Deployments, IfRunning};
use super::json_progress::{Operation, Status};
use super::labels::stored_dependencies;
use super::{Files, grace_period, mounted_files, preview, project};
use crate::command::service::update;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use clap::Args;
use gantry_compose::Project;
use gantry_compose::application::LABEL_SCALE;
use gantry_model::http_ingress::is_scaled;
use gantry_model::service::{STOPPED_CONSTRAINT, ServiceMode, ServiceSpec};
use gantry_resources::application::api::{DeployRequest, ServiceChange};
use gantry_resources::application::{Component, Dependencies, Recreate};
use serde_json::Value;
use std::collections::BTreeSet;

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Shutdown timeout in seconds [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    #[command(flatten)]
    which: ServiceSelection,
}

/// Arguments of `start`.
#[derive(Debug, Args)]
pub struct Start {
    /// Accepted for compatibility; the command always waits for services to be running
    #[arg(long, hide = true)]
    wait: bool,
    /// Maximum duration in seconds to wait for the services to be running
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    #[command(flatten)]
    which: ServiceSelection,
}

/// Arguments shared by `stop`, `start` and `restart`.
#[derive(Debug, Args)]
pub struct ServiceSelection {
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Service names [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// Options for [`redeploy`].
pub struct RedeployOptions {
    /// The operation to report for each changed service.
    pub operation: Operation,
    /// What to do if another deployment is in progress.
    pub if_running: IfRunning,
    /// Overrides the stop grace period, in seconds.
    pub timeout: Option<i64>,
    /// Deployment timeout in seconds.
    pub wait_timeout: Option<u64>,
    /// Whether to only print the changes.
    pub dry_run: bool,
}

impl ServiceSelection {
    /// Returns the default options for `operation`.
    pub fn options(&self, operation: Operation) -> RedeployOptions {
        RedeployOptions {
            operation,
            if_running: IfRunning::Wait,
            timeout: None,
            wait_timeout: None,
            dry_run: self.dry_run,
        }
    }
}

/// Stops the services until the next `start` or `up`.
pub async fn stop(arguments: Stop, files: Files, context: &Context) -> Result<()> {
    let Stop { timeout, which } = arguments;
    let is_quiet = which.quiet || files.is_quiet();
    let name = project::name(files, context).await?;
    let if_running = if which.services.is_empty() { IfRunning::Cancel } else { IfRunning::Wait };
    let services = async || without_jobs(project::chosen(&name, &which.services, context).await);
    let change = |_: &Value, service: &mut Component| take_containers(&mut service.spec);
    redeploy(
        &Deployments::new(&name, is_quiet, context),
        RedeployOptions { if_running, timeout, ..which.options(Operation::Stop) },
        None,
        services,
        change,
        context,
    )
    .await
}

/// Starts stopped services in dependency order, restoring their replica counts.
pub async fn start(arguments: Start, files: Files, context: &Context) -> Result<()> {
    let Start { wait_timeout, which: arguments, .. } = arguments;
    let is_quiet = arguments.quiet || files.is_quiet();
    let (name, project) = project::named(files, context).await?;
    let services = async || match project::chosen(&name, &arguments.services, context).await? {
        none if none.is_empty() => Err(Error::invalid(format!(
            "cannot start application {name} because the application has no services. To create the \
             services, run `gantry up` first"
        ))),
        chosen => without_jobs(Ok(chosen)),
    };
    let change = |stored: &Value, service: &mut Component| {
        give_containers(stored, &mut service.spec);
        service.depends_on = start_order(&service.spec);
    };
    redeploy(
        &Deployments::new(&name, is_quiet, context),
        RedeployOptions { wait_timeout, ..arguments.options(Operation::Start) },
        project.as_ref(),
        services,
        change,
        context,
    )
    .await
}

/// Returns a deployed service's dependencies, for ordering service starts. The `restart` option of each
/// dependency is cleared, so that the dependencies do not cause restarts.
pub fn start_order(spec: &ServiceSpec) -> Dependencies {
    let mut dependencies = stored_dependencies(spec);
    dependencies.values_mut().for_each(|dependency| dependency.restart = false);
    dependencies
}

/// Changes a service spec so that the service runs no containers. If the service is replicated and not
/// autoscaled, sets its replica count to 0. For any other service, adds `STOPPED_CONSTRAINT`, a placement
/// constraint that no node satisfies.
pub fn take_containers(spec: &mut ServiceSpec) {
    let (is_stopped, is_autoscaled) = (spec.is_stopped(), is_scaled(spec));
    match &mut spec.mode {
        ServiceMode::Replicated { replicas } if !is_autoscaled => *replicas = 0,
        _ if is_stopped => {}
        _ => spec.task_template.placement.constraints.push(STOPPED_CONSTRAINT.to_owned()),
    }
}

/// Reverts [`take_containers`], restoring the previous replica count.
pub fn give_containers(service: &Value, spec: &mut ServiceSpec) {
    spec.task_template.placement.constraints.retain(|constraint| constraint != STOPPED_CONSTRAINT);
    // An autoscaled service may have 0 replicas without being stopped, and its default minimum depends on
    // that count.
    let fallback = u64::from(spec.is_stopped());
    if let ServiceMode::Replicated { replicas: replicas @ 0 } = &mut spec.mode {
        let earlier = service.at("PreviousSpec.Mode.Replicated.Replicas").as_u64().filter(|count| *count > 0);
        let planned = || spec.labels.get(LABEL_SCALE)?.parse().ok();
        *replicas = earlier.or_else(planned).unwrap_or(fallback);
    }
}

/// Filters out jobs, because any spec change would rerun them.
fn without_jobs(services: Result<Vec<Value>>) -> Result<Vec<Value>> {
    let is_job = |service: &Value| update::read_spec(service).is_ok_and(|spec| spec.mode.is_job());
    let (jobs, others): (Vec<Value>, _) = services?.into_iter().partition(is_job);
    for key in jobs.iter().map(project::key) {
        message!(
            "skipping service {key} because the service is a job that runs to completion. To remove the \
             job, run `gantry compose rm --stop {key}`"
        );
    }
    Ok(others)
}

/// Applies `change` to deployed services and waits for the rollout.
///
/// For each service that is started or restarted, the secret and config files are re-read from `project`.
pub async fn redeploy(
    deployments: &Deployments<'_>,
    RedeployOptions { operation, if_running, timeout, wait_timeout, dry_run }: RedeployOptions,
    project: Option<&Project>,
    services: impl AsyncFn() -> Result<Vec<Value>>,
    change: impl Fn(&Value, &mut Component),
    context: &Context,
) -> Result<()> {
    loop {
        let mut request = DeployRequest {
            generation: if dry_run { 0 } else { deployments.idle(if_running).await? },
            timeout: wait_timeout.filter(|seconds| *seconds > 0),
            ..DeployRequest::default()
        };
        let mut starting = BTreeSet::new();
        for stored in services().await? {
            let mut service = Component::from(update::read_spec(&stored)?);
            let was_stopped = service.spec.is_stopped();
            change(&stored, &mut service);
            if was_stopped || service.recreate == Recreate::Always {
                starting.insert(project::key(&stored).to_owned());
            }
            if !dry_run {
                grace_period::give(stored.text("ID"), timeout, context).await?;
            }
            request.services.insert(project::key(&stored).to_owned(), service);
        }
        if request.services.is_empty() {
            return Ok(());
        }
        if dry_run {
            let plan = deployments.check(&request).await?;
            let changed = plan.services.iter().filter(|(_, change)| **change != ServiceChange::Keep);
            changed.for_each(|(key, _)| preview::print(operation, "Service", key));
            return Ok(());
        }
        let specs = request.services.iter_mut().filter(|(key, _)| starting.contains(*key));
        let specs = specs.map(|(key, service)| (key.as_str(), &mut service.spec)).collect();
        if let Some(project) = project
            && let Err(error) = mounted_files::refresh(project, specs, deployments, context).await
        {
            message!(
                "WARNING: failed to reload secrets and configs: {}. The services will use the previously \
                 stored contents",
                error.sentence()
            );
        }
        if let Some(submitted) = deployments.submit(request).await? {
            operation.report_services(Status::Working, &submitted);
            deployments.follow(&submitted).await?;
            operation.report_services(Status::Done, &submitted);
            return Ok(());
        }
    }
}
