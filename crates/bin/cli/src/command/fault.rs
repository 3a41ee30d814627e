//! `gantry fault`: manages fault injection.

mod control;
mod create;
mod game_day;
mod list;
mod report;

use crate::command::inspect::Inspect;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_endpoints::faults::InspectFault;

/// Subcommands of `gantry fault`.
#[derive(Debug, Subcommand)]
pub enum Fault {
    /// Inject a fault that starts immediately and expires automatically
    Create(create::Arguments),
    /// Display detailed information on one or more faults
    Inspect(Inspect),
    /// List faults
    #[command(visible_alias = "list")]
    Ls(list::Arguments),
    /// List the containers and nodes currently affected by faults
    Ps(list::Injections),
    /// Show a fault's events and its impact on requests and health
    Report(report::Arguments),
    /// Remove one or more faults and their records
    #[command(visible_alias = "remove")]
    Rm(control::Remove),
    /// Run the faults defined in a file and print a report
    Run(game_day::Arguments),
    /// Stop faults immediately (works on any node, even without managers)
    Stop(control::Stop),
}

impl Fault {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Fault::Create(arguments) => create::run(arguments, context).await,
            Fault::Inspect(arguments) => arguments.run(|name| InspectFault { name }, context).await,
            Fault::Ls(arguments) => list::faults(arguments, context).await,
            Fault::Ps(arguments) => list::injections(arguments, context).await,
            Fault::Report(arguments) => report::run(arguments, context).await,
            Fault::Rm(arguments) => control::remove(arguments, context).await,
            Fault::Run(arguments) => game_day::run(arguments, context).await,
            Fault::Stop(arguments) => control::stop(arguments, context).await,
        }
    }
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
}
