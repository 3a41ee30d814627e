//! Reports the URLs and published ports of an application.

use super::project::{self, key};
use crate::context::Context;
use crate::error::Result;
use gantry_client::host::Host;
use gantry_endpoints::applications::{IngressRoute, ListRoutes};
use gantry_endpoints::docker::GetInfo;
use gantry_model::service::{PortConfig, PublishMode, Service};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

fn is_of_host(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Host
}

/// Returns the hostname or IP address at which the user can reach this node, formatted for use in a URL.
pub async fn host(context: &Context) -> Result<String> {
    let info = context.client.call(GetInfo {}).await?;
    // A user who pushes over SSH reaches this node at the connection's server address.
    let called = std::env::var("SSH_CONNECTION").unwrap_or_default();
    let called = called.split(' ').nth(2).filter(|address| !address.is_empty());
    let known = Some(info.swarm.node_addr.as_str()).filter(|address| !address.is_empty());
    let dialed = match context.client.host() {
        Host::Ssh(ssh) => ssh.hostname(),
        Host::Tcp { name, .. } => name,
        Host::Unix(_) => called.unwrap_or("localhost"),
    };
    Ok(bracketed(known.unwrap_or(dialed)))
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// An application's services, and where users reach them.
#[derive(Default)]
pub struct Addresses {
    /// The deployed services.
    pub services: Vec<Service>,
    host: String,
    routes: Vec<IngressRoute>,
}

impl Addresses {
    /// Fetches the services and routes. Gives containers their start period to open the ports of the routes.
    pub async fn read(name: &str, context: &Context) -> Result<Self> {
        let routes = context.client.call(ListRoutes {});
        let (services, host, mut routes) =
            tokio::try_join!(project::services(name, context), host(context), routes)?;
        let is_own = |route: &IngressRoute| services.iter().any(|it| it.spec.name == route.service);
        let left = |routes: &[IngressRoute]| {
            routes.iter().filter(|it| is_own(it)).filter_map(|it| it.start_period_left).max().unwrap_or(0)
        };
        if left(&routes) > 0 {
            context.progress(format!("waiting for {name} to accept connections"));
            let mut watch = context.client.watch(ListRoutes {});
            // A task that restarts gets a new start period, but a crash loop must not hold the command.
            let limit = Instant::now() + 2 * Duration::from_secs(left(&routes));
            while left(&routes) > 0
                && let deadline = limit.min(Instant::now() + Duration::from_secs(left(&routes)))
                && let Ok(next) = timeout_at(deadline, watch.next()).await
            {
                routes = next?;
            }
        }
        for route in routes.iter().filter(|it| is_own(it) && it.start_period_left.is_some()) {
            context.warn(format!("{} does not answer at {}: {}", route.service, route.route, route.trouble));
        }
        routes.retain(|route| route.start_period_left.is_none());
        Ok(Self { services, host, routes })
    }

    /// Reports the URLs of the routes, and then the published addresses.
    pub fn report(&self, context: &Context) {
        for service in &self.services {
            let own = self.routes.iter().filter(|route| route.service == service.spec.name);
            let urls: BTreeSet<&str> = own.flat_map(|route| &route.urls).map(String::as_str).collect();
            if !urls.is_empty() {
                context.notice(format!(
                    "{} is available at {}",
                    key(service),
                    Vec::from_iter(urls).join(", ")
                ));
            }
        }
        for service in &self.services {
            if let Some(text) = addresses(&service.endpoint.ports, &self.host) {
                context.notice(format!("{} is available at {text}", key(service)));
            }
        }
    }
}

/// Summarizes the addresses of published ports, or returns `None` if there are none.
fn addresses(ports: &[PortConfig], host: &str) -> Option<String> {
    /// Maximum number of ports in the summary. A service may publish thousands of ports.
    const MAX_LISTED_PORTS: usize = 4;
    let address = |port: &PortConfig| {
        let own = port.host_ip.filter(|address| !address.is_unspecified());
        let host = own.map_or_else(|| host.to_owned(), |address| bracketed(&address.to_string()));
        let number = format!("{}/{}", port.published_port, port.protocol);
        match (number.trim_end_matches("/tcp"), own) {
            (number, None) if is_of_host(port) => format!("port {number} of its node"),
            (number, _) => format!("{host}:{number}"),
        }
    };
    let all: Vec<String> = ports.iter().filter(|port| port.published_port != 0).map(address).collect();
    match all.len() {
        0 => None,
        1..=MAX_LISTED_PORTS => Some(all.join(", ")),
        count => {
            Some(format!("{} and {} more", all[..MAX_LISTED_PORTS].join(", "), count - MAX_LISTED_PORTS))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::overlay::Transport;

    fn port(published_port: u16) -> PortConfig {
        PortConfig { published_port, target_port: 80, ..PortConfig::default() }
    }

    #[test]
    fn many_addresses_are_counted() {
        let local = PortConfig { host_ip: "::1".parse().ok(), protocol: Transport::Udp, ..port(53) };
        assert_eq!(addresses(&[port(80), port(0), local], "here").unwrap(), "here:80, [::1]:53/udp");
        let many: Vec<PortConfig> = (1..=6).map(port).collect();
        assert_eq!(addresses(&many, "h").unwrap(), "h:1, h:2, h:3, h:4 and 2 more");
    }
}
