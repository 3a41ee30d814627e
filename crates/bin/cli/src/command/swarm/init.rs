//! `gantry swarm init`

use crate::command::swarm::join_token;
use crate::command::swarm::settings::{Addresses, Settings};
use crate::command::swarm::store::{Access, STORE_KEY_HINT};
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_api::swarm::InitBody;
use gantry_endpoints::docker::{GetUnlockKey, InitSwarm};
use gantry_model::node::NodeRole;
use gantry_model::swarm::SwarmSpec;

/// Arguments of `gantry swarm init`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    addresses: Addresses,
    /// Availability of the node ("active", "pause", "drain")
    #[arg(long, default_value = "active")]
    availability: String,
    /// Port number to use for data path traffic (1024 - 49151)
    #[arg(long, default_value_t)]
    data_path_port: u32,
    /// Default address pool in CIDR format
    #[arg(long)]
    default_addr_pool: Vec<String>,
    /// Default address pool subnet mask length
    #[arg(long, default_value_t = 24)]
    default_addr_pool_mask_length: u32,
    /// Encrypt all traffic between nodes with WireGuard
    #[arg(long)]
    encrypt: bool,
    /// Force create a new cluster from current state
    #[arg(long)]
    force_new_cluster: bool,
    /// State store: "embedded" (default) or etcd://HOST:PORT,…[/PREFIX]
    #[arg(long)]
    store: Option<String>,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    settings: Settings,
}

/// Initializes a cluster with this node as its first manager.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut spec = SwarmSpec { name: "default".to_owned(), ..SwarmSpec::default() };
    arguments.settings.apply(&mut spec)?;
    let is_locked = spec.encryption_config.auto_lock_managers;
    let body = InitBody {
        listen_addr: arguments.addresses.listen_addr,
        advertise_addr: arguments.addresses.advertise_addr,
        data_path_addr: arguments.addresses.data_path_addr,
        data_path_port: arguments.data_path_port,
        default_addr_pool: arguments.default_addr_pool,
        subnet_size: arguments.default_addr_pool_mask_length,
        force_new_cluster: arguments.force_new_cluster,
        availability: arguments.availability,
        encrypt: arguments.encrypt,
        store: arguments.access.to_option(arguments.store.as_deref())?.unwrap_or_default(),
        spec,
        ..InitBody::default()
    };
    let is_etcd = arguments.store.is_some_and(|url| url != "embedded");
    let node = context.client.call(InitSwarm { body }).await?;
    table::line(&format!("Swarm initialized: current node ({node}) is now a manager.\n"));
    table::line("To add a worker to this swarm, run the following command:\n");
    table::line(&format!("    {}\n", join_token::command(context, NodeRole::Worker).await?));
    table::line(
        "To add a manager to this swarm, run 'gantry swarm join-token manager' and follow the \
         instructions.\n",
    );
    if is_etcd {
        table::line(&format!("{STORE_KEY_HINT} the state in etcd.\n"));
    }
    if is_locked {
        super::unlock_key::explain(&context.client.call(GetUnlockKey {}).await?.unlock_key);
    }
    Ok(())
}
