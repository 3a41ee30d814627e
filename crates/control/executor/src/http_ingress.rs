//! Converts the HTTP ingress configuration from the managers into the local reverse proxy's desired state.

use gantry_cluster::{HttpIngressUpdate, NodeStream};
use gantry_model::http_ingress::{CHALLENGE_HOST_LABEL, CHALLENGE_LABEL};
use gantry_model::overlay::{IpFamily, OverlayState, Transport};
use gantry_model::secret::{Config, DataSpec};
use gantry_router::http_ingress::{DesiredRouterState, HttpIngress};
use gantry_router::protocol::{Challenge, NodeConfig};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::UnixStream;

/// Updates the services, their configuration, certificates and ACME challenges.
pub fn learn(ingress: &HttpIngress, update: HttpIngressUpdate) {
    let text = |data: &DataSpec| String::from_utf8(data.content()?).ok();
    let challenge = |config: &Config| {
        let label = |name: &str| config.spec.labels.get(name).cloned();
        let answer = text(&config.spec)?;
        Some(Challenge { host: label(CHALLENGE_HOST_LABEL)?, token: label(CHALLENGE_LABEL)?, answer })
    };
    ingress.learn_services(update.services, |wanted| {
        wanted.is_known = true;
        (wanted.config, wanted.host_ports) = (update.config, update.host_ports);
        wanted.certificates = update.certificates.iter().filter_map(|secret| text(&secret.spec)).collect();
        wanted.challenges = update.challenges.iter().filter_map(|config| challenge(config)).collect();
    });
}

/// Closes the reverse proxy's listener on a port that a service publishes, before the service binds it.
pub async fn release_ports(ingress: &Arc<HttpIngress>) {
    if ingress.yields_port() {
        let ingress = Arc::clone(ingress);
        // The network update that follows tries again, and logs the error.
        drop(gantry_task::spawn_blocking(move || ingress.follow()).await);
    }
}

/// Updates the routing mesh addresses through which the nodes' reverse proxies reach each other.
pub fn set_location(wanted: &mut DesiredRouterState, overlay: &OverlayState) {
    let nodes = overlay.ingress.iter().flat_map(|ingress| &ingress.nodes);
    let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| node.id == overlay.node_id);
    // There is no routing mesh in single-node mode.
    wanted.relay = own.first().filter(|own| !own.address.is_loopback()).map(|own| own.gateway(IpFamily::V4));
    let ports = overlay.ingress.iter().flat_map(|ingress| &ingress.ports);
    let ports = ports
        .filter(|port| port.protocol == Transport::Tcp && port.host_ip.is_none_or(|ip| ip.is_unspecified()));
    wanted.mesh_ports = ports.map(|port| port.published).collect();
    wanted.place = NodeConfig {
        node: overlay.node_id.clone(),
        others: others.iter().map(|node| (node.id.clone(), node.gateway(IpFamily::V4))).collect(),
        ..NodeConfig::default()
    };
}

/// Passes a connection from another node's reverse proxy to this node's dashboard.
pub async fn pass_to_dashboard(socket: PathBuf, mut stream: NodeStream) {
    let passed =
        async { tokio::io::copy_bidirectional(&mut stream, &mut UnixStream::connect(socket).await?).await };
    if let Err(error) = passed.await {
        tracing::debug!(%error, "relayed dashboard connection failed");
    }
}
