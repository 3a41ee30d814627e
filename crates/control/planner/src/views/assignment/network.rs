//! Overlay network state for nodes: endpoints, services and backends. Updates are incremental, so adding a
//! service stays cheap on a large network.

use super::diff::Diff;
use super::member;
use super::traffic::TrafficSplit;
use crate::allocator::{network_of, targets};
use crate::encryption::{can_wake_through, is_encrypted};
use crate::index::{is_placed, network_keys};
use crate::live_migration::{arrives, holder};
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::status::{answers, serves};
use crate::subnet::address_of;
use gantry_model::id::{NetworkId, NodeId, ServiceId};
use gantry_model::job;
use gantry_model::list::update_sorted;
use gantry_model::node::{Node, NodeState};
use gantry_model::overlay::{OverlayEndpoint, OverlayNetwork, ServiceVip, wireguard_address};
use gantry_model::service::Service;
use gantry_model::shared::Shared;
use gantry_model::task::{Task, TaskContainerStatus, TaskState};
use gantry_model::team::{dns_suffix, team_of};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Docker's option for the MTU of a network.
const MTU_OPTION: &str = "com.docker.network.driver.mtu";

/// Returns the address of a node's tunnel endpoint.
pub fn data_address(node: &Node) -> Option<IpAddr> {
    let text = if node.data_path_addr.is_empty() { &node.status.addr } else { &node.data_path_addr };
    crate::allocator::host_of(text)
}

/// Returns whether connections are routed to a task.
///
/// Two kinds of tasks receive traffic while they are still starting:
///
/// - A task that inherits listening sockets, because new connections queue on them.
/// - A live-migrated task, because it already has open connections.
pub fn receives(state: &State, task: &Task) -> bool {
    let takes_over = (task.inherited_sandbox.is_some() || task.moved_from.is_some() && !arrives(task))
        && matches!(task.status.state, TaskState::Ready | TaskState::Starting)
        && task.desired_state <= TaskState::Complete
        && answers(state, &task.node_id);
    takes_over || serves(state, task)
}

/// Returns the non-terminal tasks that share a task's sandbox and addresses, newest first.
fn in_shared_sandbox_of<'s>(state: &'s State, task: &Task) -> Vec<&'s Task> {
    let Some(shared_sandbox) = task.shared_sandbox() else { return Vec::new() };
    let here = state.tasks_of_node(&task.node_id).map(AsRef::as_ref);
    let mut all: Vec<&Task> = here
        .filter(|other: &&Task| {
            other.shared_sandbox() == Some(shared_sandbox) && !other.status.state.is_terminal()
        })
        .collect();
    all.sort_unstable_by_key(|other| Reverse(other.created_at));
    all
}

/// Returns whether a task has started but has not yet passed its health check.
///
/// If no other task is available, such a task receives traffic, because the task may need traffic to become
/// healthy. For example, a health check may call its own service, or the members of a database cluster may
/// wait for each other.
fn starts(state: &State, task: &Task) -> bool {
    let container = task.spec.container_spec.as_ref();
    let check = container.and_then(|container| container.healthcheck.as_ref());
    task.status.state == TaskState::Starting
        && !task.is_stopped_by_user()
        && task.desired_state <= TaskState::Complete
        && check.is_some_and(|check| check.test.first().is_none_or(|word| word != "NONE"))
        && answers(state, &task.node_id)
}

/// Returns whether a task should receive traffic as a last resort. These tasks qualify:
///
/// - Paused tasks.
/// - Unhealthy tasks, because the health check itself may be broken.
/// - Tasks on an unresponsive node, because containers keep running when their daemon is down.
pub fn is_fallback(state: &State, task: &Task) -> bool {
    let is_silent = |node: &Node| node.status.state == NodeState::Down && !node.status.gone;
    if state.node(&task.node_id).is_some_and(|node| is_silent(node)) {
        task.status.state == TaskState::Running
            && task.desired_state <= TaskState::Shutdown
            && !task.is_stopped_by_user()
    } else {
        (task.is_unhealthy() || task.is_paused())
            && task.desired_state <= TaskState::Complete
            && answers(state, &task.node_id)
    }
}

