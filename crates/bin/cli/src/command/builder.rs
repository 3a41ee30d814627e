//! `gantry builder`: manages the build cache.

pub mod du;

use crate::command::prune;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;

/// Subcommands of `gantry builder`.
#[derive(Debug, Subcommand)]
pub enum Builder {
    /// Show the disk usage of the build cache
    Du(du::Arguments),
    /// Remove build cache
    Prune(prune::WithStorage),
}

impl Builder {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Builder::Du(arguments) => du::run(arguments, context).await,
            Builder::Prune(arguments) => prune::builder(arguments, context).await,
        }
    }
}
