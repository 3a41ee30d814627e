//! Deltas between two assignments of a node. For example, adding one service to a network that already has a
//! thousand services produces a delta with a single entry. This module performs no I/O.

use gantry_model::backup::ArchiveAssignment;
use gantry_model::cluster_volume::CsiOperation;
use gantry_model::http_ingress::HttpIngressChange;
use gantry_model::id::NodeId;
use gantry_model::ingress_config::IngressConfig;
use gantry_model::list::ListChange;
use gantry_model::network::Network;
use gantry_model::overlay::change::{MeshChange, NetworksChange};
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_model::task::Task;
use gantry_model::volume_move::MoveAssignment;
use gantry_model::volume_standby::StandbyAssignment;
use gantry_planner::Assignment;
use gantry_planner::assignment::SharedState;
use gantry_rbac::record::Entry;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The difference between a node's assignment and a newer one, except for [`Assignment::shared`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OwnChange {
    tasks: ListChange<Shared<Task>>,
    secrets: ListChange<Shared<Secret>>,
    configs: ListChange<Shared<Config>>,
    /// The tuple distinguishes a removal (`[null]`) in JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    tunnel: Option<(Option<(NodeId, IpAddr)>,)>,
    overlay_networks: NetworksChange,
    networks: ListChange<Network>,
    /// The full list of volume moves, if any of them changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_moves: Option<Vec<MoveAssignment>>,
    /// The full list of standby copies, if any of them changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    standbys: Option<Vec<StandbyAssignment>>,
    /// The full list of operations on cluster volumes, if it changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    csi_operations: Option<Vec<CsiOperation>>,
    /// The full list of archives, if it changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    archives: Option<Vec<ArchiveAssignment>>,
}

impl OwnChange {
    /// Computes the delta from `old` to `new`. Ignores status changes that the node itself reported.
    pub fn between(old: &Assignment, new: &Assignment) -> Self {
        Self {
            tasks: ListChange::between(&old.tasks, &new.tasks),
            secrets: ListChange::between(&old.secrets, &new.secrets),
            configs: ListChange::between(&old.configs, &new.configs),
            tunnel: (old.tunnel != new.tunnel).then(|| (new.tunnel.clone(),)),
            overlay_networks: NetworksChange::between(&old.overlay_networks, &new.overlay_networks),
            networks: ListChange::between(&old.networks, &new.networks),
            volume_moves: (old.volume_moves != new.volume_moves).then(|| new.volume_moves.clone()),
            standbys: (old.standbys != new.standbys).then(|| new.standbys.clone()),
            csi_operations: (old.csi_operations != new.csi_operations).then(|| new.csi_operations.clone()),
            archives: (old.archives != new.archives).then(|| new.archives.clone()),
        }
    }

    /// Returns whether the delta is empty.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the delta to `assignment`.
    pub fn apply(self, assignment: &mut Assignment) {
        let Assignment {
            tasks,
            secrets,
            configs,
            tunnel,
            overlay_networks,
            networks,
            shared: _,
            volume_moves,
            standbys,
            csi_operations,
            archives,
        } = assignment;
        self.tasks.apply(tasks);
        self.secrets.apply(secrets);
        self.configs.apply(configs);
        if let Some((new,)) = self.tunnel {
            *tunnel = new;
        }
        self.overlay_networks.apply(overlay_networks);
        self.networks.apply(networks);
        if let Some(moves) = self.volume_moves {
            *volume_moves = moves;
        }
        if let Some(all) = self.standbys {
            *standbys = all;
        }
        if let Some(operations) = self.csi_operations {
            *csi_operations = operations;
        }
        if let Some(all) = self.archives {
            *archives = all;
        }
    }
}

/// The difference between two shared states. A part that has not changed is `None`, and keeps its allocation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SharedChange {
    /// Whether the delta starts from an empty state, whatever the node has.
    is_whole: bool,
    mesh: Option<MeshChange>,
    http_ingress: Option<HttpIngressChange>,
    /// The tuple distinguishes a removal (`[null]`) in JSON.
    ingress_config: Option<(Option<Shared<IngressConfig>>,)>,
    certificates: Option<ListChange<Shared<Secret>>>,
    challenges: Option<ListChange<Shared<Config>>>,
    /// The new RBAC index and the changed RBAC records.
    rbac: Option<(u64, ListChange<Shared<Entry>>)>,
}

impl SharedChange {
    /// Computes the delta from `old` to `new`.
    pub fn between(old: &SharedState, new: &SharedState) -> Self {
        let SharedState { mesh, http_ingress, ingress_config, certificates, challenges, rbac } = new;
        Self {
            is_whole: false,
            mesh: MeshChange::between(&old.mesh, mesh),
            http_ingress: (old.http_ingress != *http_ingress)
                .then(|| HttpIngressChange::between(&old.http_ingress, http_ingress)),
            ingress_config: (old.ingress_config != *ingress_config).then(|| (ingress_config.clone(),)),
            certificates: (old.certificates != *certificates)
                .then(|| ListChange::between(&old.certificates, certificates)),
            challenges: (old.challenges != *challenges)
                .then(|| ListChange::between(&old.challenges, challenges)),
            rbac: (old.rbac != *rbac || old.rbac.index != rbac.index)
                .then(|| (rbac.index, ListChange::between(&old.rbac.entries, &rbac.entries))),
        }
    }

