//! Initial objects of a new cluster.

use crate::allocator::DEFAULT_POOL;
use crate::change::Change;
use crate::object::{ClusterNetwork, ClusterRecord, Object};
use gantry_model::id::NetworkId;
use gantry_model::network::{Ipam, IpamConfig, Network, NetworkSpec};
use gantry_model::node::Node;

/// Returns the batch that creates the cluster object, its first node and the `ingress` network. The next plan
/// gives that network a subnet, so `first` should already list the networks of its host.
pub fn cluster_created(mut record: ClusterRecord, first: Node, ingress: NetworkId) -> Vec<Change> {
    record.cluster.feature_version = gantry_model::swarm::FEATURE_VERSION;
    let ingress = ingress_network(ingress);
    if record.cluster.default_addr_pool.is_empty() {
        record.cluster.default_addr_pool.push(DEFAULT_POOL.to_owned());
    }
    vec![
        Change::create(Object::Cluster(Box::new(record))),
        Change::create(Object::Node(Box::new(first))),
        Change::create(Object::Network(Box::new(ingress))),
    ]
}

fn ingress_network(id: NetworkId) -> ClusterNetwork {
    let spec = NetworkSpec {
        name: "ingress".to_owned(),
        driver: "overlay".to_owned(),
        scope: "swarm".to_owned(),
        ingress: true,
        ipam: Ipam { driver: "default".to_owned(), config: vec![IpamConfig::default()], ..Ipam::default() },
        ..NetworkSpec::default()
    };
    ClusterNetwork { network: Network { id, spec, ..Network::default() }, ..ClusterNetwork::default() }
}
