//! `gantry compose stop`, `start` and `restart`: change whether services run, without removing them.

use super::Files;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_deploy::lifecycle::{self, Action, Options};
use gantry_resources::application::api::LifecycleRequest;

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

/// Arguments of `restart`.
#[derive(Debug, Args)]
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
#[derive(Debug, Args)]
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
    run(Action::Stop, which, LifecycleRequest::default(), timeout, files, context).await
}

/// Starts stopped services in dependency order, restoring their replica counts.
pub async fn start(Start { wait_timeout, which, .. }: Start, files: Files, context: &Context) -> Result<()> {
    let timeout = wait_timeout.filter(|seconds| *seconds > 0);
    run(Action::Start, which, LifecycleRequest { timeout, ..Default::default() }, None, files, context).await
}

/// Stops and starts the services' containers, one replica at a time.
pub async fn restart(
    Restart { timeout, no_deps, which }: Restart,
    files: Files,
    context: &Context,
) -> Result<()> {
    let request = LifecycleRequest { no_deps, ..Default::default() };
    run(Action::Restart, which, request, timeout, files, context).await
}

async fn run(
    action: Action,
    ServiceSelection { quiet, dry_run, services }: ServiceSelection,
    request: LifecycleRequest,
    grace_period: Option<i64>,
    files: Files,
    context: &Context,
) -> Result<()> {
    let (name, project) = files.find(context).await?;
    let options =
        Options { request: LifecycleRequest { services, dry_run, ..request }, project, grace_period };
    lifecycle::run(&name, action, options, &context.quiet(quiet)).await
}
