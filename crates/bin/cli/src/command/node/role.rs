//! `gantry node promote` and `gantry node demote`

use crate::command::each::each;
use crate::command::node::update::change;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_model::node::NodeRole;

/// Arguments of `gantry node promote` and `gantry node demote`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Node names or IDs
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

/// Sets the role of each node.
pub async fn run(arguments: Arguments, role: NodeRole, context: &Context) -> Result<()> {
    each(&arguments.nodes, async |name| {
        let mut had = false;
        change(name, context, |spec| {
            had = std::mem::replace(&mut spec.role, role) == role;
            Ok(())
        })
        .await?;
        let text = match (role, had) {
            (NodeRole::Manager, true) => format!("Node {name} is already a manager."),
            (NodeRole::Worker, true) => format!("Node {name} is already a worker."),
            (NodeRole::Manager, false) => format!("Node {name} promoted to a manager in the swarm."),
            (NodeRole::Worker, false) => format!("Manager {name} demoted in the swarm."),
        };
        Ok(Some(text))
    })
    .await
}
