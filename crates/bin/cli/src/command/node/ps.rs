//! `gantry node ps`

use crate::command::inspect::{Kind, object};
use crate::command::tasks;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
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
        let node = object(Kind::Node, name, false, context).await?;
        filters.push(format!("node={}", node.text("ID")));
    }
    tasks::print(&arguments.view, filters, context).await
}
