//! `gantry node …`

pub mod add;
pub mod inspect;
pub mod list;
pub mod pool;
pub mod ps;
pub mod role;
pub mod update;

use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_endpoints::docker::RemoveNode;
use gantry_model::node::NodeRole;

/// Subcommands of `gantry node`.
#[derive(Debug, Subcommand)]
pub enum Node {
    /// Install Gantry on machines over SSH, and join them to the cluster
    Add(add::Arguments),
    /// Demote one or more nodes from manager in the swarm
    Demote(role::Arguments),
    /// Display detailed information on one or more nodes
    Inspect(crate::command::inspect::KindArgs),
    /// List nodes in the swarm
    #[command(visible_alias = "list")]
    Ls(super::settings::FilteredListing),
    /// Manage node pools, which create and delete machines
    #[command(subcommand)]
    Pool(Box<pool::Pool>),
    /// Promote one or more nodes to manager in the swarm
    Promote(role::Arguments),
    /// List tasks running on one or more nodes, defaults to current node
    Ps(ps::Arguments),
    /// Remove one or more nodes from the swarm
    #[command(visible_alias = "remove")]
    Rm {
        /// Force remove a node from the swarm
        #[arg(short, long)]
        force: bool,
        /// Node names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Update a node
    Update(update::Arguments),
}

impl Node {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Node::Add(arguments) => add::run(arguments, context).await,
            Node::Pool(command) => command.run(context).await,
            Node::Demote(arguments) => role::run(arguments, NodeRole::Worker, context).await,
            Node::Inspect(arguments) => inspect::run(arguments, context).await,
            Node::Ls(arguments) => list::run(arguments, context).await,
            Node::Promote(arguments) => role::run(arguments, NodeRole::Manager, context).await,
            Node::Ps(arguments) => ps::run(arguments, context).await,
            Node::Rm { force, nodes } => call_each(&nodes, |id| RemoveNode { id, force }, context).await,
            Node::Update(arguments) => update::run(arguments, context).await,
        }
    }
}
