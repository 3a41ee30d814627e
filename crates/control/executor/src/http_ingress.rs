//! Converts the HTTP ingress configuration from the managers into the local reverse proxy's desired state.

use gantry_cluster::HttpIngressUpdate;
use gantry_model::http_ingress::{CHALLENGE_HOST_LABEL, CHALLENGE_LABEL};
use gantry_model::overlay::{MESH_POOL, OverlayState};
use gantry_model::secret::{Config, DataSpec};
use gantry_router::http_ingress::DesiredRouterState;
use gantry_router::protocol::{Challenge, NodeConfig};

/// Updates the services, certificates and ACME challenges.
pub fn learn(wanted: &mut DesiredRouterState, door: HttpIngressUpdate) {
    let text = |data: &DataSpec| String::from_utf8(data.content()?).ok();
    let challenge = |config: &Config| {
        let label = |name: &str| config.spec.labels.get(name).cloned();
        let answer = text(&config.spec)?;
        Some(Challenge { host: label(CHALLENGE_HOST_LABEL)?, token: label(CHALLENGE_LABEL)?, answer })
    };
    wanted.is_known = true;
    wanted.services = door.services.into_iter().map(|service| (service.id.clone(), service)).collect();
    wanted.certificates = door.certificates.iter().filter_map(|secret| text(&secret.spec)).collect();
    wanted.challenges = door.challenges.iter().filter_map(|config| challenge(config)).collect();
}

/// Updates the routing mesh addresses through which the nodes' reverse proxies reach each other.
pub fn set_location(wanted: &mut DesiredRouterState, overlay: &OverlayState) {
    let nodes = overlay.ingress.iter().flat_map(|ingress| &ingress.nodes);
    let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| node.id == overlay.node_id);
    // There is no routing mesh in single-node mode.
    wanted.relay = own.first().filter(|own| !own.address.is_loopback()).map(|own| own.gateway(MESH_POOL));
    wanted.place = NodeConfig {
        node: overlay.node_id.clone(),
        others: others.iter().map(|node| (node.id.clone(), node.gateway(MESH_POOL))).collect(),
        access_log: None,
    };
}
