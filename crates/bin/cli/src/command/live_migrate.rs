//! `gantry live-migrate`

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::applications::MoveTask;

/// Arguments of `gantry live-migrate`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Maximum time that the task may stay frozen. If the migration takes longer, the task resumes on its
    /// original node
    #[arg(long, default_value = "1m", value_name = "DURATION")]
    timeout: String,
    /// Only display the new task ID
    #[arg(short, long)]
    quiet: bool,
    /// Task ID, SERVICE.NUMBER, or the name of a service with a single task
    task: String,
    /// Destination node
    node: String,
}

/// Migrates the task and waits until it is running on the destination node.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let request = MoveTask { id: arguments.task, node: arguments.node.clone(), timeout: arguments.timeout };
    let moved = context.client.call(request).await?;
    if arguments.quiet {
        table::line(moved.task_id.as_str());
    } else {
        let (name, pause) = (moved.name, moved.paused_ms);
        table::line(&format!("{name} is now running on {} (paused for {pause} ms)", arguments.node));
    }
    Ok(())
}
