//! The cluster snapshot for fault injection, combining desired state from the store with observed state from
//! the nodes.

use crate::State;
use crate::status::{serves, service_status};
use gantry_model::fault::{EXEMPT_LABEL, Injection, NodeInventory, ObservedContainer, Policy, Selector};
use gantry_model::id::{NetworkId, NodeId, SandboxId};
use gantry_model::node::{Node, NodeRole};
use gantry_model::subnet::{IpFamily, Subnet};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

type Labels = BTreeMap<String, String>;

/// A snapshot of nodes, containers and services.
#[derive(Debug, Clone, Default)]
pub struct ClusterSnapshot {
    pub(super) hosts: Vec<NodeSnapshot>,
    /// Services by name.
    pub(super) services: BTreeMap<String, ServiceSnapshot>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct ServiceSnapshot {
    /// Number of tasks that should be running.
    pub desired: u64,
    pub labels: Labels,
}

#[derive(Debug, Clone, Default)]
pub(super) struct NodeSnapshot {
    pub id: NodeId,
    pub name: String,
    pub labels: Labels,
    pub is_manager: bool,
    /// Services with current or recent tasks on the node.
    pub services: BTreeSet<String>,
    pub addresses: BTreeSet<IpAddr>,
    /// Whether the node responded to the poll. If not, the fields below are empty.
    pub answers: bool,
    pub members: Vec<ContainerSnapshot>,
    pub injections: Vec<Injection>,
    pub past: Vec<Injection>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct ContainerSnapshot {
    pub seen: ObservedContainer,
    /// Service name, or `None` for a standalone container.
    pub service: Option<String>,
}

impl ContainerSnapshot {
    /// Returns a key that identifies the container's network namespace on its node.
    pub fn network(&self) -> &str {
        self.seen.network_of.as_ref().map_or(self.seen.id.as_str(), SandboxId::as_str)
    }

    /// Returns the container's swarm or Compose service name, or `None` if it is standalone.
    pub fn group(&self) -> Option<&str> {
        self.service.as_deref().or(self.seen.compose_service.as_deref())
    }
}

impl NodeSnapshot {
    fn new(node: &Node, survey: Option<&NodeInventory>, state: &State) -> Self {
        let manager = node.manager_status.as_ref().and_then(|status| status.addr.parse::<SocketAddr>().ok());
        let addresses = [&node.status.addr, &node.data_path_addr].map(|text| text.parse().ok());
        let addresses = addresses.into_iter().chain([manager.map(|address| address.ip())]).flatten();
        let member = |mut seen: ObservedContainer| {
            let task = seen.task.as_ref().map(|id| state.task(id));
            seen.is_healthy &= task.is_none_or(|task| task.is_some_and(|task| serves(state, task)));
            ContainerSnapshot { service: task.flatten().map(|task| task.service_name.clone()), seen }
        };
        let NodeInventory { containers, injections, past, .. } = survey.cloned().unwrap_or_default();
        Self {
            id: node.id.clone(),
            name: node.description.hostname.clone(),
            labels: node
                .description
                .engine
                .labels
                .clone()
                .into_iter()
                .chain(node.spec.labels.clone())
                .collect(),
            is_manager: node.spec.role == NodeRole::Manager,
            services: state.tasks_of_node(&node.id).map(|task| task.service_name.clone()).collect(),
            answers: survey.is_some(),
            addresses: addresses.filter(|ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified()).collect(),
            members: containers.into_iter().map(member).collect(),
            injections,
            past,
        }
    }

