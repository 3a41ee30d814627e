//! `gantry image`: manages images.

pub mod history;
pub mod import;
pub mod list;
pub mod load;
pub mod pull;
pub mod push;
pub mod rm;
pub mod save;
pub mod status;
pub mod tag;
pub mod verify;

use crate::command::{build, inspect, prune};
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_model::reference::Reference;

/// Appends `:latest` if the reference has neither a tag nor a digest. Invalid references are returned
/// unchanged.
pub fn with_tag(image: &str) -> String {
    Reference::parse(image).map_or_else(|_| image.to_owned(), |name| name.with_default_tag().familiar())
}

/// Subcommands of `gantry image`.
#[derive(Debug, Subcommand)]
pub enum Image {
    /// Build an image from a Dockerfile
    #[command(override_usage = "gantry image build [OPTIONS] PATH | URL | -")]
    Build(Box<build::Arguments>),
    /// Show the history of an image
    History(history::Arguments),
    /// Import the contents from a tarball to create a filesystem image
    Import(import::Arguments),
    /// Display detailed information on one or more images
    Inspect(inspect::KindArgs),
    /// Load an image from a tar archive or STDIN
    Load(load::Arguments),
    /// List images
    #[command(visible_alias = "list")]
    Ls(list::Arguments),
    /// Remove unused images
    Prune(prune::WithAll),
    /// Download an image from a registry
    Pull(pull::Arguments),
    /// Upload an image to a registry
    Push(push::Arguments),
    /// Remove one or more images
    #[command(visible_alias = "remove")]
    Rm(rm::Arguments),
    /// Save one or more images to a tar archive (streamed to STDOUT by default)
    Save(save::Arguments),
    /// Show which nodes have the images of services, and the transfers in progress
    Status(status::Arguments),
    /// Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE
    Tag(tag::Arguments),
    /// Verify an image's registry signatures against the daemon's policy
    Verify(verify::Arguments),
}

impl Image {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Image::Build(arguments) => build::run(*arguments, context).await,
            Image::History(arguments) => history::run(arguments, context).await,
            Image::Import(arguments) => import::run(arguments, context).await,
            Image::Inspect(arguments) => inspect::typed(arguments, inspect::Kind::Image, context).await,
            Image::Load(arguments) => load::run(arguments, context).await,
            Image::Ls(arguments) => list::run(arguments, context).await,
            Image::Prune(arguments) => prune::images(arguments, context).await,
            Image::Pull(arguments) => pull::run(arguments, context).await,
            Image::Push(arguments) => push::run(arguments, context).await,
            Image::Rm(arguments) => rm::run(arguments, context).await,
            Image::Save(arguments) => save::run(arguments, context).await,
            Image::Status(arguments) => status::run(arguments, context).await,
            Image::Tag(arguments) => tag::run(arguments, context).await,
            Image::Verify(arguments) => verify::run(arguments, context).await,
        }
    }
}
