//! `gantry fault stop` and `gantry fault rm`

use super::{path, warn};
use crate::client::Call;
use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_model::fault::Outcome;

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Stop all faults
    #[arg(short, long)]
    all: bool,
    /// Names or ids
    #[arg(value_name = "FAULT", required_unless_present = "all", conflicts_with = "all")]
    names: Vec<String>,
}

/// Arguments of `rm`.
#[derive(Debug, Args)]
pub struct Remove {
    /// Names or ids
    #[arg(value_name = "FAULT", required = true)]
    names: Vec<String>,
}

/// Stops faults.
pub async fn stop(arguments: Stop, context: &Context) -> Result<()> {
    let names = if arguments.all { vec!["_all".to_owned()] } else { arguments.names };
    each(&names, async |name| ask(Call::post(path(name, "/stop")), context).await).await
}

/// Removes faults.
pub async fn remove(arguments: Remove, context: &Context) -> Result<()> {
    each(&arguments.names, async |name| ask(Call::delete(path(name, "")), context).await).await
}

/// Prints the warnings of the answer, and returns the names.
pub async fn ask(call: Call, context: &Context) -> Result<Option<String>> {
    let outcome: Outcome = context.client.json(call).await?;
    warn(&outcome.warnings);
    Ok(Some(outcome.faults.join("\n")).filter(|names| !names.is_empty()))
}
