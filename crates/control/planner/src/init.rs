//! Initial objects of a new cluster.

use crate::change::Change;
use crate::object::{ClusterNetwork, ClusterRecord, Object};
use gantry_model::id::NetworkId;
use gantry_model::network::{Ipam, IpamConfig, Network, NetworkSpec};
use gantry_model::node::Node;

/// Subnet of the `ingress` network when the cluster uses the default address pools. Matches Docker.
const INGRESS_SUBNET: &str = "10.0.0.0/24";

/// Returns the batch that creates the cluster object, its first node and the `ingress` network.
pub fn cluster_created(mut record: ClusterRecord, first: Node, ingress: NetworkId) -> Vec<Change> {
    record.cluster.feature_version = gantry_model::swarm::FEATURE_VERSION;
    let ingress = ingress_network(ingress, record.cluster.default_addr_pool.is_empty());
    vec![
        Change::create(Object::Cluster(Box::new(record))),
        Change::create(Object::Node(Box::new(first))),
        Change::create(Object::Network(Box::new(ingress))),
    ]
}

fn ingress_network(id: NetworkId, default_pools: bool) -> ClusterNetwork {
    let subnet = if default_pools { INGRESS_SUBNET } else { "" };
    let spec = NetworkSpec {
        name: "ingress".to_owned(),
        driver: "overlay".to_owned(),
        scope: "swarm".to_owned(),
        ingress: true,
        ipam: Ipam {
            driver: "default".to_owned(),
            config: vec![IpamConfig { subnet: subnet.to_owned(), ..IpamConfig::default() }],
            ..Ipam::default()
        },
        ..NetworkSpec::default()
    };
    ClusterNetwork { network: Network { id, spec, ..Network::default() }, ..ClusterNetwork::default() }
}
