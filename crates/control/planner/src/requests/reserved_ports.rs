//! The ports that services may not publish, because the cluster, a daemon or HTTP ingress needs them.
//!
//! The ports of other host processes change too quickly for the cluster state. Each node protects those
//! itself, by leaving a port that is in use out of its routing mesh.

use crate::constraint::Constraints;
use crate::error::ValidationError;
use crate::state::State;
use gantry_model::http_ingress::{application, uses_http_ingress};
use gantry_model::node::Node;
use gantry_model::overlay::Transport;
use gantry_model::ports::{CLUSTER, FORMATION, PROBE, RELAY, SETUP, VXLAN, WAKE, WIREGUARD};
use gantry_model::service::{PortConfig, PublishMode, ServiceSpec};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Checks that a service with this spec may start to publish `port`.
///
/// # Errors
///
/// Fails if the cluster or a node's daemon uses the port, or if HTTP ingress needs it for the dashboard
/// or the routes of another application.
pub fn check(state: &State, spec: &ServiceSpec, port: &PortConfig) -> Result<(), ValidationError> {
    let refuse = |reason: String| {
        let (number, protocol) = (port.published_port, port.protocol);
        Err(ValidationError::Precondition(format!("cannot publish port {number}/{protocol}: {reason}")))
    };
    if let Some(purpose) = cluster_purpose(state, port) {
        return refuse(format!("the cluster uses it for {purpose}. Publish another port"));
    }
    // A host-mode port is bound only where a task runs.
    let constraints = Constraints::from_placement(&spec.task_template.placement).ok();
    let constraints = constraints.filter(|_| port.publish_mode == PublishMode::Host);
    let listening = |listeners: fn(&Node) -> &[SocketAddr]| {
        state.nodes().iter().find(|node| {
            listeners(node).iter().any(|listener| takes(port, *listener))
                && constraints.as_ref().is_none_or(|constraints| constraints.met_by(node))
        })
    };
    if let Some(node) = listening(|node| &node.description.engine.listeners) {
        let node = &node.description.hostname;
        return refuse(format!("the daemon of node {node} listens on it. Publish another port"));
    }
    if listening(|node| &node.description.engine.http_ingress_listeners).is_none() {
        return Ok(());
    }
    let config = state.ingress_config().unwrap_or_default();
    if let Some(host) = config.dashboard.hostnames.first() {
        return refuse(format!(
            "HTTP ingress listens on it for the dashboard at {host}. Publish another port, or give the service \
             a hostname instead"
        ));
    }
    // With the port, a service could get its own certificate, and read the sessions that browsers keep.
    if let Some(host) = config.dashboard.reserved.first() {
        return refuse(format!(
            "HTTP ingress listens on it for {host}, a former hostname of the dashboard. Publish another port, or \
             run `gantry ingress update --dashboard-release {host}`"
        ));
    }
    if others_have_routes(state, spec) {
        return refuse(
            "HTTP ingress listens on it for the routes of services outside this application (see `gantry \
             service hosts`). Publish another port, or start the daemons with --http-ingress-listen=off and \
             --http-ingress-tls-listen=off"
                .to_owned(),
        );
    }
    Ok(())
}

/// Returns a service that publishes a port of HTTP ingress, and that port.
pub fn ingress_port_in_use(state: &State) -> Option<(&str, u16)> {
    let listeners = BTreeSet::from_iter(
        state.nodes().iter().flat_map(|it| &it.description.engine.http_ingress_listeners),
    );
    state.persistent_services().find_map(|service| {
        let port = service.spec.ports().iter().find(|port| listeners.iter().any(|it| takes(port, **it)))?;
        Some((service.spec.name.as_str(), port.published_port))
    })
}

/// Returns what the cluster uses a port for. These ports are reserved on a single node too, which may become
/// a cluster.
fn cluster_purpose(state: &State, port: &PortConfig) -> Option<&'static str> {
    let chosen = state.cluster().and_then(|record| u16::try_from(record.cluster.data_path_port).ok());
    let vxlan = chosen.filter(|port| *port != 0).unwrap_or(VXLAN);
    match (port.protocol, port.published_port) {
        (Transport::Tcp, CLUSTER | FORMATION) => Some("cluster management"),
        (Transport::Tcp, RELAY) => Some("HTTP requests between nodes"),
        (Transport::Tcp, SETUP) => Some("`gantry setup`"),
        (Transport::Tcp, WAKE) => Some("services that are scaled to zero"),
        (Transport::Udp, PROBE) => Some("connectivity probes"),
        (Transport::Udp, WIREGUARD) => Some("WireGuard"),
        (Transport::Udp, number) if number == vxlan => Some("VXLAN tunnels"),
        _ => None,
    }
}

/// Returns whether `port` would get connections that are meant for a TCP listener.
fn takes(port: &PortConfig, listener: SocketAddr) -> bool {
    (port.protocol, port.published_port) == (Transport::Tcp, listener.port())
        && (listener.ip().is_unspecified() || port.host_ip.is_none_or(|ip| ip == listener.ip()))
}

/// Returns whether a service outside the application of `spec` has routes. An application may bring its own
/// proxy for its own routes.
fn others_have_routes(state: &State, spec: &ServiceSpec) -> bool {
    let own = application(&spec.labels);
    let is_own =
        |other: &ServiceSpec| other.name == spec.name || !own.is_empty() && application(&other.labels) == own;
    state.persistent_services().any(|other| !is_own(&other.spec) && uses_http_ingress(&other.spec))
}
