//! Allocates task addresses on each attached network.

use super::endpoint::{Pool, free_address, pools_of};
use super::{is_of_node, joined_by, needs_ingress_address, network_of};
use crate::allocator::subnets_of;
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::unallocated::Unallocated;
use gantry_model::id::NetworkId;
use gantry_model::member::Member;
use gantry_model::overlay::Subnet;
use gantry_model::service::{NetworkAttachmentConfig, Service};
use gantry_model::task::{NetworkAttachment, Task};
use std::net::IpAddr;
use std::sync::Arc;

/// The networks of a task template, resolved once for all tasks that share it.
pub struct TaskNetworks(Vec<TaskNetwork>);

enum TaskNetwork {
    /// A node-local network, on which the node assigns the address.
    OfNode { id: NetworkId, aliases: Vec<String> },
    /// A network with cluster-wide address allocation.
    OfCluster { network: Arc<ClusterNetwork>, pools: Vec<Pool>, asked: Vec<String>, aliases: Vec<String> },
}

impl TaskNetworks {
    /// Resolves the networks in a task's template. On failure, returns the reason that allocation is blocked.
    pub fn resolve(state: &State, service: Option<&Service>, task: &Task) -> Result<Self, Unallocated> {
        let mut places = joined_by(service, task)
            .iter()
            .map(|config| TaskNetwork::resolve(state, task, config))
            .collect::<Result<Vec<TaskNetwork>, Unallocated>>()?;
        if service.is_some_and(|service| needs_ingress_address(state, service))
            && let Some(network) = state.ingress_network()
        {
            let target = network.network.id.to_string();
            let config = NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() };
            places.push(TaskNetwork::resolve(state, task, &config)?);
        }
        Ok(Self(places))
    }

    /// Picks a task's address on each network. On failure, returns the reason that allocation is blocked.
    pub fn addresses(&self, state: &State) -> Result<Vec<NetworkAttachment>, Unallocated> {
        self.0.iter().map(|place| place.attachment(state)).collect()
    }

    /// Like [`Self::addresses`], but reuses the addresses that a member already has.
    pub fn of_member(&self, state: &State, member: &Member) -> Result<Vec<NetworkAttachment>, Unallocated> {
        let kept = |place: &TaskNetwork| {
            let TaskNetwork::OfCluster { network, aliases, .. } = place else { return None };
            let network_id = network.network.id.clone();
            let addresses = member.addresses_on(&network_id)?.clone();
            Some(NetworkAttachment { network_id, addresses, aliases: aliases.clone() })
        };
        self.0.iter().map(|place| kept(place).map_or_else(|| place.attachment(state), Ok)).collect()
    }
}

impl TaskNetwork {
    fn resolve(state: &State, task: &Task, config: &NetworkAttachmentConfig) -> Result<Self, Unallocated> {
        if is_of_node(&config.target) {
            return Ok(Self::OfNode { id: config.network_id(), aliases: config.aliases.clone() });
        }
        let network = network_of(state, &config.target)
            .ok_or_else(|| Unallocated::UnknownNetwork(config.target.clone()))?;
        if !network.is_allocated() {
            return Err(Unallocated::NoSubnet(network.network.spec.name.clone()));
        }
        let outside = task.spec.network_attachment_spec.as_ref();
        let names = outside.map(|spec| spec.names.as_slice()).unwrap_or_default();
        let aliases = config.aliases.iter().chain(names).cloned().collect();
        if network.is_of_nodes() {
            return Ok(Self::OfNode { id: network.network.id.clone(), aliases });
        }
        let asked = config.addresses.clone();
        Ok(Self::OfCluster { network: Arc::clone(network), pools: pools_of(network), asked, aliases })
    }

    fn attachment(&self, state: &State) -> Result<NetworkAttachment, Unallocated> {
        let (network, pools, asked, aliases) = match self {
            Self::OfNode { id, aliases } => {
                let (network_id, aliases) = (id.clone(), aliases.clone());
                return Ok(NetworkAttachment { network_id, aliases, addresses: Vec::new() });
            }
            Self::OfCluster { network, pools, asked, aliases } => (network, pools, asked, aliases),
        };
        let asked = asked
            .iter()
            .map(|asked| asked_address(state, network, asked))
            .collect::<Result<Vec<Subnet>, Unallocated>>()?;
        let given = pools.iter().map(|pool| match asked.iter().find(|a| pool.subnet.contains(a.address())) {
            Some(asked) => Ok(*asked),
            None => free_address(state, network, pool),
        });
        let addresses = given.map(|address| address.map(String::from)).collect::<Result<_, Unallocated>>()?;
        Ok(NetworkAttachment { network_id: network.network.id.clone(), addresses, aliases: aliases.clone() })
    }
}

fn asked_address(state: &State, network: &ClusterNetwork, asked: &str) -> Result<Subnet, Unallocated> {
    let name = &network.network.spec.name;
    let address: IpAddr = asked
        .parse()
        .map_err(|_| Unallocated::InvalidAddress { address: asked.to_owned(), network: name.clone() })?;
    let subnet = subnets_of(network)
        .find(|subnet| subnet.contains(address))
        .ok_or_else(|| Unallocated::OutsideSubnets { address, network: name.clone() })?;
    if state.addresses_of(&network.network.id).is_some_and(|used| used.contains(address)) {
        return Err(Unallocated::AddressInUse { address, network: name.clone() });
    }
    Ok(Subnet::new(address, subnet.prefix()))
}
