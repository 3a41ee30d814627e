//! `gantry swarm join`

use super::settings::Addresses;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_api::swarm::JoinBody;
use gantry_endpoints::docker::{GetInfo, JoinSwarm};

/// Arguments of `gantry swarm join`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    addresses: Addresses,
    /// Availability of the node ("active", "pause", "drain")
    #[arg(long, default_value = "active")]
    availability: String,
    /// Token for entry into the swarm, or "-" to read it from standard input
    #[arg(long, default_value_t)]
    token: String,
    /// Address of a manager
    #[arg(value_name = "HOST:PORT")]
    remote: String,
}

/// Joins this node to a cluster.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let token = match arguments.token.as_str() {
        "-" => std::io::read_to_string(std::io::stdin()).map_err(Error::io("read the join token"))?,
        _ => arguments.token,
    };
    let body = JoinBody {
        join_token: token,
        listen_addr: arguments.addresses.listen_addr,
        advertise_addr: arguments.addresses.advertise_addr,
        data_path_addr: arguments.addresses.data_path_addr,
        remote_addrs: vec![arguments.remote],
        availability: arguments.availability,
    };
    context.client.call(JoinSwarm { body }).await?;
    let info = context.client.call(GetInfo {}).await?;
    let role = if info.swarm.control_available { "manager" } else { "worker" };
    table::line(&format!("This node joined a swarm as a {role}."));
    Ok(())
}
