//! `gantry service rebalance`

use crate::command::{cluster, operation, resource};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::{InspectService, ListServices};
use gantry_model::duration;
use gantry_model::operation_status::{OperationState, OperationType};
use gantry_model::service::Service;
use gantry_resources::rebalance::{NAME, Rebalance, RebalanceStatus};
use std::time::Duration;

/// Arguments of `gantry service rebalance`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Stop the rebalance that is in progress
    #[arg(long, conflicts_with = "services")]
    cancel: bool,
    /// Exit immediately instead of waiting for the tasks to move
    #[arg(short, long)]
    detach: bool,
    /// Time limit for moving one task
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
    /// Service names or IDs (default: all services)
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Starts a rebalance and follows it.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if arguments.cancel {
        return cluster::cancel::<Rebalance>(context).await;
    }
    let mut services: Vec<Service> = Vec::new();
    for name in &arguments.services {
        services.push(context.client.call(InspectService { id: name.clone() }).await?);
    }
    if services.is_empty() {
        services = context.client.call(ListServices::default()).await?;
        services.retain(|service| service.replicas().is_some());
        services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    }
    match resource::get::<Rebalance>(NAME, context).await? {
        Some((_, status)) if status.state == OperationState::Running => {
            return Err(Error::invalid(
                "a rebalance is in progress. Stop it with `gantry service rebalance --cancel`",
            ));
        }
        Some(_) => resource::remove::<Rebalance>(NAME, context).await?,
        None => {}
    }
    let services = services.into_iter().map(|service| service.id).collect();
    resource::put(NAME, &Rebalance { services, timeout_seconds: arguments.timeout.as_secs() }, context)
        .await?;
    if arguments.detach { Ok(()) } else { follow(context).await }
}

async fn follow(context: &Context) -> Result<()> {
    let last = operation::wait(OperationType::Rebalance, NAME, context).await?;
    if last.state != OperationState::Succeeded {
        return Err(Error::Stream(last.message));
    }
    match resource::get::<Rebalance>(NAME, context).await?.filter(|(_, status)| status.state == last.state) {
        Some((_, RebalanceStatus { skipped, moved, .. })) => {
            skipped.iter().for_each(|(name, reason)| table::line(&format!("skipped {name}: {reason}")));
            table::line(&format!("Moved {moved} {}.", if moved == 1 { "task" } else { "tasks" }));
        }
        // Another client has removed the result, or has begun the next rebalance.
        None => table::line("The rebalance has finished."),
    }
    Ok(())
}
