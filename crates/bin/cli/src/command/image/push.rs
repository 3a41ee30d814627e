//! `gantry push`

use crate::auth;
use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::{self, ProgressOutput};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::PushImage;
use gantry_model::reference::Reference;

/// Arguments of `gantry push`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Push all tags of an image to the repository
    #[arg(short, long)]
    pub all_tags: bool,
    /// Push a platform-specific manifest as a single-platform image
    #[arg(long)]
    pub platform: Option<String>,
    /// Suppress verbose output
    #[arg(short, long)]
    pub quiet: bool,
    /// Skip image signing (accepted for compatibility; has no effect)
    #[arg(long, hide = true, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub disable_content_trust: bool,
    /// Image reference
    #[arg(value_name = "NAME[:TAG]")]
    pub image: String,
}

/// Pushes an image.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let reference = Reference::parse(&arguments.image).map_err(|e| Error::invalid(e.to_string()))?;
    if reference.digest().is_some() {
        return Err(Error::invalid("cannot push a digest reference"));
    }
    if arguments.all_tags && reference.tag().is_some() {
        return Err(Error::invalid("tag can't be used with --all-tags/-a"));
    }
    let tag = if arguments.all_tags { None } else { Some(reference.selector()) };
    if tag.is_some() && reference.tag().is_none() && !arguments.quiet {
        table::line("Using default tag: latest");
    }
    let call = call(context, &reference, tag.as_deref(), arguments.platform.as_deref())?;

    let output = if arguments.quiet { ProgressOutput::Nothing } else { ProgressOutput::Stdout };
    progress::follow(call, output, context).await?;
    if arguments.quiet {
        table::line(&reference.to_string());
    }
    Ok(())
}

/// Builds the request to push an image. All tags are pushed if `tag` is `None`.
pub fn call(
    context: &Context,
    reference: &Reference,
    tag: Option<&str>,
    platform: Option<&str>,
) -> Result<Call> {
    let name = reference.familiar_name();
    // The API requires the header even without credentials.
    let header = match context.config()?.header_for(&name)? {
        Some(header) => header,
        None => auth::header(&auth::Credentials::default(), &auth::server_key(reference.domain())),
    };
    let request = PushImage { name, tag: tag.map(str::to_owned), platform: platform.map(str::to_owned) };
    Ok(Call::from(request).with_auth(Some(header)))
}
