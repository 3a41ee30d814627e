//! Adds the ports that this node publishes through the routing mesh to API responses about application
//! containers. Docker shows no ports for service containers, but Compose users expect each container to list
//! its published ports.

use crate::daemon::Daemon;
use gantry_api::config::PortBinding;
use gantry_api::container::{ContainerInspect, ContainerSummary, Port};
use gantry_compose::application::LABEL_PROJECT;
use gantry_engine::ContainerView;
use gantry_model::container::ContainerStatus;
use gantry_model::overlay::IngressPort;
use std::net::IpAddr;

/// Returns the routing mesh ports that forward to a running application container.
fn ports(daemon: &Daemon, container: &ContainerView) -> Vec<IngressPort> {
    let runs = container.state.status == ContainerStatus::Running;
    if !runs || !container.spec.program.labels.contains_key(LABEL_PROJECT) {
        return Vec::new();
    }
    let endpoints = container.network.networks.values().filter_map(|membership| membership.endpoint.as_ref());
    let addresses: Vec<IpAddr> =
        endpoints.flat_map(|endpoint| &endpoint.addresses).map(|address| address.ip.address()).collect();
    daemon.networks.mesh_ports(&addresses)
}

fn address(port: &IngressPort) -> String {
    port.host_ip.map_or_else(|| "0.0.0.0".to_owned(), |ip| ip.to_string())
}

/// Adds the routing mesh ports to a container list entry.
pub fn add_to_summary(daemon: &Daemon, container: &ContainerView, to: &mut ContainerSummary) {
    for port in ports(daemon, container) {
        let kind = port.protocol.to_string();
        // Drop the unpublished entry in case the image also exposes the port.
        to.ports
            .retain(|old| old.public_port.is_some() || old.private_port != port.target || old.r#type != kind);
        to.ports.push(Port {
            ip: address(&port),
            private_port: port.target,
            public_port: Some(port.published),
            r#type: kind,
        });
    }
}

/// Adds the routing mesh ports to an inspect response. Each port appears both in the requested bindings
/// (`HostConfig.PortBindings`) and in the actual bindings (`NetworkSettings.Ports`).
pub fn add_to_inspection(daemon: &Daemon, container: &ContainerView, to: &mut ContainerInspect) {
    for port in ports(daemon, container) {
        let binding = PortBinding { host_ip: address(&port), host_port: port.published.to_string() };
        let key = format!("{}/{}", port.target, port.protocol);
        for all in [&mut to.host_config.port_bindings, &mut to.network_settings.ports] {
            all.entry(key.clone()).or_default().get_or_insert_default().push(binding.clone());
        }
    }
}
