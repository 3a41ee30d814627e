//! `gantry pull`

use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::{self, ProgressOutput};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::PullImage;
use gantry_model::reference::Reference;

/// Arguments of `gantry pull`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Download all tagged images in the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Set platform if server is multi-platform capable
    #[arg(long)]
    platform: Option<String>,
    /// Suppress verbose output
    #[arg(short, long)]
    quiet: bool,
    /// Skip image verification (accepted for compatibility; has no effect)
    #[arg(long, hide = true, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    disable_content_trust: bool,
    /// Image reference
    #[arg(value_name = "NAME[:TAG|@DIGEST]")]
    image: String,
}

/// Pulls an image and prints its name.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let reference = Reference::parse(&arguments.image).map_err(|e| Error::invalid(e.to_string()))?;
    let is_exact = reference.tag().is_some() || reference.digest().is_some();
    if arguments.all_tags && is_exact {
        return Err(Error::invalid("tag can't be used with --all-tags/-a"));
    }
    let whole = if arguments.all_tags { reference } else { reference.with_default_tag() };
    if !arguments.all_tags && !arguments.quiet && !is_exact {
        table::line("Using default tag: latest");
    }
    let call = match arguments.all_tags {
        true => Call::from(PullImage {
            image: whole.familiar_name(),
            platform: arguments.platform,
            ..Default::default()
        })
        .with_auth(context.config()?.header_for(&whole.familiar_name())?),
        false => context.pull_request(&whole.familiar(), arguments.platform.as_deref(), None)?,
    };
    let output = if arguments.quiet { ProgressOutput::Nothing } else { ProgressOutput::Stdout };
    progress::follow(call, output, context).await?;
    table::line(&whole.to_string());
    Ok(())
}
