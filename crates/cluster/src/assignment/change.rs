//! The difference between two assignments of a node. One more service in a network of a thousand adds one
//! line. Pure.

use gantry_model::front::FrontService;
use gantry_model::id::{ConfigId, NetworkId, SecretId, ServiceId, TaskId};
use gantry_model::network::Network;
use gantry_model::overlay::{
    IngressPort, IngressState, OverlayEndpoint, OverlayNetwork, OverlayState, ServiceVip, Transport,
};
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_model::task::Task;
use gantry_planner::Assignment;
use gantry_rights::record::Entry;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The difference between a node's assignment and a newer one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AssignmentChange {
    tasks: ListChange<Shared<Task>>,
    secrets: ListChange<Shared<Secret>>,
    configs: ListChange<Shared<Config>>,
    overlay: OverlayChange,
    networks: ListChange<Network>,
    #[serde(default)]
    front: ListChange<Shared<FrontService>>,
    /// With the new index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rights: Option<(u64, ListChange<Shared<Entry>>)>,
}

/// An item of a list that is sorted by unique keys.
trait Listed: Clone + PartialEq {
    type Key: Ord + Clone + Serialize + serde::de::DeserializeOwned + std::fmt::Debug + PartialEq;

    fn key(&self) -> Self::Key;

    /// Whether the difference does not matter to the node.
    fn is_as(&self, other: &Self) -> bool {
        self == other
    }

    /// Whether both are certainly equal, without comparing their content.
    fn is_same(&self, _: &Self) -> bool {
        false
    }
}

impl<T: Listed> Listed for Shared<T> {
    type Key = T::Key;

    fn key(&self) -> T::Key {
        T::key(self)
    }

    fn is_as(&self, other: &Self) -> bool {
        self.is_same(other) || T::is_as(self, other)
    }

    fn is_same(&self, other: &Self) -> bool {
        Self::is_same(self, other)
    }
}

/// The difference between two lists.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
struct ListChange<T: Listed> {
    /// New and changed items.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    put: Vec<T>,
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    gone: Vec<T::Key>,
}

impl<T: Listed> Default for ListChange<T> {
    fn default() -> Self {
        Self { put: Vec::new(), gone: Vec::new() }
    }
}

/// The difference between two states of the cluster's networks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
enum OverlayChange {
    /// Nothing.
    #[default]
    Same,
    /// Everything is new.
    Whole(Option<Box<OverlayState>>),
    /// Some networks, or the mesh, have changed.
    Parts { networks: ListChange<Shared<OverlayNetwork>>, members: Vec<MembersChange>, mesh: MeshChange },
}

/// The changes in a network with unchanged settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct MembersChange {
    network: NetworkId,
    endpoints: ListChange<Shared<OverlayEndpoint>>,
    services: ListChange<Shared<ServiceVip>>,
}

/// The changes in the mesh.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum MeshChange {
    /// Its nodes have changed.
    Whole(Option<Shared<IngressState>>),
    /// Its ports may have changed.
    Ports(ListChange<IngressPort>),
}

impl AssignmentChange {
    /// The difference between two assignments. A node's own reports do not count, because it knows them.
    pub fn between(old: &Assignment, new: &Assignment) -> Self {
        Self {
            tasks: ListChange::between(&old.tasks, &new.tasks),
            secrets: ListChange::between(&old.secrets, &new.secrets),
            configs: ListChange::between(&old.configs, &new.configs),
            overlay: OverlayChange::between(old.overlay.as_ref(), new.overlay.as_ref()),
            networks: ListChange::between(&old.networks, &new.networks),
            front: ListChange::between(&old.front, &new.front),
            rights: (old.rights != new.rights)
                .then(|| (new.rights.index, ListChange::between(&old.rights.entries, &new.rights.entries))),
        }
    }

    /// Whether there is no difference.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the difference.
    pub fn apply(self, assignment: &mut Assignment) {
        let Assignment { tasks, secrets, configs, overlay, networks, front, rights } = assignment;
        self.tasks.apply(tasks);
        self.secrets.apply(secrets);
        self.configs.apply(configs);
        self.overlay.apply(overlay);
        self.networks.apply(networks);
        self.front.apply(front);
        if let Some((index, change)) = self.rights {
            rights.index = index;
            change.apply(&mut rights.entries);
        }
    }
}

impl<T: Listed> ListChange<T> {
    fn between(old: &[T], new: &[T]) -> Self {
        let mut change = Self::default();
        // Both lists are sorted, so one pass finds the differences.
        let mut before = old.iter().peekable();
        for item in new {
            if before.next_if(|old| item.is_same(old)).is_some() {
                continue;
            }
            let key = item.key();
            while let Some(gone) = before.next_if(|old| old.key() < key) {
                change.gone.push(gone.key());
            }
            if before.next_if(|old| old.key() == key).is_none_or(|old| !item.is_as(old)) {
                change.put.push(item.clone());
            }
        }
        change.gone.extend(before.map(Listed::key));
        change
    }