    /// Computes the delta that turns any state into `new`.
    pub fn whole(new: &SharedState) -> Self {
        Self { is_whole: true, ..Self::between(&SharedState::default(), new) }
    }

    /// Returns whether the delta is empty.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the delta to `state`.
    pub fn apply(self, state: &mut SharedState) {
        if self.is_whole {
            *state = SharedState::default();
        }
        if let Some(change) = self.mesh {
            change.apply(&mut state.mesh);
        }
        if let Some(change) = self.http_ingress {
            change.apply(&mut state.http_ingress);
        }
        if let Some((config,)) = self.ingress_config {
            state.ingress_config = config;
        }
        if let Some(change) = self.certificates {
            change.apply(&mut state.certificates);
        }
        if let Some(change) = self.challenges {
            change.apply(&mut state.challenges);
        }
        if let Some((index, change)) = self.rbac {
            state.rbac.index = index;
            change.apply(&mut state.rbac.entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::http_ingress::{HttpIngressService, HttpIngressTask};
    use gantry_model::id::{NetworkId, ServiceId, TaskId};
    use gantry_model::overlay::{
        IngressPort, IngressState, OverlayEndpoint, OverlayNetwork, ServiceVip, Subnet, Transport,
    };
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
            hides_name: false,
            wakes: false,
        }
    }

    /// Builds an assignment with one task, one port and one backend of a route per service.
    fn assignment(services: std::ops::Range<u32>) -> Assignment {
        let endpoint = |n| {
            Shared::from(OverlayEndpoint {
                addresses: vec![address(2 * n + 1)],
                node_address: Ipv4Addr::LOCALHOST.into(),
                names: vec![format!("task{n:05}")],
                is_lost: None,
            })
        };
        let network = OverlayNetwork {
            id: NetworkId::parse("net").expect("an id"),
            name: "net".into(),
            team: None,
            vni: 4097,
            subnets: vec![Subnet::parse("10.0.0.0/8").expect("a subnet")],
            gateways: vec![address(1)],
            mtu: None,
            internal: false,
            encrypted: false,
            ingress: false,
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
        let mesh = IngressState {
            vni: 4096,
            ports: services.clone().map(port).collect(),
            ..IngressState::default()
        };
        let backend = |n| HttpIngressTask {
            ports: Vec::new(),
            id: task(n).id,
            node: NodeId::default(),
            addresses: vec![address(n)],
        };
        let routed =
            HttpIngressService { tasks: services.clone().map(backend).collect(), ..Default::default() };
        let shared =
            SharedState { mesh: mesh.into(), http_ingress: vec![routed.into()].into(), ..Default::default() };
        let tasks = services.map(task).map(Shared::from).collect();
        let (tunnel, overlay_networks) = (Some((NodeId::default(), address(0))), vec![network.into()]);
        Assignment { tasks, tunnel, overlay_networks, shared: shared.into(), ..Assignment::default() }
    }

    fn encode(old: &Assignment, new: &Assignment) -> Vec<u8> {
        serde_json::to_vec(&(OwnChange::between(old, new), SharedChange::between(&old.shared, &new.shared)))
            .unwrap()
    }

    #[test]
    fn changes_make_the_new_assignment_of_the_old() {
        let some = [1..5, 2..7, 1..1, 3..4].map(assignment);
        let all = || some.iter().cloned().chain([Assignment::default()]);
        for (mut old, new) in all().flat_map(|old| all().map(move |new| (old.clone(), new))) {
            let (own, shared): (OwnChange, SharedChange) =
                serde_json::from_slice(&encode(&old, &new)).unwrap();
            assert_eq!(own.is_empty() && shared.is_empty(), old == new);
            let mut replaced = old.shared.clone();
            SharedChange::whole(&new.shared).apply(&mut replaced);
            assert_eq!(replaced, new.shared);
            own.apply(&mut old);
            shared.apply(&mut old.shared);
            assert_eq!(old, new);
        }
    }

    #[test]
    fn one_service_more_is_told_in_as_few_words_among_a_thousand_as_among_ten() {
        let told = |count: u32| encode(&assignment(1..count), &assignment(1..count + 1)).len();
        let (few, many) = (told(10), told(1000));
        assert!(many < few + 20, "{few} bytes among ten, {many} among a thousand");
    }

    #[test]
    fn a_report_does_not_come_back_as_an_order() {
        let (old, mut new) = (assignment(1..3), assignment(1..3));
        new.tasks[0].status.state = TaskState::Running;
        new.tasks[0].running_at = Some(jiff::Timestamp::UNIX_EPOCH.into());
        assert!(OwnChange::between(&old, &new).is_empty());
        new.tasks[0].desired_state = TaskState::Shutdown;
        assert!(!OwnChange::between(&old, &new).is_empty());
    }
}
