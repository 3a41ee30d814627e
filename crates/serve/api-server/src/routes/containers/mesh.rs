//! The ports of the routing mesh at which this node answers for an application's containers. Docker shows none for
//! containers of services, but whoever runs an application looks for them there.

use crate::daemon::Daemon;
use gantry_api::config::PortBinding;
use gantry_api::container::{ContainerInspect, ContainerSummary, Port};
use gantry_compose::application::LABEL_PROJECT;
use gantry_engine::ContainerView;
use gantry_model::container::ContainerStatus;
use gantry_model::overlay::IngressPort;
use std::net::IpAddr;

/// The ports that lead to a container.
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

/// Adds them to a line of a list.
pub fn add_to_summary(daemon: &Daemon, container: &ContainerView, to: &mut ContainerSummary) {
    for port in ports(daemon, container) {
        let kind = port.protocol.to_string();
        // The image may have exposed it.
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

/// Adds them to an inspection, as what was asked for and as what is.
pub fn add_to_inspection(daemon: &Daemon, container: &ContainerView, to: &mut ContainerInspect) {
    for port in ports(daemon, container) {
        let binding = PortBinding { host_ip: address(&port), host_port: port.published.to_string() };
        let key = format!("{}/{}", port.target, port.protocol);
        for all in [&mut to.host_config.port_bindings, &mut to.network_settings.ports] {
            all.entry(key.clone()).or_default().get_or_insert_default().push(binding.clone());
        }
    }
}
