//! `gantry tag`

use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_endpoints::docker::TagImage;
use gantry_model::reference::Reference;

/// Arguments of `gantry tag`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Existing image
    #[arg(value_name = "SOURCE_IMAGE[:TAG]")]
    source: String,
    /// New name
    #[arg(value_name = "TARGET_IMAGE[:TAG]")]
    target: String,
}

/// Tags an image.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let target = Reference::parse(&arguments.target)
        .map_err(|e| Error::invalid(format!("{:?} is not a valid repository/tag: {e}", arguments.target)))?;
    if target.digest().is_some() {
        return Err(Error::invalid("refusing to create a tag with a digest reference"));
    }
    let (repo, tag) = (target.familiar_name(), target.tag().map(str::to_owned));
    context.client.call(TagImage { name: arguments.source, repo, tag }).await
}
