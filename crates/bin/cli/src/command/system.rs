//! `gantry system …`, plus the daemon-wide and registry login commands.

pub mod df;
pub mod dial_stdio;
pub mod events;
pub mod gc;
pub mod info;
pub mod login;
pub mod logout;
pub mod version;

use crate::command::prune;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;

/// Subcommands of `gantry system`.
#[derive(Debug, Subcommand)]
pub enum System {
    /// Show disk usage
    Df(df::Arguments),
    /// Proxy the stdio stream to the daemon connection
    #[command(hide = true)]
    DialStdio,
    /// Get real time events from the server
    Events(events::Arguments),
    /// Run garbage collection now
    Gc(gc::Arguments),
    /// Display system-wide information
    Info(info::Arguments),
    /// Remove unused data
    Prune(prune::WithVolumes),
}

impl System {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            System::Df(arguments) => df::run(arguments, context).await,
            System::DialStdio => dial_stdio::run(context).await,
            System::Events(arguments) => events::run(arguments, context).await,
            System::Gc(arguments) => gc::run(arguments, context).await,
            System::Info(arguments) => info::run(arguments, context).await,
            System::Prune(arguments) => prune::system(arguments, context).await,
        }
    }
}
