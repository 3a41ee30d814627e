//! `gantry network …`

pub mod connect;
pub mod create;
pub mod list;

use crate::command::each::each;
use crate::command::{inspect, prune};
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_api::container::ConnectBody;
use gantry_endpoints::docker::{DisconnectNetwork, RemoveNetwork};

/// Subcommands of `gantry network`.
#[derive(Debug, Subcommand)]
pub enum Network {
    /// Connect a container to a network
    Connect(connect::Arguments),
    /// Create a network
    Create(create::Arguments),
    /// Disconnect a container from a network
    Disconnect {
        /// Force the container to disconnect from a network
        #[arg(short, long)]
        force: bool,
        /// Network name or ID
        network: String,
        /// Container name or ID
        container: String,
    },
    /// Display detailed information on one or more networks
    Inspect(inspect::KindArgs),
    /// List networks
    #[command(visible_alias = "list")]
    #[command(mut_arg("filter", |arg| arg.help("Filter output, as in driver=bridge")))]
    Ls(super::settings::TruncatedListing),
    /// Remove all unused networks
    Prune(prune::Common),
    /// Remove one or more networks
    #[command(visible_alias = "remove")]
    Rm {
        /// Do not error if the network does not exist
        #[arg(short, long)]
        force: bool,
        /// Network names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
}

impl Network {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Network::Connect(arguments) => connect::run(arguments, context).await,
            Network::Create(arguments) => create::run(arguments, context).await,
            Network::Disconnect { force, network, container } => {
                let body = ConnectBody { container, endpoint_config: None, force };
                context.client.call(DisconnectNetwork { id: network, body }).await
            }
            Network::Inspect(arguments) => inspect::typed(arguments, inspect::Kind::Network, context).await,
            Network::Ls(arguments) => list::run(arguments, context).await,
            Network::Prune(arguments) => prune::networks(arguments, context).await,
            Network::Rm { force, networks } => {
                let remove =
                    async |name: &str| match context.client.call(RemoveNetwork { id: name.into() }).await {
                        Err(error) if force && error.is_not_found() => Ok(None),
                        result => result.map(|()| Some(name.to_owned())),
                    };
                each(&networks, remove).await
            }
        }
    }
}