/// Returns whether a stopping task may still be draining requests.
pub fn finishes(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && task.desired_state > TaskState::Complete
        && answers(state, &task.node_id)
}

fn addresses_in(task: &Task, network: &NetworkId) -> Vec<IpAddr> {
    let here = task.networks_attachments.iter().find(|attachment| attachment.network_id == *network);
    here.iter().flat_map(|here| &here.addresses).filter_map(|address| address_of(address)).collect()
}

/// Returns a task's addresses on a network and its node's tunnel endpoint. Returns `None` if the task is
/// unscheduled or terminal, or if the source task of a live migration still holds the addresses. Tasks have
/// no location on the ingress network, because they cannot reach each other through it.
fn location_of(state: &State, task: &Task, network: &NetworkId) -> Option<(Vec<IpAddr>, IpAddr)> {
    if !is_placed(task) || task.status.state.is_terminal() || holder(state, task).is_some() {
        return None;
    }
    let addresses = addresses_in(task, network);
    Some(addresses).filter(|it| !it.is_empty()).zip(tunnel_address(state, &task.node_id, network))
}

/// Returns the address at which a node receives a network's traffic. The ingress network has none.
fn tunnel_address(state: &State, node: &NodeId, network: &NetworkId) -> Option<IpAddr> {
    let network = state.network(network).filter(|network| !network.network.spec.ingress)?;
    let node = state.node(node)?;
    if is_encrypted(state, network) { Some(wireguard_address(node.index).into()) } else { data_address(node) }
}

/// Returns the endpoints of a service's members on a network.
fn member_endpoints(state: &State, service: &Service, network: &NetworkId) -> Vec<OverlayEndpoint> {
    let Some(stored) = state.network(network).filter(|_| !service.members.is_empty()) else {
        return Vec::new();
    };
    let aliases = aliases_in(state, service, stored).unwrap_or_default();
    let is_fast = state.settings(&service.id).valid_stateful().is_some_and(|it| it.has_fast_failover);
    let endpoint = |mut own: member::MemberEndpoint<'_>| {
        qualify(state, &service.spec.labels, network, &mut own.names);
        Some(OverlayEndpoint {
            addresses: own.addresses.iter().filter_map(|address| address_of(address)).collect(),
            node_address: tunnel_address(state, own.node, network)?,
            names: own.names,
            is_lost: is_fast.then(|| state.node(own.node).is_some_and(|node| node.status.gone)),
        })
    };
    member::endpoints(state, service, network, &aliases).into_iter().filter_map(endpoint).collect()
}

/// Builds an overlay network from scratch.
pub fn whole(state: &State, network: &ClusterNetwork) -> Option<OverlayNetwork> {
    if !network.is_allocated() || network.is_of_nodes() {
        return None;
    }
    let (id, spec) = (&network.network.id, &network.network.spec);
    let attached = state.services_of_network(&network.network);
    let services = attached.iter().filter_map(|service| service_vip(state, service, network));
    let mut services: Vec<Shared<ServiceVip>> = services.map(Shared::from).collect();
    services.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let taken = names_of_services(&services);
    // After a live migration, several tasks have the same addresses. The newest one owns them.
    let members =
        state.members_of(id).filter_map(|task| Some((endpoint(state, task, id, &taken)?, task.created_at)));
    let stateful = attached.iter().flat_map(|service| member_endpoints(state, service, id));
    let mut members: Vec<_> = members.chain(stateful.map(|endpoint| (endpoint, None))).collect();
    members.sort_unstable_by(|(a, older), (b, newer)| a.addresses.cmp(&b.addresses).then(newer.cmp(older)));
    members.dedup_by(|(a, _), (b, _)| a.addresses == b.addresses);
    let endpoints: Vec<Shared<OverlayEndpoint>> = members.into_iter().map(|(one, _)| one.into()).collect();
    Some(OverlayNetwork {
        id: id.clone(),
        name: spec.name.clone(),
        team: spec.labels.get(gantry_model::team::TEAM_LABEL).cloned(),
        vni: network.vni,
        subnets: spec.subnets().map(|(subnet, _)| subnet).collect(),
        gateways: spec.subnets().filter_map(|(_, config)| address_of(&config.gateway)).collect(),
        mtu: spec.options.get(MTU_OPTION).and_then(|mtu| mtu.parse().ok()),
        internal: spec.internal,
        encrypted: is_encrypted(state, network),
        ingress: spec.ingress,
        endpoints,
        services,
    })
}

