//! `gantry compose scale`: another number of containers, until the next `gantry up`.

use super::deployment::{Deployments, IfRunning};
use super::{Files, project};
use crate::command::service::scale;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_compose::application::service_name;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// No other services are started. Scripts that were written for docker compose say so
    #[arg(long, hide = true)]
    no_deps: bool,
    /// Services with their new number of containers
    #[arg(required = true, value_name = "SERVICE=NUMBER")]
    scales: Vec<String>,
}

/// Scales the services, and waits until they have so many containers.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    Deployments::new(&name, false, context).idle(IfRunning::Wait).await?;
    let scale = |text: &String| match text.split_once('=') {
        Some((service, count)) => format!("{}={count}", service_name(&name, service)),
        None => text.clone(),
    };
    let scales = arguments.scales.iter().map(scale).collect();
    scale::run(crate::command::parse::<scale::Arguments>(scales)?, context).await
}
