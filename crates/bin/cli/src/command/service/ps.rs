//! `gantry service ps`

use crate::command::tasks;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_endpoints::docker::InspectService;

/// Arguments of `gantry service ps`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    view: tasks::View,
    /// Service names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

/// Lists the tasks of services.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut filters = Vec::new();
    let (mut missing, mut scaled) = (Vec::new(), Vec::new());
    for name in &arguments.services {
        match context.client.call(InspectService { id: name.clone() }).await {
            Ok(service) => {
                let name = service.spec.name;
                scaled.extend(
                    service.scale.map(|it| format!("{name} is scaled to {}: {}", it.replicas, it.reason)),
                );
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