/// Returns the networks that have to be built from scratch: those that were written, or that have an endpoint
/// on a rerouted node.
pub(super) fn outdated(diff: &Diff<'_>) -> BTreeSet<NetworkId> {
    let (state, mut ids) = (diff.new, diff.networks.clone());
    // The endpoint of a deleted task cannot be found any more if its node is gone too.
    let tasks = diff.rerouted_nodes.iter().flat_map(|id| diff.old.tasks_of_node(id));
    let mut services = BTreeSet::new();
    for task in tasks {
        ids.extend(task.networks_attachments.iter().map(|it| it.network_id.clone()));
        services.insert(&task.service_id);
    }
    let with_members = (!diff.rerouted_nodes.is_empty()).then_some(&state.indexes.with_members);
    let is_rerouted =
        |it: &&Arc<Service>| it.members.iter().any(|it| diff.rerouted_nodes.contains(&it.node_id));
    services.extend(state.services.listed(with_members).filter(is_rerouted).map(|it| &it.id));
    // Whether one task serves can decide the traffic of the others, on all of the service's networks.
    let services = services.into_iter().filter_map(|id| state.service(id));
    ids.extend(services.flat_map(|service| networks_of(state, service)).cloned());
    ids
}

fn networks_of<'s>(state: &'s State, service: &'s Service) -> impl Iterator<Item = &'s NetworkId> {
    network_keys(service).into_iter().filter_map(|key| Some(&network_of(state, key)?.network.id))
}

/// The services and tasks of one network that differ between two cluster states. The network must not be
/// [`outdated`].
pub(super) struct Changes<'s> {
    old: &'s State,
    state: &'s State,
    /// Old and new version of each changed task.
    tasks: Vec<[Option<&'s Task>; 2]>,
    services: BTreeSet<&'s ServiceId>,
    /// The old and new names of the services.
    names: BTreeSet<&'s str>,
}

impl<'s> Changes<'s> {
    /// Sorts the changed services and tasks by their networks.
    pub fn by_network(diff: &Diff<'s>) -> BTreeMap<NetworkId, Self> {
        let Diff { old, new, .. } = *diff;
        let (mut tasks, mut services) = (Vec::new(), BTreeSet::new());
        new.services().differences(old.services(), &mut |_, before, after| {
            services.extend([before, after].into_iter().flatten().map(|service| &service.id));
            // A promotion or the removal of a member changes the endpoints of tasks without changing the
            // tasks.
            if let Some(service) = before.filter(|it| it.staged_update.is_some() || !it.members.is_empty()) {
                tasks.extend(new.tasks_of_service(&service.id).map(|task| [None, Some(&**task)]));
            }
        });
        new.tasks().differences(old.tasks(), &mut |_, before, after| {
            tasks.push([before, after].map(|task| task.map(AsRef::as_ref)));
        });
        let mut all = BTreeMap::new();
        let empty =
            || Self { old, state: new, tasks: Vec::new(), services: BTreeSet::new(), names: BTreeSet::new() };
        for sides in tasks {
            let owners = || sides.into_iter().flatten().map(|task: &Task| &task.service_id);
            let attachments = sides.into_iter().flatten().flat_map(|task| &task.networks_attachments);
            for id in BTreeSet::from_iter(attachments.map(|it| &it.network_id)) {
                let changes = all.entry(id.clone()).or_insert_with(empty);
                changes.tasks.push(sides);
                changes.services.extend(owners());
            }
            services.extend(owners());
        }
        for (state, id) in services.into_iter().flat_map(|id| [(old, id), (new, id)]) {
            let Some(service) = state.service(id) else { continue };
            for network in networks_of(state, service) {
                let changes = all.entry(network.clone()).or_insert_with(empty);
                changes.services.insert(id);
                changes.names.insert(&service.spec.name);
            }
        }
        all
    }