    fn apply(self, list: &mut Vec<T>) {
        let find = |list: &[T], key: &T::Key| list.binary_search_by(|item| item.key().cmp(key));
        for key in &self.gone {
            if let Ok(place) = find(list, key) {
                list.remove(place);
            }
        }
        for item in self.put {
            match find(list, &item.key()) {
                Ok(place) => list[place] = item,
                Err(place) => list.insert(place, item),
            }
        }
    }
}

impl OverlayChange {
    fn between(old: Option<&OverlayState>, new: Option<&OverlayState>) -> Self {
        if old == new {
            return Self::Same;
        }
        let (Some(old), Some(new)) = (old, new) else { return Self::Whole(new.cloned().map(Box::new)) };
        if (&old.node_id, old.node_address) != (&new.node_id, new.node_address) {
            return Self::Whole(Some(Box::new(new.clone())));
        }
        let (mut networks, mut members) = (ListChange::default(), Vec::new());
        for network in &new.networks {
            let before = old.networks.iter().find(|old| old.id == network.id);
            match before.filter(|old| has_same_settings(old, network)) {
                None => networks.put.push(network.clone()),
                Some(old) if old == network => {}
                Some(old) => members.push(MembersChange {
                    network: network.id.clone(),
                    endpoints: ListChange::between(&old.endpoints, &network.endpoints),
                    services: ListChange::between(&old.services, &network.services),
                }),
            }
        }
        let is_there = |id: &NetworkId| new.networks.iter().any(|network| network.id == *id);
        networks.gone = old.networks.iter().map(|old| old.id.clone()).filter(|id| !is_there(id)).collect();
        let mesh = MeshChange::between(old.ingress.as_ref(), new.ingress.as_ref());
        Self::Parts { networks, members, mesh }
    }

    fn apply(self, overlay: &mut Option<OverlayState>) {
        match (self, overlay) {
            (Self::Same, _) => {}
            (Self::Whole(new), overlay) => *overlay = new.map(|new| *new),
            (Self::Parts { networks, members, mesh }, Some(state)) => {
                networks.apply(&mut state.networks);
                for change in members {
                    if let Some(network) = state.networks.iter_mut().find(|n| n.id == change.network) {
                        change.endpoints.apply(&mut network.endpoints);
                        change.services.apply(&mut network.services);
                    }
                }
                match (mesh, &mut state.ingress) {
                    (MeshChange::Whole(new), ingress) => *ingress = new,
                    (MeshChange::Ports(ports), Some(ingress)) => ports.apply(&mut ingress.ports),
                    (MeshChange::Ports(_), None) => {}
                }
            }
            (Self::Parts { .. }, None) => {}
        }
    }
}

impl MeshChange {
    fn between(old: Option<&Shared<IngressState>>, new: Option<&Shared<IngressState>>) -> Self {
        match (old, new) {
            (Some(old), Some(new)) if (old.vni, &old.nodes) == (new.vni, &new.nodes) => {
                Self::Ports(ListChange::between(&old.ports, &new.ports))
            }
            (None, None) => Self::Ports(ListChange::default()),
            _ => Self::Whole(new.cloned()),
        }
    }
}

fn has_same_settings(a: &OverlayNetwork, b: &OverlayNetwork) -> bool {
    // All fields are listed here, so that a new one cannot be forgotten.
    let OverlayNetwork { id, name, vni, subnets, gateways, mtu, internal, endpoints: _, services: _ } = a;
    (id, name, vni, subnets, gateways, mtu, internal)
        == (&b.id, &b.name, &b.vni, &b.subnets, &b.gateways, &b.mtu, &b.internal)
}

impl Listed for Entry {
    type Key = String;

    fn key(&self) -> String {
        self.key.clone()
    }
}

impl Listed for Task {
    type Key = TaskId;

    fn key(&self) -> TaskId {
        self.id.clone()
    }

    /// A node's report must not come back to it as a change.
    fn is_as(&self, other: &Self) -> bool {
        let Self {
            id,
            version: _,
            created_at,
            updated_at: _,
            name,
            labels,
            spec,
            spec_version,
            service_id,
            service_name,
            service_labels,
            slot,
            node_id,
            status: _,
            desired_state,
            networks_attachments,
            host_ports,
            start_after,
            job_iteration,
            running_at: _,
            ended_at: _,
            // These are there from the beginning, and stay.
            assigned_generic_resources: _,
            inherited_berth: _,
            moved_from: _,
            trace: _,
            work: _,
        } = self;
        (id, created_at, name, spec_version, slot, desired_state, start_after, job_iteration)
            == (
                &other.id,
                &other.created_at,
                &other.name,
                &other.spec_version,
                &other.slot,
                &other.desired_state,
                &other.start_after,
                &other.job_iteration,
            )
            && (labels, service_id, service_name, service_labels, node_id)
                == (
                    &other.labels,
                    &other.service_id,
                    &other.service_name,
                    &other.service_labels,
                    &other.node_id,
                )
            && (networks_attachments, host_ports) == (&other.networks_attachments, &other.host_ports)
            && spec == &other.spec
    }
}

