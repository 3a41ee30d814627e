//! `gantry fault …`

mod control;
mod create;
mod game_day;
mod list;
mod report;

use crate::client::parse_filters;
use crate::command::inspect::{self, Kind, KindArgs};
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Subcommand;
use gantry_endpoints::faults::{CreateFault, ListFaults, RemoveFault};
use gantry_model::fault::{APPLICATION_LABEL, FaultSpec};

/// Management of faults on purpose.
#[derive(Debug, Subcommand)]
pub enum Fault {
    /// Create a fault, which begins at once and ends by itself
    Create(create::Arguments),
    /// Display detailed information on one or more faults
    Inspect(KindArgs),
    /// List faults
    #[command(visible_alias = "list")]
    Ls(list::Arguments),
    /// List the containers and nodes that have a fault now
    Ps(list::Injections),
    /// Show what a fault has done, and what happened to requests and health
    Report(report::Arguments),
    /// Remove one or more faults with their records
    #[command(visible_alias = "remove")]
    Rm(control::Remove),
    /// Play the faults of a file, and give a report
    Run(game_day::Arguments),
    /// End faults now; this works on any node, also without managers
    Stop(control::Stop),
}

impl Fault {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Fault::Create(arguments) => create::run(arguments, context).await,
            Fault::Inspect(arguments) => inspect::typed(arguments, Kind::Fault, context).await,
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

/// Makes an application's faults those of its file. One that has not changed does not begin again.
pub async fn follow_file(
    application: &str,
    wanted: &[FaultSpec],
    is_quiet: bool,
    context: &Context,
) -> Result<()> {
    let filters = parse_filters(&[format!("label={APPLICATION_LABEL}={application}")])?;
    let known = match context.client.call(ListFaults { filters }).await {
        // The daemon is older than this client.
        Err(error) if error.is_not_found() && wanted.is_empty() => return Ok(()),
        other => other?,
    };
    let new: Vec<&FaultSpec> =
        wanted.iter().filter(|new| known.iter().all(|old| old.spec != **new)).collect();
    // A mistake in a changed fault must not end the old one. Names are looked at last.
    for new in &new {
        match context
            .client
            .execute(CreateFault { check: true, replace: false, body: (*new).clone() }.into())
            .await
        {
            Err(Error::Daemon { status: 409, .. }) if known.iter().any(|old| old.spec.name == new.name) => {}
            other => other?,
        }
    }
    for old in known.iter().filter(|old| !wanted.contains(&old.spec)) {
        context.client.call(RemoveFault { name: old.id.to_string() }).await?;
    }
    for new in new {
        context.client.call(CreateFault { check: false, replace: false, body: new.clone() }).await?;
        if !is_quiet {
            eprintln!("The fault {0} begins. `gantry fault report {0}` tells what it does.", new.name);
        }
    }
    Ok(())
}