    /// Applies the diff to `seen`, the overlay network from the old state.
    pub fn follow(&self, seen: &Shared<OverlayNetwork>, network: &ClusterNetwork) -> Shared<OverlayNetwork> {
        let id = &network.network.id;
        let services = self.services_of(network);
        let mut called: BTreeSet<&str> = BTreeSet::new();
        for (name, now) in &services {
            let before = seen.services.binary_search_by(|service| service.name.cmp(name)).ok();
            let before = before.map(|place| &*seen.services[place]);
            if before.map(|before| &before.aliases) != now.as_ref().map(|now| &now.aliases) {
                called.extend(before.into_iter().chain(now).flat_map(ServiceVip::names));
            }
        }
        let renamed = !called.is_empty();
        let touched = |task: &Task| {
            task.status
                .container_status
                .iter()
                .flat_map(TaskContainerStatus::names)
                .any(|n| called.contains(n))
        };
        let others = self.state.members_of(id).filter(|task| renamed && touched(task)).map(AsRef::as_ref);
        // When a task exits, the other tasks in its sandbox keep the address.
        let beside =
            self.tasks.iter().flatten().flatten().flat_map(|task| in_shared_sandbox_of(self.state, task));
        let others: Vec<&Task> = others.chain(beside).chain(self.moves()).collect();
        let mut next = OverlayNetwork::clone(seen);
        let mut changed = false;
        for (name, service) in services {
            changed |= update_sorted(&mut next.services, |it| it.name.cmp(&name), service.map(Shared::from));
        }
        for (addresses, endpoint) in self.endpoints_of(id, &others, &names_of_services(&next.services)) {
            let endpoint = endpoint.map(Shared::from);
            changed |= update_sorted(&mut next.endpoints, |it| it.addresses.cmp(&addresses), endpoint);
        }
        if changed { next.into() } else { seen.clone() }
    }

    /// Returns the source and target task of every live migration in the changed services, sorted oldest
    /// first. Both tasks of a migration share the same IP addresses. A change to either task can therefore
    /// move those addresses to another node.
    fn moves(&self) -> Vec<&Task> {
        let tasks = self.services.iter().flat_map(|service| self.state.tasks_of_service(service));
        let pairs =
            tasks.filter_map(|new| Some([self.state.task(&new.moved_from.as_ref()?.task), Some(new)]));
        let mut all: Vec<&Task> = pairs.flatten().flatten().map(AsRef::as_ref).collect();
        all.sort_unstable_by_key(|task| task.created_at);
        all
    }

    /// Returns the services on `network` that may have changed, by name. A value of `None` means that the
    /// service left the network.
    fn services_of(&self, network: &ClusterNetwork) -> BTreeMap<String, Option<ServiceVip>> {
        let mut services: BTreeMap<String, Option<ServiceVip>> =
            self.names.iter().map(|name| ((*name).to_owned(), None)).collect();
        let now = self.services.iter().filter_map(|id| self.state.service(id));
        let now = now.filter_map(|service| service_vip(self.state, service, network));
        services.extend(now.map(|service| (service.name.clone(), Some(service))));
        services
    }

