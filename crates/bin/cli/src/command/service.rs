//! `gantry service …`

pub mod converge;
pub mod create;
pub mod exec;
pub mod files;
pub mod hosts;
pub mod inspect;
pub mod list;
pub mod log_search;
pub mod logs;
pub mod ps;
pub mod rebalance;
pub mod resolve;
pub mod rollout;
pub mod scale;
pub mod settings;
pub mod update;

use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_endpoints::docker::RemoveService;

/// Subcommands of `gantry service`.
#[derive(Debug, Subcommand)]
pub enum Service {
    /// Abort a blue-green or canary update and keep the old version
    Abort(rollout::Arguments),
    /// Create a new service
    Create(Box<create::Arguments>),
    /// Execute a command in a service's container on any node
    Exec(exec::Arguments),
    /// List the hostnames routed to services
    Hosts(hosts::Arguments),
    /// Display detailed information on one or more services
    Inspect(crate::command::inspect::KindArgs),
    /// Fetch the logs of a service or task
    Logs(logs::Arguments),
    /// List services
    #[command(visible_alias = "list")]
    Ls(super::settings::FilteredListing),
    /// Promote the new version of a blue-green or canary update
    Promote(rollout::Arguments),
    /// List the tasks of one or more services
    Ps(ps::Arguments),
    /// Spread the tasks of stateless services evenly over the nodes
    Rebalance(rebalance::Arguments),
    /// Remove one or more services
    #[command(visible_alias = "remove")]
    Rm {
        /// Service names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Revert changes to a service's configuration
    Rollback(rollout::Arguments),
    /// Scale one or multiple replicated services
    Scale(scale::Arguments),
    /// Update a service
    Update(Box<update::Arguments>),
}

impl Service {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Service::Abort(arguments) => rollout::abort(arguments, context).await,
            Service::Create(arguments) => create::run(*arguments, context).await,
            Service::Exec(arguments) => exec::run(arguments, context).await,
            Service::Hosts(arguments) => hosts::run(arguments, context).await,
            Service::Inspect(arguments) => inspect::run(arguments, context).await,
            Service::Logs(arguments) => logs::run(arguments, context).await,
            Service::Ls(arguments) => list::run(arguments, context).await,
            Service::Promote(arguments) => rollout::promote(arguments, context).await,
            Service::Ps(arguments) => ps::run(arguments, context).await,
            Service::Rebalance(arguments) => rebalance::run(arguments, context).await,
            Service::Rm { services } => call_each(&services, |id| RemoveService { id }, context).await,
            Service::Rollback(arguments) => rollout::rollback(arguments, context).await,
            Service::Scale(arguments) => scale::run(arguments, context).await,
            Service::Update(arguments) => update::run(*arguments, context).await,
        }
    }
}
