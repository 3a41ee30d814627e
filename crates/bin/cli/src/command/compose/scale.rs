//! `gantry compose scale`: changes replica counts until the next `gantry up`.

use super::Files;
use crate::command::service::scale;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_compose::application::service_name;
use gantry_deploy::deployment::{Deployments, IfRunning};

/// Arguments of `gantry compose scale`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Accepted for compatibility; dependencies are never started
    #[arg(long, hide = true)]
    no_deps: bool,
    /// Services and their new replica counts
    #[arg(required = true, value_name = "SERVICE=NUMBER")]
    scales: Vec<String>,
}

/// Scales the services and waits for them to converge.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    Deployments::new(&name, context).idle(IfRunning::Wait).await?;
    let scale = |text: &String| match text.split_once('=') {
        Some((service, count)) => format!("{}={count}", service_name(&name, service)),
        None => text.clone(),
    };
    let scales = arguments.scales.iter().map(scale).collect();
    scale::run(scale::Arguments { detach: false, scales }, context).await
}
