//! `gantry live-migrate`

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::applications::MoveTask;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Give up if the task is frozen for longer. Then it goes on where it is
    #[arg(long, default_value = "1m", value_name = "DURATION")]
    timeout: String,
    /// Print only the id of the new task
    #[arg(short, long)]
    quiet: bool,
    /// Task: its id, SERVICE.NUMBER, or a service with one task
    task: String,
    /// Node to which it goes
    node: String,
}

/// Moves the task, and waits until it runs on the other node.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let request = MoveTask { id: arguments.task, node: arguments.node.clone(), timeout: arguments.timeout };
    let moved = context.client.call(request).await?;
    if arguments.quiet {
        table::line(moved.task_id.as_str());
    } else {
        let (name, pause) = (moved.name, moved.paused_ms);
        table::line(&format!("{name} runs on {}, after a pause of {pause} ms", arguments.node));
    }
    Ok(())
}
