//! `gantry service ps`

use crate::command::tasks;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_endpoints::docker::InspectService;
use gantry_model::service::Service;

/// Arguments of `gantry service ps`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    view: tasks::View,
    /// Service names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

/// Returns the autoscaler's reason for a service's current replica count, if any.
fn why_scaled(service: &Service) -> Option<String> {
    service
        .scale
        .as_ref()
        .map(|it| format!("{} is scaled to {}: {}", service.spec.name, it.replicas, it.reason))
}

/// Lists the tasks of services.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut filters = Vec::new();
    let (mut missing, mut scaled) = (Vec::new(), Vec::new());
    for name in &arguments.services {
        match context.client.call(InspectService { id: name.clone() }).await {
            Ok(service) => {
                scaled.extend(why_scaled(&service));
                filters.push(format!("service={}", service.id));
            }
            Err(error) if error.is_not_found() => missing.push(format!("no such service: {name}")),
            Err(error) => return Err(error),
        }
    }
    if !filters.is_empty() {
        tasks::print(&arguments.view, filters, context).await?;
    }
    for text in scaled.iter().chain(&missing) {
        eprintln!("{text}");
    }
    if missing.is_empty() { Ok(()) } else { Err(Error::Several(missing.len())) }
}
