//! `gantry fault stop` and `gantry fault rm`

use super::warn;
use crate::command::each::each;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_endpoints::Endpoint;
use gantry_endpoints::content::Json;
use gantry_endpoints::faults::{RemoveFault, StopFault};
use gantry_model::fault::Outcome;
use std::cell::Cell;

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Stop all faults
    #[arg(short, long)]
    all: bool,
    /// Fault names or IDs
    #[arg(value_name = "FAULT", required_unless_present = "all", conflicts_with = "all")]
    names: Vec<String>,
}

/// Arguments of `rm`.
#[derive(Debug, Args)]
pub struct Remove {
    /// Fault names or IDs
    #[arg(value_name = "FAULT", required = true)]
    names: Vec<String>,
}

/// Stops faults. Fails unless every node confirms that the faults have stopped.
pub async fn stop(arguments: Stop, context: &Context) -> Result<()> {
    let names = if arguments.all { vec![gantry_endpoints::faults::ALL.to_owned()] } else { arguments.names };
    let is_unsure = Cell::new(false);
    let stop = async |name: &str| {
        let outcome = ask(StopFault { name: name.into() }, context).await?;
        is_unsure.set(is_unsure.get() || !outcome.warnings.is_empty());
        Ok(lines(&outcome))
    };
    each(&names, stop).await?;
    Error::exit(i64::from(is_unsure.get()))
}

/// Removes faults.
pub async fn remove(arguments: Remove, context: &Context) -> Result<()> {
    each(&arguments.names, async |name| Ok(lines(&ask(RemoveFault { name: name.into() }, context).await?)))
        .await
}

/// Sends a request and prints the warnings in the response.
pub async fn ask(
    request: impl Endpoint<Body = (), Response = Json<Outcome>>,
    context: &Context,
) -> Result<Outcome> {
    let outcome = context.client.call(request).await?;
    warn(&outcome.warnings);
    Ok(outcome)
}

fn lines(outcome: &Outcome) -> Option<String> {
    Some(outcome.faults.join("\n")).filter(|names| !names.is_empty())
}
