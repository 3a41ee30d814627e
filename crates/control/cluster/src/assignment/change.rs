//! Deltas between two assignments of a node. For example, adding one service to a network that already has a
//! thousand services produces a delta with a single entry. This module performs no I/O.

use gantry_model::cluster_volume::CsiOperation;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::ingress_config::IngressConfig;
use gantry_model::list::ListChange;
use gantry_model::network::Network;
use gantry_model::overlay::change::OverlayChange;
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_model::task::Task;
use gantry_model::volume_move::MoveAssignment;
use gantry_model::volume_standby::StandbyAssignment;
use gantry_planner::Assignment;
use gantry_rbac::record::Entry;
use serde::{Deserialize, Serialize};

/// The difference between a node's assignment and a newer one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AssignmentChange {
    tasks: ListChange<Shared<Task>>,
    secrets: ListChange<Shared<Secret>>,
    configs: ListChange<Shared<Config>>,
    overlay: OverlayChange,
    networks: ListChange<Network>,
    #[serde(default)]
    http_ingress: ListChange<Shared<HttpIngressService>>,
    /// The new ingress configuration, if it changed. The tuple distinguishes a removal (`[null]`) in JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ingress_config: Option<(Option<Shared<IngressConfig>>,)>,
    /// The new RBAC index and the changed RBAC records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rbac: Option<(u64, ListChange<Shared<Entry>>)>,
    /// The full list of volume moves, if any of them changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    volume_moves: Option<Vec<MoveAssignment>>,
    /// The full list of standby copies, if any of them changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    standbys: Option<Vec<StandbyAssignment>>,
    /// The full list of operations on cluster volumes, if it changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    csi_operations: Option<Vec<CsiOperation>>,
}

impl AssignmentChange {
    /// Computes the delta from `old` to `new`. Ignores status changes that the node itself reported.
    pub fn between(old: &Assignment, new: &Assignment) -> Self {
        Self {
            tasks: ListChange::between(&old.tasks, &new.tasks),
            secrets: ListChange::between(&old.secrets, &new.secrets),
            configs: ListChange::between(&old.configs, &new.configs),
            overlay: OverlayChange::between(old.overlay.as_ref(), new.overlay.as_ref()),
            networks: ListChange::between(&old.networks, &new.networks),
            http_ingress: ListChange::between(&old.http_ingress, &new.http_ingress),
            ingress_config: (old.ingress_config != new.ingress_config).then(|| (new.ingress_config.clone(),)),
            rbac: (old.rbac != new.rbac)
                .then(|| (new.rbac.index, ListChange::between(&old.rbac.entries, &new.rbac.entries))),
            volume_moves: (old.volume_moves != new.volume_moves).then(|| new.volume_moves.clone()),
            standbys: (old.standbys != new.standbys).then(|| new.standbys.clone()),
            csi_operations: (old.csi_operations != new.csi_operations).then(|| new.csi_operations.clone()),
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
            overlay,
            networks,
            http_ingress,
            ingress_config,
            rbac,
            volume_moves,
            standbys,
            csi_operations,
        } = assignment;
        self.tasks.apply(tasks);
        self.secrets.apply(secrets);
        self.configs.apply(configs);
        self.overlay.apply(overlay);
        self.networks.apply(networks);
        self.http_ingress.apply(http_ingress);
        if let Some((config,)) = self.ingress_config {
            *ingress_config = config;
        }
        if let Some((index, change)) = self.rbac {
            rbac.index = index;
            change.apply(&mut rbac.entries);
        }
        if let Some(moves) = self.volume_moves {
            *volume_moves = moves;
        }
        if let Some(all) = self.standbys {
            *standbys = all;
        }
        if let Some(operations) = self.csi_operations {
            *csi_operations = operations;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{NetworkId, NodeId, ServiceId, TaskId};
    use gantry_model::overlay::{
        IngressPort, IngressState, OverlayEndpoint, OverlayNetwork, OverlayState, ServiceVip, Subnet,
        Transport,
    };
    use gantry_model::task::TaskState;
    use std::net::{IpAddr, Ipv4Addr};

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

    /// Builds an assignment with one task and one port per service.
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
        let overlay = OverlayState {
            node_id: NodeId::default(),
            node_address: Ipv4Addr::LOCALHOST.into(),
            networks: vec![network.into()],
            ingress: Some(
                IngressState {
                    vni: 4096,
                    ports: services.clone().map(port).collect(),
                    ..IngressState::default()
                }
                .into(),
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