    /// Returns the endpoints on `network` that may have changed, keyed by their addresses.
    fn endpoints_of(
        &self,
        network: &NetworkId,
        others: &[&Task],
        taken: &HashSet<&str>,
    ) -> BTreeMap<Vec<IpAddr>, Option<OverlayEndpoint>> {
        let before = self.tasks.iter().filter_map(|[before, _]| *before);
        let mut endpoints: BTreeMap<Vec<IpAddr>, Option<OverlayEndpoint>> =
            before.filter_map(|task| Some((location_of(self.state, task, network)?.0, None))).collect();
        let members = |state: &'s State| {
            let services = self.services.iter().filter_map(move |id| state.service(id));
            services.flat_map(move |service| member_endpoints(state, service, network))
        };
        endpoints.extend(members(self.old).map(|endpoint| (endpoint.addresses, None)));
        let now = self.tasks.iter().filter_map(|[_, after]| *after).chain(others.iter().copied());
        // A member's old and new task have the same addresses, so a change to either affects both.
        let stateful = self.tasks.iter().flatten().flatten().filter(|task| task.member.is_some());
        let stateful: BTreeSet<&ServiceId> = stateful.map(|task| &task.service_id).collect();
        let siblings = stateful.into_iter().flat_map(|id| self.state.tasks_of_service(id)).map(AsRef::as_ref);
        let now = now.chain(siblings).filter_map(|task| endpoint(self.state, task, network, taken));
        let now = now.chain(members(self.state));
        endpoints.extend(now.map(|endpoint| (endpoint.addresses.clone(), Some(endpoint))));
        endpoints
    }
}

/// Appends the suffix that the team in `labels` has on a network to each of `names`.
fn qualify(state: &State, labels: &BTreeMap<String, String>, network: &NetworkId, names: &mut [String]) {
    let Some(network) = state.network(network) else { return };
    let suffix = dns_suffix(team_of(labels), team_of(&network.network.spec.labels));
    names.iter_mut().for_each(|name| name.push_str(&suffix));
}

fn names_of_services(services: &[Shared<ServiceVip>]) -> HashSet<&str> {
    services.iter().flat_map(|service| service.names()).collect()
}

/// Builds a task's endpoint on a network. `taken` lists the DNS names reserved for services.
fn endpoint(
    state: &State,
    task: &Task,
    network: &NetworkId,
    taken: &HashSet<&str>,
) -> Option<OverlayEndpoint> {
    if member::is_covered(state, task, network) {
        return None;
    }
    let (addresses, node_address) = location_of(state, task, network)?;
    let names_of = |task: &Task| {
        let mut names = endpoint_names(state, task, network, taken);
        qualify(state, &task.service_labels, network, &mut names);
        names
    };
    let mut names: Vec<String> = match task.shared_sandbox() {
        Some(_) => in_shared_sandbox_of(state, task).into_iter().flat_map(names_of).collect(),
        None => {
            return Some(OverlayEndpoint { addresses, node_address, names: names_of(task), is_lost: None });
        }
    };
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    Some(OverlayEndpoint { addresses, node_address, names, is_lost: None })
}

