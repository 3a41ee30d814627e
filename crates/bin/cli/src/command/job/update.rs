//! `gantry job update`

use super::settings::{JobSettings, with_flags};
use crate::command::service::update;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_endpoints::jobs::InspectJob;

/// Arguments of `gantry job update`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Arguments {
    #[command(flatten)]
    settings: JobSettings,
    #[command(flatten, next_help_heading = "Containers")]
    service: update::Arguments,
}

/// Updates a job without affecting its running containers.
pub async fn run(Arguments { settings, service }: Arguments, context: &Context) -> Result<()> {
    // Check that the target is a job, so that a typo cannot convert a regular service into one.
    context.client.call(InspectJob { id: service.service.clone() }).await?;
    update::update(&service, async |spec| settings.apply(spec, context).await, context)
        .await
        .map_err(with_flags)
}
