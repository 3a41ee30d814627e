//! Alerts for container networks that overlap a network that a node is connected to.

use super::{Alert, Severity};
use crate::Monitor;
use gantry_model::host_networks::Overlap;
use gantry_planner::{ROUTING_MESH, State, subnet_overlaps};

/// Compares the overlay networks with the networks that all nodes report.
pub(super) fn of_cluster(state: &State) -> Vec<Alert> {
    subnet_overlaps(state).iter().map(|(overlap, node)| alert(overlap, &node.description.hostname)).collect()
}

/// Compares this node's bridge networks with the host's networks. A worker has no cluster state, so it also
/// checks the overlay networks that it knows, for `gantry doctor`.
pub(super) fn of_node(monitor: &Monitor) -> Vec<Alert> {
    // The node's description has the same source, and logs the errors.
    let bridges = monitor.networks.bridge_overlaps().unwrap_or_default();
    let mut alerts = Vec::from_iter(bridges.iter().map(|overlap| alert(overlap, &monitor.name)));
    if monitor.cluster.known_state().is_none() {
        let overlays = monitor.networks.overlay_overlaps().unwrap_or_default();
        alerts.extend(overlays.iter().map(|it| Alert { is_of_cluster: true, ..alert(it, &monitor.name) }));
    }
    alerts
}

fn alert(Overlap { network, subnet, connected }: &Overlap, node: &str) -> Alert {
    let summary = format!(
        "Subnet {subnet} of network {network} overlaps {connected}, which node {node} is connected to. \
         Connections to either network may fail."
    );
    let advice = match network.as_str() {
        ROUTING_MESH => "The routing mesh always uses this subnet. Give the node's network other addresses",
        "bridge" => {
            "Stop the network's containers. Restart the daemon with --bridge=none, and then without that flag"
        }
        "ingress" => "Remove the network, and run `gantry network create -d overlay --ingress ingress`",
        _ => "Remove the network, and create it again without a subnet or with an unused one",
    };
    Alert::new("SubnetOverlap", Severity::Critical, network).summary(summary).advice(advice)
}
