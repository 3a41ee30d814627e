//! `gantry node ps`

use crate::command::{inspect, tasks};
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Arguments of `gantry node ps`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    view: tasks::View,
    /// Node names or IDs [default: the current node]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

/// Lists the tasks on the given nodes.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let names = if arguments.nodes.is_empty() { vec!["self".to_owned()] } else { arguments.nodes };
    let mut filters = Vec::new();
    for name in &names {
        let node = inspect::node(name, context).await?;
        filters.push(format!("node={}", node.id));
    }
    tasks::print(&arguments.view, filters, context).await
}
