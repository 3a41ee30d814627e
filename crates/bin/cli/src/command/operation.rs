//! `gantry operation …`, and how other commands follow the operations that they start.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List};
use crate::units;
use clap::Subcommand;
use gantry_deploy::report::follow;
use gantry_endpoints::resources::{InspectOperation, ListOperations};
use gantry_model::operation_status::{
    DEFAULT_NAME, OperationProgress, OperationState, OperationStatus, OperationType, ProgressUnit,
};

/// Subcommands of `gantry operation`.
#[derive(Debug, Subcommand)]
pub enum Operation {
    /// List the operations that are running or blocked
    #[command(visible_alias = "list")]
    Ls {
        /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
        #[arg(long)]
        format: Option<String>,
    },
    /// Show the progress of an operation until it ends. Exits with 0 only if it succeeds
    Wait {
        /// Operation type (e.g. deployment)
        r#type: OperationType,
        /// Operation name, as shown by `gantry operation ls`
        name: Option<String>,
    },
}

impl Operation {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Ls { format } => {
                rows(context.client.call(ListOperations {}).await?).print_as(format.as_deref())
            }
            Self::Wait { r#type, name } => {
                let name = name.or_else(|| r#type.is_singleton().then(|| DEFAULT_NAME.into()));
                let name = name.ok_or_else(|| {
                    Error::invalid(format!("the name of the {type} is missing. See `gantry operation ls`"))
                })?;
                // Unlike a watch, this fails at once if the daemon does not run.
                context.client.call(inspect(r#type, &name)).await?;
                let OperationStatus { state, message, .. } = wait(r#type, &name, context).await?;
                let result =
                    format!("{type} {name}: {state}{}{message}", if message.is_empty() { "" } else { ": " });
                if state != OperationState::Succeeded {
                    return Err(Error::Stream(result));
                }
                table::line(&result);
                Ok(())
            }
        }
    }
}

/// Returns the request for the status of an operation.
pub fn inspect(r#type: OperationType, name: &str) -> InspectOperation {
    InspectOperation { operation_type: r#type.to_string(), name: name.to_owned() }
}

/// Shows the progress of an operation until it has ended, and returns its last status.
pub async fn wait(r#type: OperationType, name: &str, context: &Context) -> Result<OperationStatus> {
    follow(r#type, name, OperationState::has_ended, context).await
}

/// Like [`wait`], but also returns if the operation is blocked.
pub async fn wait_while_running(
    r#type: OperationType,
    name: &str,
    context: &Context,
) -> Result<OperationStatus> {
    follow(r#type, name, |state| state != OperationState::Running, context).await
}

fn rows(operations: Vec<OperationStatus>) -> List {
    let columns = [
        ("TYPE", "Type"),
        ("NAME", "Name"),
        ("STATE", "State"),
        ("PROGRESS", "Progress"),
        ("MESSAGE", "Message"),
    ];
    let mut rows = List::new(&columns, "Name");
    let amount = |OperationProgress { current, total, unit }| match unit {
        ProgressUnit::Bytes => {
            format!("{}/{}", units::size(current.cast_signed()), units::size(total.cast_signed()))
        }
        unit => format!("{current}/{total} {unit}"),
    };
    for OperationStatus { r#type, name, state, message, progress, .. } in operations {
        rows.push([
            ("Type", r#type.to_string()),
            ("Name", name),
            ("State", state.to_string()),
            ("Progress", progress.map(amount).unwrap_or_default()),
            ("Message", message),
        ]);
    }
    rows
}
