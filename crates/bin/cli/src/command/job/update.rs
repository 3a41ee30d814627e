//! `gantry job update`

use super::settings::{JobSettings, with_flags};
use crate::command::inspect::{Kind, object};
use crate::command::service::update;
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Arguments.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Arguments {
    #[command(flatten)]
    settings: JobSettings,
    #[command(flatten, next_help_heading = "Containers")]
    service: update::Arguments,
}

/// Changes a job. Containers that run for it are left alone.
pub async fn run(Arguments { settings, service }: Arguments, context: &Context) -> Result<()> {
    // A slip must not make a job of a web server.
    object(Kind::Job, &service.service, false, context).await?;
    update::update(&service, async |spec| settings.apply(spec, context).await, context)
        .await
        .map_err(with_flags)
}