    pub fn fits(&self, selector: &Selector) -> bool {
        selector.fits_node(&[&self.name, self.id.as_str()], &[&self.labels])
    }
}

impl ClusterSnapshot {
    /// Builds a snapshot from `state` and the inventories of the nodes that responded.
    pub fn new(state: &State, surveys: &BTreeMap<NodeId, NodeInventory>) -> Self {
        let services = state.persistent_services().map(|service| {
            let status = service_status(state, service);
            let desired = status.desired_tasks - status.finished_tasks;
            (service.spec.name.clone(), ServiceSnapshot { desired, labels: service.spec.labels.clone() })
        });
        let hosts = state
            .nodes()
            .sorted()
            .into_iter()
            .map(|node| NodeSnapshot::new(node, surveys.get(&node.id), state));
        Self { hosts: hosts.collect(), services: services.collect() }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (&NodeSnapshot, &ContainerSnapshot)> {
        self.hosts.iter().flat_map(|host| host.members.iter().map(move |member| (host, member)))
    }

    /// Returns the labels of a container and its service.
    fn labels<'s>(&'s self, member: &'s ContainerSnapshot) -> Vec<&'s Labels> {
        let service = member.service.as_ref().and_then(|name| self.services.get(name));
        [&member.seen.labels].into_iter().chain(service.map(|service| &service.labels)).collect()
    }

    pub(super) fn fits(&self, selector: &Selector, host: &NodeSnapshot, member: &ContainerSnapshot) -> bool {
        let names = (member.seen.id.as_str(), member.seen.name.as_str());
        host.fits(selector) && selector.fits_container(names, member.service.as_deref(), &self.labels(member))
    }

    pub(super) fn is_exempt(&self, host: &NodeSnapshot, member: &ContainerSnapshot) -> bool {
        self.labels(member).into_iter().chain([&host.labels]).any(|labels| labels.contains_key(EXEMPT_LABEL))
    }

    /// Returns the remote addresses for a network fault. The fault affects only traffic between its target
    /// and these addresses. `None` means that all traffic is affected.
    pub(super) fn peers(
        &self,
        policy: &Policy,
        home: &NodeSnapshot,
        victim: Option<&ContainerSnapshot>,
    ) -> Option<Vec<Subnet>> {
        let one = |ip: &IpAddr| Subnet::new(*ip, IpFamily::from_address(*ip).width());
        let others = self.hosts.iter().filter(|host| victim.is_some() || host.id != home.id);
        let Some(peer) = &policy.peer else {
            return victim.is_none().then(|| others.flat_map(|host| &host.addresses).map(one).collect());
        };
        let nodes = others.filter(|host| peer.means_nodes() && host.fits(peer));
        let mut peers: BTreeSet<Subnet> = nodes.flat_map(|host| &host.addresses).map(one).collect();
        peers.extend(&peer.addresses);
        if let Some(victim) = victim {
            let is_peer = |(host, member): &(&NodeSnapshot, &ContainerSnapshot)| {
                member.seen.id != victim.seen.id
                    && (peer.means_nodes() && host.fits(peer) || self.fits(peer, host, member))
            };
            // Consider only shared networks, because bridge addresses repeat across nodes.
            let is_shared =
                |network: &NetworkId| victim.seen.addresses.iter().any(|own| own.network == *network);
            let addresses = self.members().filter(is_peer).flat_map(|(_, member)| &member.seen.addresses);
            peers.extend(
                addresses.filter(|address| is_shared(&address.network)).map(|address| one(&address.ip)),
            );
        }
        Some(peers.into_iter().collect())
    }

    /// Returns `(healthy, desired)` container counts, keyed by the name of a service or standalone container.
    /// The result covers everything that the fault targets, plus every name in `known`.
    pub fn health(
        &self,
        policy: &Policy,
        known: &BTreeMap<String, (u64, u64)>,
    ) -> BTreeMap<String, (u64, u64)> {
        let selectors = || [&policy.target].into_iter().chain(&policy.peer);
        let subject = |member: &ContainerSnapshot| member.group().unwrap_or(&member.seen.name).to_owned();
        let fitting =
            self.members().filter(|(host, member)| selectors().any(|one| self.fits(one, host, member)));
        // Include these services even while their containers or nodes are unreachable.
        let hosts = self.hosts.iter().filter(|host| policy.target.means_nodes() && host.fits(&policy.target));
        let named = hosts.flat_map(|host| &host.services).chain(selectors().flat_map(|one| &one.services));
        let named = named.filter(|name| self.services.contains_key(*name)).chain(known.keys()).cloned();
        let subjects = fitting.map(|(_, member)| subject(member)).chain(named);
        let mut health: BTreeMap<_, _> = subjects.map(|name| (name, (0, 0))).collect();
        for (_, member) in self.members() {
            if let Some((healthy, seen)) = health.get_mut(&subject(member)) {
                *healthy += u64::from(member.seen.is_healthy);
                *seen += 1;
            }
        }
        for (name, (_, desired)) in &mut health {
            let before = known.get(name).map_or(0, |(_, desired)| *desired);
            *desired = self.services.get(name).map_or(before.max(*desired), |service| service.desired);
        }
        health
    }
}
