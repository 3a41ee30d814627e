//! `gantry fault`: manages fault injection.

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

/// Subcommands of `gantry fault`.
#[derive(Debug, Subcommand)]
pub enum Fault {
    /// Inject a fault that starts immediately and expires automatically
    Create(create::Arguments),
    /// Display detailed information on one or more faults
    Inspect(KindArgs),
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

/// Reconciles an application's faults with its Compose file. Unchanged faults are not restarted.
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
    // Validate first so that an invalid change does not remove the old fault. The daemon checks name
    // conflicts last, so a 409 means that the spec is otherwise valid.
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
            eprintln!("Started fault {0}. Run `gantry fault report {0}` to see its effects.", new.name);
        }
    }
    Ok(())
}
