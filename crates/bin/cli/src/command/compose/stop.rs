//! `gantry compose stop`, `start` and `restart`: change whether services run, without removing them.

use super::deployment::{Deployments, IfRunning, omit_large_contents};
use super::json_progress::{Operation, Status};
use super::{Files, grace_period, mounted_files, preview, project};
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::applications::{RestartApplication, StartApplication, StopApplication};
use gantry_resources::application::api::{DeployRequest, LifecycleRequest, ServiceChange};

/// Arguments of `stop`.
#[derive(Debug, Default, Args)]
pub struct Stop {
    /// Shutdown timeout in seconds [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    #[command(flatten)]
    which: ServiceSelection,
}

/// Arguments of `start`.
#[derive(Debug, Default, Args)]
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

/// Arguments of `restart`.
#[derive(Debug, Default, Args)]
pub struct Restart {
    /// Shutdown timeout in seconds [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Don't restart dependent services (`depends_on` with `restart: true`)
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    which: ServiceSelection,
}

/// Arguments shared by `stop`, `start` and `restart`.
#[derive(Debug, Default, Args)]
struct ServiceSelection {
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Service names [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Stops the services until the next `start` or `up`.
pub async fn stop(Stop { timeout, which }: Stop, files: Files, context: &Context) -> Result<()> {
    run(Operation::Stop, which, LifecycleRequest::default(), timeout, files, context).await
}

/// Starts stopped services in dependency order, restoring their replica counts.
pub async fn start(Start { wait_timeout, which, .. }: Start, files: Files, context: &Context) -> Result<()> {
    let timeout = wait_timeout.filter(|seconds| *seconds > 0);
    run(Operation::Start, which, LifecycleRequest { timeout, ..Default::default() }, None, files, context)
        .await
}

/// Replaces the services' containers one at a time, like a rolling update.
pub async fn restart(
    Restart { timeout, no_deps, which }: Restart,
    files: Files,
    context: &Context,
) -> Result<()> {
    let request = LifecycleRequest { no_deps, ..Default::default() };
    run(Operation::Restart, which, request, timeout, files, context).await
}

/// Asks the managers to stop, start or restart services, and follows the deployment. `grace_period` overrides
/// the services' own, in seconds.
async fn run(
    operation: Operation,
    which: ServiceSelection,
    mut request: LifecycleRequest,
    grace_period: Option<i64>,
    files: Files,
    context: &Context,
) -> Result<()> {
    let is_quiet = which.quiet || files.is_quiet();
    let (name, project) = project::named(files, context).await?;
    let deployments = Deployments::new(&name, is_quiet, context);
    request.services = which.services;
    if let Some(project) = project.filter(|_| !matches!(operation, Operation::Stop)) {
        match mounted_files::read(project, &deployments, context).await {
            Ok(files) => request.files = files,
            Err(error) => message!(
                "WARNING: failed to reload secrets and configs: {}. The services will use the previously \
                 stored contents",
                error.sentence()
            ),
        }
    }
    let large = omit_large_contents(&mut request.files.secrets, &mut request.files.configs);
    let send = async |dry_run| {
        let (name, body) = (name.clone(), LifecycleRequest { dry_run, ..request.clone() });
        match operation {
            Operation::Stop => context.client.call(StopApplication { name, body }).await,
            Operation::Start => context.client.call(StartApplication { name, body }).await,
            _ => context.client.call(RestartApplication { name, body }).await,
        }
    };
    if which.dry_run || grace_period.is_some() || large.is_some() {
        let plan = send(true).await?;
        if which.dry_run {
            let changed = plan.services.iter().filter(|(_, change)| **change != ServiceChange::Keep);
            changed.for_each(|(key, _)| preview::print(operation, "Service", key));
            return Ok(());
        }
        grace_period::give(&name, |key| plan.services.contains_key(key), grace_period, context).await?;
        if let Some(contents) = large {
            let upload = async || {
                let generation = deployments.idle(IfRunning::Wait).await?;
                deployments.upload(&contents, &plan, DeployRequest { generation, ..Default::default() }).await
            };
            deployments.when_due(IfRunning::Wait, upload).await?;
        }
    }
    let submitted = deployments.when_due(IfRunning::Wait, async || send(false).await).await?;
    submitted.warnings.iter().for_each(|warning| message!("WARNING: {warning}"));
    if submitted.generation > 0 {
        operation.report_services(Status::Working, &submitted);
        deployments.follow(&submitted, async { Ok(()) }).await?;
        operation.report_services(Status::Done, &submitted);
    }
    Ok(())
}