impl Listed for Secret {
    type Key = SecretId;

    fn key(&self) -> SecretId {
        self.id.clone()
    }
}

impl Listed for Config {
    type Key = ConfigId;

    fn key(&self) -> ConfigId {
        self.id.clone()
    }
}

impl Listed for Network {
    type Key = String;

    fn key(&self) -> String {
        self.id.clone()
    }
}

impl Listed for FrontService {
    type Key = ServiceId;

    fn key(&self) -> ServiceId {
        self.id.clone()
    }
}

impl Listed for OverlayNetwork {
    type Key = NetworkId;

    fn key(&self) -> NetworkId {
        self.id.clone()
    }
}

impl Listed for OverlayEndpoint {
    type Key = Option<IpAddr>;

    fn key(&self) -> Option<IpAddr> {
        self.addresses.first().copied()
    }
}

impl Listed for ServiceVip {
    type Key = String;

    fn key(&self) -> String {
        self.name.clone()
    }
}

impl Listed for IngressPort {
    type Key = (u16, Transport);

    fn key(&self) -> (u16, Transport) {
        (self.published, self.protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{NodeId, ServiceId};
    use gantry_model::overlay::Subnet;
    use gantry_model::task::TaskState;
    use std::net::Ipv4Addr;

    fn address(n: u32) -> IpAddr {
        Ipv4Addr::from(0x0a00_0000 + n).into()
    }

    fn service(n: u32) -> ServiceVip {
        ServiceVip {
            service_id: ServiceId::default(),
            name: format!("service{n:05}"),
            aliases: vec![],
            vips: vec![address(2 * n)],
            backends: vec![address(2 * n + 1)],
            leaving: vec![],
            wakes: false,
        }
    }

    /// The assignment of a node with one task for each service. Each service has a port.
    fn assignment(services: std::ops::Range<u32>) -> Assignment {
        let endpoint = |n| {
            Shared::from(OverlayEndpoint {
                addresses: vec![address(2 * n + 1)],
                node_address: Ipv4Addr::LOCALHOST.into(),
                names: vec![format!("task{n:05}")],
            })
        };
        let network = OverlayNetwork {
            id: NetworkId::parse("net").expect("an id"),
            name: "net".into(),
            vni: 4097,
            subnets: vec![Subnet::parse("10.0.0.0/8").expect("a subnet")],
            gateways: vec![address(1)],
            mtu: None,
            internal: false,
            endpoints: services.clone().map(endpoint).collect(),
            services: services.clone().map(service).map(Shared::from).collect(),
        };
        let port = |n: u32| IngressPort {
            published: u16::try_from(10_000 + n).expect("few"),
            protocol: Transport::Tcp,
            target: 80,
            host_ip: None,
            tasks: vec![],
            leaving: vec![],
            wakes: false,
        };
        let task =
            |n: u32| Task { id: TaskId::parse(&format!("t{n:05}")).expect("an id"), ..Task::default() };
        let overlay = OverlayState {
            node_id: NodeId::default(),
            node_address: Ipv4Addr::LOCALHOST.into(),
            networks: vec![network.into()],
            ingress: Some(
                IngressState { vni: 4096, nodes: vec![], ports: services.clone().map(port).collect() }.into(),
            ),
        };
        let tasks = services.map(task).map(Shared::from).collect();
        Assignment { tasks, overlay: Some(overlay), ..Assignment::default() }
    }

    #[test]
    fn changes_make_the_new_assignment_of_the_old() {
        for (old, new) in [(1..5, 2..7), (1..5, 1..1), (1..1, 1..5), (3..4, 3..4)] {
            let (mut old, new) = (assignment(old), assignment(new));
            let change = AssignmentChange::between(&old, &new);
            assert_eq!(change.is_empty(), old == new);
            let told: AssignmentChange =
                serde_json::from_slice(&serde_json::to_vec(&change).expect("json")).expect("read");
            told.apply(&mut old);
            assert_eq!(old, new);
        }
        let (mut old, nothing) = (assignment(1..3), Assignment::default());
        AssignmentChange::between(&old, &nothing).apply(&mut old);
        assert_eq!(old, nothing);
    }

    #[test]
    fn one_service_more_is_told_in_as_few_words_among_a_thousand_as_among_ten() {
        let told = |count: u32| {
            let change = AssignmentChange::between(&assignment(1..count), &assignment(1..count + 1));
            serde_json::to_vec(&change).expect("json").len()
        };
        let (few, many) = (told(10), told(1000));
        assert!(many < few + 20, "{few} bytes among ten, {many} among a thousand");
    }

    #[test]
    fn a_report_does_not_come_back_as_an_order() {
        let (old, mut new) = (assignment(1..3), assignment(1..3));
        new.tasks[0].status.state = TaskState::Running;
        new.tasks[0].running_at = Some(jiff::Timestamp::UNIX_EPOCH.into());
        assert!(AssignmentChange::between(&old, &new).is_empty());
        new.tasks[0].desired_state = TaskState::Shutdown;
        assert!(!AssignmentChange::between(&old, &new).is_empty());
    }
}
