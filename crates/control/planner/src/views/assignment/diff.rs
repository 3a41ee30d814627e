//! What differs between two cluster states, as far as assignments depend on it.

use super::network::data_address;
use crate::encryption::{encrypts_all, is_mesh_encrypted};
use crate::state::State;
use crate::table::{Changed, Keyed};
use gantry_model::id::{NetworkId, NodeId, ServiceId};
use gantry_model::node::Node;
use gantry_model::secret::{Config, Secret};
use std::collections::BTreeSet;

/// The difference between two states. Finding it costs time only for the objects that have changed.
pub(super) struct Diff<'s> {
    pub old: &'s State,
    pub new: &'s State,
    pub is_cluster_changed: bool,
    /// The nodes that were written or removed.
    pub nodes: Vec<Changed<'s, Node>>,
    /// Those of them whose tasks have become reachable or unreachable, or have another tunnel address.
    pub rerouted_nodes: BTreeSet<&'s NodeId>,
    /// The networks that were written or removed.
    pub networks: BTreeSet<NetworkId>,
    pub secrets: Vec<Changed<'s, Secret>>,
    pub configs: Vec<Changed<'s, Config>>,
    /// The services whose backends may have changed: through the service itself or one of its tasks, or
    /// through a node or a network of these.
    pub services: BTreeSet<ServiceId>,
}

impl<'s> Diff<'s> {
    pub fn between(old: &'s State, new: &'s State) -> Self {
        let nodes = new.nodes().changes(old.nodes());
        let route = |node: &Node| (node.status.state, node.status.gone, node.index, data_address(node));
        let rerouted = nodes.iter().filter(|it| it.before.map(|it| route(it)) != it.now.map(|it| route(it)));
        let rerouted_nodes = BTreeSet::from_iter(rerouted.map(|it| &it.latest().id));
        let networks = new.networks().changes(old.networks()).into_iter();
        let networks = BTreeSet::from_iter(networks.map(|it| it.latest().network.id.clone()));

        let on_nodes = rerouted_nodes.iter().flat_map(|id| new.tasks_of_node(id));
        let on_networks = networks.iter().flat_map(|id| old.members_of(id));
        let mut services = BTreeSet::from_iter(on_nodes.chain(on_networks).map(|it| it.service_id.clone()));
        new.indexes.by_service.differences(&old.indexes.by_service, &mut |_, before, now| {
            services
                .extend([before, now].into_iter().flatten().filter_map(|it| ServiceId::parse(it.key()).ok()));
        });
        Self {
            old,
            new,
            is_cluster_changed: old.cluster() != new.cluster(),
            nodes,
            rerouted_nodes,
            networks,
            secrets: new.secrets().changes(old.secrets()),
            configs: new.configs().changes(old.configs()),
            services,
        }
    }

    /// Returns whether a setting has changed on which the encryption of any network may depend.
    pub fn is_encryption_changed(&self) -> bool {
        let settings =
            |state: &State| (encrypts_all(state), is_mesh_encrypted(state), state.nodes().len() == 1);
        settings(self.old) != settings(self.new)
    }
}
