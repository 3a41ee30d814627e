//! `gantry service promote`, `gantry service abort` and `gantry service rollback`

use crate::client::Query;
use crate::command::inspect::{Kind, object};
use crate::command::service::converge;
use crate::command::service::update::{read_spec, send};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use gantry_endpoints::applications::{AbortServiceUpdate, PromoteService};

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
    let id = object(Kind::Service, &service, false, context).await?.text("ID").to_owned();
    context.client.call(PromoteService { id: id.clone() }).await?;
    table::line(&service);
    if detach {
        return Ok(());
    }
    converge::wait(&id, quiet, context).await?;
    if object(Kind::Service, &service, false, context)
        .await?
        .text("UpdateStatus.State")
        .starts_with("rollback")
    {
        return Err(Error::Stream(format!(
            "service {service} was rolled back after the promotion. See `gantry service ps {service}`"
        )));
    }
    Ok(())
}

/// Aborts a blue-green or canary update.
pub async fn abort(Arguments { detach, quiet, service }: Arguments, context: &Context) -> Result<()> {
    let id = object(Kind::Service, &service, false, context).await?.text("ID").to_owned();
    context.client.call(AbortServiceUpdate { id: id.clone() }).await?;
    table::line(&service);
    if detach { Ok(()) } else { converge::wait(&id, quiet, context).await }
}

/// Rolls a service back to its previous spec.
pub async fn rollback(arguments: Arguments, context: &Context) -> Result<()> {
    let service = object(Kind::Service, &arguments.service, false, context).await?;
    let query = Query::new().set("version", service.int("Version.Index")).set("rollback", "previous");
    send(service.text("ID"), &read_spec(&service)?, query, None, context).await?;
    table::line(&arguments.service);
    if arguments.detach {
        return Ok(());
    }
    converge::wait(service.text("ID"), arguments.quiet, context).await
}
