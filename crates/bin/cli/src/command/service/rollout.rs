//! `gantry service promote`, `gantry service abort` and `gantry service rollback`

use crate::command::service::converge;
use crate::command::service::update::send;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::applications::{AbortServiceUpdate, PromoteService};
use gantry_endpoints::docker::InspectService;

/// Arguments of `gantry service promote`, `gantry service abort` and `gantry service rollback`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Service name or ID
    service: String,
}

/// Promotes a blue-green or canary update.
pub async fn promote(Arguments { detach, quiet, service }: Arguments, context: &Context) -> Result<()> {
    let id = context.client.call(InspectService { id: service.clone() }).await?.id.to_string();
    context.client.call(PromoteService { id: id.clone() }).await?;
    table::line(&service);
    if detach {
        return Ok(());
    }
    converge::wait(&id, quiet, context).await?;
    let update = context.client.call(InspectService { id }).await?.update_status;
    if update.is_some_and(|it| it.state.as_str().starts_with("rollback")) {
        return Err(Error::Stream(format!(
            "service {service} was rolled back after the promotion. See `gantry service ps {service}`"
        )));
    }
    Ok(())
}

/// Aborts a blue-green or canary update.
pub async fn abort(Arguments { detach, quiet, service }: Arguments, context: &Context) -> Result<()> {
    let id = context.client.call(InspectService { id: service.clone() }).await?.id.to_string();
    context.client.call(AbortServiceUpdate { id: id.clone() }).await?;
    table::line(&service);
    if detach { Ok(()) } else { converge::wait(&id, quiet, context).await }
}

/// Rolls a service back to its previous spec.
pub async fn rollback(arguments: Arguments, context: &Context) -> Result<()> {
    let (service, mut update) = context.client.service_update(&arguments.service).await?;
    update.request.rollback = Some("previous".into());
    send(update, None, context).await?;
    table::line(&arguments.service);
    if arguments.detach {
        return Ok(());
    }
    converge::wait(service.id.as_str(), arguments.quiet, context).await
}
