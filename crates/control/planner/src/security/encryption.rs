//! Decides which traffic between nodes is encrypted.

use crate::object::ClusterNetwork;
use crate::state::State;

/// Returns whether a network's traffic between nodes is encrypted.
pub fn is_encrypted(state: &State, network: &ClusterNetwork) -> bool {
    !network.is_of_nodes() && (network.network.spec.is_encrypted() || encrypts_all(state))
}

/// Returns whether the routing mesh is encrypted.
pub fn is_mesh_encrypted(state: &State) -> bool {
    encrypts_all(state) || state.ingress_network().is_some_and(|network| is_encrypted(state, network))
}

/// Returns whether a connection on `network` may wake a service that has scaled to zero. The reverse proxy
/// relays such a connection through the routing mesh, which must not be less protected than the network.
pub fn can_wake_through(state: &State, network: &ClusterNetwork) -> bool {
    !is_encrypted(state, network) || is_mesh_encrypted(state) || state.nodes().len() == 1
}

/// Returns whether the cluster was created with `--encrypt`.
pub fn encrypts_all(state: &State) -> bool {
    state.cluster().is_some_and(|record| record.cluster.encrypted)
}
