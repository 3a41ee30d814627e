//! `gantry port`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::InspectContainer;

/// Arguments of `gantry port`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Container name or ID
    container: String,
    /// Container port, with an optional protocol
    #[arg(value_name = "PRIVATE_PORT[/PROTO]")]
    port: Option<String>,
}

/// Prints a container's port mappings.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let container =
        context.client.call(InspectContainer { id: arguments.container.clone(), size: false }).await?;
    let wanted =
        arguments.port.as_ref().map(|p| if p.contains('/') { p.clone() } else { format!("{p}/tcp") });
    let mut found = false;
    for (port, bindings) in &container.network_settings.ports {
        if wanted.as_deref().is_some_and(|wanted| wanted != port) {
            continue;
        }
        for binding in bindings.iter().flatten() {
            found = true;
            let ip = &binding.host_ip;
            let ip = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
            let address = format!("{ip}:{}", binding.host_port);
            let text = if wanted.is_some() { address } else { format!("{port} -> {address}") };
            table::line(&text);
        }
    }
    match wanted {
        Some(port) if !found => Err(Error::NoPort { port, container: arguments.container }),
        _ => Ok(()),
    }
}
