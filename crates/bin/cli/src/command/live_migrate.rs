//! `gantry live-migrate`

use crate::client::{Call, Query, segment};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use serde_json::Value;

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
    let query = Query::new().set("node", &arguments.node).set("timeout", &arguments.timeout);
    let call = Call::post(format!("/gantry/tasks/{}/move", segment(&arguments.task))).query(query);
    let moved: Value = context.client.json(call).await?;
    if arguments.quiet {
        table::line(moved.text("TaskID"));
    } else {
        let (name, pause) = (moved.text("Name"), moved.int("PausedMs"));
        table::line(&format!("{name} runs on {}, after a pause of {pause} ms", arguments.node));
    }
    Ok(())
}
