//! `gantry container`: manages containers.

pub mod attach;
pub mod commit;
pub mod cp;
pub mod create;
pub mod exec;
pub mod export;
pub mod logs;
pub mod port;
pub mod ps;
pub mod rm;
pub mod run;
pub mod settings;
pub mod start;
pub mod stats;
pub mod top;
pub mod update;

use crate::command::each::{call_each, each};
use crate::command::{inspect, prune};
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::{Args, Subcommand};
use gantry_endpoints::docker::{
    ContainerChanges, KillContainer, PauseContainer, RenameContainer, RestartContainer, StopContainer,
    UnpauseContainer,
};

/// Subcommands of `gantry container`.
#[derive(Debug, Subcommand)]
#[command(next_display_order = None)]
pub enum Container {
    #[command(flatten)]
    Shortcut(Shortcut),
    /// Create a new container
    #[command(override_usage = "gantry container create [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Create(create::Arguments),
    /// Display detailed information on one or more containers
    Inspect(inspect::KindArgs),
    /// List containers
    #[command(visible_aliases = ["list", "ps"])]
    Ls(ps::Arguments),
    /// Remove all stopped containers
    Prune(prune::Common),
    /// Remove one or more containers
    #[command(visible_alias = "remove")]
    Rm(rm::Arguments),
    /// Create and run a new container from an image
    #[command(override_usage = "gantry container run [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Run(run::Arguments),
}

impl Container {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Container::Shortcut(command) => command.run(context).await,
            Container::Create(arguments) => create::run(arguments, context).await,
            Container::Inspect(arguments) => {
                inspect::typed(arguments, inspect::Kind::Container, context).await
            }
            Container::Ls(arguments) => ps::run(arguments, context).await,
            Container::Prune(arguments) => prune::containers(arguments, context).await,
            Container::Rm(arguments) => rm::run(arguments, context).await,
            Container::Run(arguments) => run::run(arguments, context).await,
        }
    }
}

/// The subcommands that are also top-level commands, with the same name.
#[derive(Debug, Subcommand)]
pub enum Shortcut {
    /// Attach local standard input, output, and error streams to a running container
    Attach(attach::Arguments),
    /// Create a new image from a container's changes
    Commit(commit::Arguments),
    /// Copy files and directories between a container and the local filesystem
    Cp(cp::Arguments),
    /// Inspect changes to files or directories on a container's filesystem
    Diff {
        /// Container name or ID
        container: String,
    },
    /// Execute a command in a running container
    Exec(exec::Arguments),
    /// Export a container's filesystem as a tar archive
    Export(export::Arguments),
    /// Kill one or more running containers
    Kill {
        /// Signal to send to the container
        #[arg(short, long)]
        signal: Option<String>,
        /// Container names or IDs
        #[arg(required = true, value_name = "CONTAINER")]
        containers: Vec<String>,
    },
    /// Fetch the logs of a container
    Logs(logs::Arguments),
    /// Pause all processes within one or more containers
    Pause(Names),
    /// List port mappings or a specific mapping for the container
    Port(port::Arguments),
    /// Rename a container
    Rename {
        /// Container name or ID
        container: String,
        /// New name
        new_name: String,
    },
    /// Restart one or more containers
    Restart(Stop),
    /// Start one or more stopped containers
    Start(start::Arguments),
    /// Display a live stream of container(s) resource usage statistics
    Stats(stats::Arguments),
    /// Stop one or more running containers
    Stop(Stop),
    /// Display the running processes of a container
    Top(top::Arguments),
    /// Unpause all processes within one or more containers
    Unpause(Names),
    /// Update configuration of one or more containers
    Update(update::Arguments),
    /// Block until one or more containers stop, then print their exit codes
    Wait(Names),
}

/// The operands of a command that has no flags.
#[derive(Debug, Args)]
pub struct Names {
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Arguments of `gantry stop` and `gantry restart`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Signal to send to the container
    #[arg(short, long)]
    signal: Option<String>,
    /// Seconds to wait before killing the container
    #[arg(short, long, visible_alias = "time", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

impl Shortcut {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Attach(arguments) => attach::run(arguments, context).await,
            Self::Commit(arguments) => commit::run(arguments, context).await,
            Self::Cp(arguments) => cp::run(arguments, context).await,
            Self::Diff { container: id } => {
                for change in context.client.call(ContainerChanges { id }).await?.unwrap_or_default() {
                    let kind = ["C", "A", "D"].get(usize::from(change.kind)).unwrap_or(&"?");
                    table::line(&format!("{kind} {}", change.path));
                }
                Ok(())
            }
            Self::Exec(arguments) => exec::run(arguments, context).await,
            Self::Export(arguments) => export::run(arguments, context).await,
            Self::Kill { signal, containers } => {
                call_each(&containers, |id| KillContainer { id, signal: signal.clone() }, context).await
            }
            Self::Logs(arguments) => logs::run(arguments, context).await,
            Self::Pause(it) => call_each(&it.containers, |id| PauseContainer { id }, context).await,
            Self::Port(arguments) => port::run(arguments, context).await,
            Self::Rename { container: id, new_name: name } => {
                context.client.call(RenameContainer { id, name }).await
            }
            Self::Restart(Stop { timeout, signal, containers }) => {
                call_each(&containers, |id| RestartContainer { id, timeout, signal: signal.clone() }, context)
                    .await
            }
            Self::Start(arguments) => start::run(arguments, context).await,
            Self::Stats(arguments) => stats::run(arguments, context).await,
            Self::Stop(Stop { timeout, signal, containers }) => {
                call_each(&containers, |id| StopContainer { id, timeout, signal: signal.clone() }, context)
                    .await
            }
            Self::Top(arguments) => top::run(arguments, context).await,
            Self::Unpause(it) => call_each(&it.containers, |id| UnpauseContainer { id }, context).await,
            Self::Update(arguments) => update::run(arguments, context).await,
            Self::Wait(it) => {
                let wait =
                    async |id: &str| Ok(Some(run::begin_wait(id, None, context).await?.await?.to_string()));
                each(&it.containers, wait).await
            }
        }
    }
}