/// Returns a container's DNS names.
///
/// A container on an unresponsive node is removed from DNS but stays reachable by IP address. Its node may
/// have lost contact only with the managers, in which case the container still needs replies to its own
/// requests.
fn endpoint_names(state: &State, task: &Task, network: &NetworkId, taken: &HashSet<&str>) -> Vec<String> {
    let shows = task.desired_state <= TaskState::Complete
        && task.status.state >= TaskState::Starting
        && !task.is_stopped_by_user();
    if !answers(state, &task.node_id) || (!shows && !task.is_attachment()) {
        return Vec::new();
    }
    if state.service(&task.service_id).is_some_and(|service| service.is_candidate(task)) {
        // A custom hostname or container name is shared with the stable task, and would attract its traffic.
        let id =
            task.status.container_status.iter().map(|container| container.container_id.short().to_owned());
        let preview = serves(state, task).then(|| format!("preview.{}", task.service_name));
        return [task.container_name()].into_iter().chain(id).chain(preview).collect();
    }
    // Processes advertise their hostname to peers, so it must resolve. Service names take precedence.
    let container = task.status.container_status.iter().flat_map(TaskContainerStatus::names);
    let mut names: Vec<String> = container.filter(|name| !taken.contains(name)).map(str::to_owned).collect();
    names.extend(task.asked_name().filter(|name| !taken.contains(name.as_str())));
    if task.is_attachment() {
        let here = task.networks_attachments.iter().filter(|attachment| attachment.network_id == *network);
        names.extend(here.flat_map(|attachment| attachment.aliases.iter().cloned()));
    }
    let own = task.container_name();
    names.retain(|name| !name.is_empty() && *name != own);
    names.sort_unstable();
    names.dedup();
    // Reverse lookups return the first name.
    if !own.is_empty() {
        names.insert(0, own);
    }
    names
}

/// Returns a service's aliases on a network, or `None` if it is not attached.
fn aliases_in(state: &State, service: &Service, network: &ClusterNetwork) -> Option<Vec<String>> {
    let id = &network.network.id;
    let is_here = |target: &str| network_of(state, target).is_some_and(|other| other.network.id == *id);
    targets(service)
        .iter()
        .filter(|config| is_here(&config.target))
        .map(|config| config.aliases.clone())
        .reduce(|mut all, more| {
            all.extend(more);
            all
        })
}

/// Returns a service's virtual IPs and backends on a network, or `None` if it is not attached.
fn service_vip(state: &State, service: &Service, network: &ClusterNetwork) -> Option<ServiceVip> {
    let id = &network.network.id;
    let is_listed = !job::is_transient(&service.spec) && !network.network.spec.ingress;
    let mut aliases = aliases_in(state, service, network).filter(|_| is_listed)?;
    let hides_name = team_of(&service.spec.labels) != team_of(&network.network.spec.labels);
    if hides_name {
        aliases.retain(|alias| *alias != service.spec.name);
        aliases.insert(0, service.spec.name.clone());
        qualify(state, &service.spec.labels, id, &mut aliases);
    }
    let vips = service.endpoint.virtual_ips.iter().filter(|vip| vip.network_id == *id);
    let (mut backends, mut starting, mut leaving) = (Vec::new(), Vec::new(), Vec::new());
    let mut fallback = Vec::new();
    let split = TrafficSplit::new(state, service);
    for task in state.tasks_of_service(&service.id) {
        let Some((addresses, _)) = location_of(state, task, id) else { continue };
        if !split.admits(task) {
            // Connections that are already open may finish.
            if receives(state, task) || finishes(state, task) {
                leaving.extend(addresses);
            }
        } else if receives(state, task) {
            backends.extend(addresses);
        } else if starts(state, task) {
            starting.extend(addresses);
        } else if finishes(state, task) {
            leaving.extend(addresses);
        } else if is_fallback(state, task) {
            fallback.extend(addresses);
        }
    }
    if backends.is_empty() {
        backends = if fallback.is_empty() { starting } else { fallback };
    }
    backends.sort_unstable();
    backends.dedup();
    leaving.sort_unstable();
    leaving.dedup();
    leaving.retain(|address| backends.binary_search(address).is_err());
    Some(ServiceVip {
        service_id: service.id.clone(),
        name: service.spec.name.clone(),
        aliases,
        hides_name,
        vips: vips.filter_map(|vip| address_of(&vip.addr)).collect(),
        backends,
        leaving,
        wakes: state.settings(&service.id).scales_to_zero(&service.spec) && can_wake_through(state, network),
    })
}
