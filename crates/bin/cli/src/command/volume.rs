//! `gantry volume …`

pub mod bind;
pub mod create;
pub mod list;
pub mod mv;
pub mod snapshot;
pub mod standby;
pub mod update;

use crate::command::each::call_each;
use crate::command::{inspect, prune};
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_endpoints::docker::{GetInfo, RemoveVolume};
use gantry_endpoints::resources::ListBoundVolumes;

/// Subcommands of `gantry volume`.
#[derive(Debug, Subcommand)]
pub enum Volume {
    /// Reassign a volume and its services to another node without copying data
    Bind(bind::Arguments),
    /// Create a copy-on-write clone of a btrfs volume
    Clone(snapshot::CloneArguments),
    /// Create a volume
    Create(Box<create::Arguments>),
    /// Display detailed information on one or more volumes
    Inspect(inspect::KindArgs),
    /// List volumes
    #[command(visible_alias = "list")]
    Ls(list::Arguments),
    /// Move a volume to another node, with its data and its services
    Move(mv::Arguments),
    /// Replace a volume on a lost node with its standby copy
    Promote(standby::PromoteArguments),
    /// Remove unused local volumes
    Prune(prune::WithAll),
    /// Grow a btrfs volume
    Resize(snapshot::ResizeArguments),
    /// Remove one or more volumes
    #[command(visible_alias = "remove")]
    Rm {
        /// Force the removal of one or more volumes
        #[arg(short, long)]
        force: bool,
        /// Volume names
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
    },
    /// Manage the snapshots of a btrfs volume
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Manage the standby copies of btrfs volumes
    #[command(subcommand)]
    Standby(standby::Standby),
    /// Update a cluster volume
    Update(update::Arguments),
}

impl Volume {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Volume::Bind(arguments) => bind::run(arguments, context).await,
            Volume::Clone(arguments) => snapshot::clone(arguments, context).await,
            Volume::Resize(arguments) => snapshot::resize(arguments, context).await,
            Volume::Snapshot(command) => command.run(context).await,
            Volume::Standby(command) => command.run(context).await,
            Volume::Promote(arguments) => standby::promote(arguments, context).await,
            Volume::Create(arguments) => create::run(*arguments, context).await,
            Volume::Inspect(arguments) => inspect::typed(arguments, inspect::Kind::Volume, context).await,
            Volume::Ls(arguments) => list::run(arguments, context).await,
            Volume::Move(arguments) => mv::run(arguments, context).await,
            Volume::Prune(arguments) => prune::volumes(arguments, context).await,
            Volume::Rm { force, volumes } => {
                call_each(&volumes, |name| RemoveVolume { name, force }, context).await
            }
            Volume::Update(arguments) => update::run(arguments, context).await,
        }
    }
}

/// If a volume is bound to a node other than the one the client is connected to, returns that node's
/// hostname. Returns `None` if the daemon cannot look up the binding, for example because the daemon runs on
/// a worker.
async fn bound_elsewhere(name: &str, context: &Context) -> Option<String> {
    let volumes = context.client.call(ListBoundVolumes {}).await.ok()?;
    let node_id = volumes.into_iter().find(|volume| volume.name == name)?.node_id;
    let info = context.client.call(GetInfo {}).await.ok()?;
    // A standalone node reports an empty ID.
    if ["", node_id.as_str()].contains(&info.swarm.node_id.as_str()) {
        return None;
    }
    Some(mv::hostname(node_id.as_str(), context).await)
}
