//! `gantry network connect`

use crate::context::Context;
use crate::error::Result;
use crate::syntax;
use crate::syntax::network::NetworkOption;
use clap::Args;
use gantry_api::container::ConnectBody;
use gantry_endpoints::docker::ConnectNetwork;

/// Arguments of `gantry network connect`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Add network-scoped alias for the container
    #[arg(long)]
    alias: Vec<String>,
    /// Driver options for the network
    #[arg(long)]
    driver_opt: Vec<String>,
    /// Highest gw-priority provides the default gateway
    #[arg(long, default_value_t, allow_hyphen_values = true)]
    gw_priority: i64,
    /// IPv4 address (e.g., "172.30.100.104")
    #[arg(long, default_value_t)]
    ip: String,
    /// IPv6 address (e.g., "2001:db8::33")
    #[arg(long, default_value_t)]
    ip6: String,
    /// Add link to another container
    #[arg(long)]
    link: Vec<String>,
    /// Add a link-local address for the container
    #[arg(long)]
    link_local_ip: Vec<String>,
    /// Network name or ID
    network: String,
    /// Container name or ID
    container: String,
}

/// Connects a container to a network.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let option = NetworkOption {
        target: arguments.network.clone(),
        aliases: arguments.alias,
        ip: arguments.ip,
        ip6: arguments.ip6,
        links: arguments.link,
        link_local: arguments.link_local_ip,
        driver_opts: syntax::strict_map("--driver-opt", &arguments.driver_opt)?,
        gateway_priority: arguments.gw_priority,
        mac: String::new(),
    };
    let body = ConnectBody {
        container: arguments.container,
        endpoint_config: Some(option.endpoint()),
        force: false,
    };
    context.client.call(ConnectNetwork { id: arguments.network, body }).await
}
