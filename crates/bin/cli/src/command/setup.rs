//! `gantry setup`: opens a temporary HTTPS listener for the dashboard (docs/getting-started/browser.md).

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::internal::{CloseSetup, CreateDashboardLink, OpenSetup, SetupListener};
use std::net::IpAddr;

/// Arguments of `gantry setup`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// IP address of the server to listen on [default: all addresses]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Port to listen on [default: 9320]
    #[arg(long)]
    port: Option<u16>,
    /// Close the listener, and void its link
    #[arg(long, conflicts_with_all = ["address", "port"])]
    close: bool,
}

/// Opens or closes the listener.
pub async fn run(Arguments { address, port, close }: Arguments, context: &Context) -> Result<()> {
    if close {
        return context.client.call(CloseSetup {}).await;
    }
    ensure_cluster(context).await?;
    let request = OpenSetup { address: address.map(|it| it.to_string()), port: port.map(i64::from) };
    let SetupListener { address, fingerprint, token } = context.client.call(request).await?;
    let (purpose, fragment) = match token {
        Some(token) => ("to create the first administrator", format!("setup={token}")),
        None => (
            "within ten minutes to log in",
            format!("token={}", context.client.call(CreateDashboardLink {}).await?.token),
        ),
    };
    table::line(&format!(
        "Open this link {purpose}. It works once:\n\n  https://{address}/#{fragment}\n\n\
         If the server is behind NAT, use its public address instead. Your firewall must allow the port.\n\
         The browser will warn about the self-signed certificate. Continue only if its SHA-256 fingerprint is:\n\n  \
         {fingerprint}\n\n\
         The listener closes when an administrator opens the dashboard at its hostname, or after an hour."
    ));
    Ok(())
}
