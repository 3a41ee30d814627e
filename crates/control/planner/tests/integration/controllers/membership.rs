//! Nodes are promoted and demoted. Only demoted managers are removed from the store's members, and after each
//! step the nodes show exactly the members, their reachability and the one leader.

use super::{Cluster, NODES, Scenario};
use crate::world::{World, node};
use gantry_model::id::NodeId;
use gantry_model::node::{NodeRole, Reachability};
use gantry_planner::membership::{Action, Members, Membership};
use std::collections::BTreeSet;

pub struct Managers {
    membership: Membership,
    /// The members of the store.
    voters: BTreeSet<NodeId>,
}

impl Managers {
    pub fn new(world: &World) -> Self {
        Self { membership: Membership::new(&world.state, node(1)), voters: (1..=3).map(node).collect() }
    }
}

fn number_of(id: &NodeId) -> usize {
    (1..=NODES).find(|number| node(*number) == *id).expect("a node")
}

impl Scenario for Managers {
    fn expected_events(&self) -> &'static [&'static str] {
        &["membership: removed", "membership: unreachable", "membership: leader replaced"]
    }

    fn start_term(&mut self, cluster: &Cluster) {
        self.membership = Membership::new(&cluster.world.state, node(cluster.leader));
    }

    fn step(&mut self, cluster: &mut Cluster) {
        if cluster.one_in(10) {
            let number = cluster.some_follower();
            let role = cluster.pick(&[NodeRole::Manager, NodeRole::Manager, NodeRole::Worker]);
            cluster.world.change_node(number, |node| node.spec.role = role);
            self.voters.extend(cluster.is_manager(number).then(|| node(number)));
        }
        let members = Members {
            addresses: self.voters.iter().map(|id| (id.clone(), format!("{id}:2377"))).collect(),
            voters: self.voters.clone(),
            reachable: (1..=NODES).filter(|number| cluster.is_connected(*number)).map(node).collect(),
            is_cut_off: false,
        };

        let mut removals = BTreeSet::new();
        for action in self.membership.plan(&cluster.world.state, &members) {
            match action {
                Action::Remove(id) => removals.extend([id]),
                Action::SetStatus(id, status) => {
                    let leads = status.as_ref().is_some_and(|status| status.leader);
                    cluster.record("membership: leader replaced", leads && cluster.second > 0);
                    cluster.world.change_node(number_of(&id), |node| node.manager_status = status);
                }
                Action::HandOver => panic!("a leader that all nodes reach hands over"),
            }
        }

        let demoted = self.voters.iter().filter(|id| !cluster.is_manager(number_of(id)));
        assert_eq!(removals, demoted.cloned().collect::<BTreeSet<_>>(), "at second {}", cluster.second);
        for number in 1..=NODES {
            let (id, is_connected) = (node(number), cluster.is_connected(number));
            let reachability = if is_connected { Reachability::Reachable } else { Reachability::Unreachable };
            let expected =
                self.voters.contains(&id).then_some((number == cluster.leader, Some(reachability)));
            let status = &cluster.world.state.node(&id).expect("the node").manager_status;
            let shown = status.as_ref().map(|status| (status.leader, status.reachability));
            assert_eq!(shown, expected, "{id} at second {}", cluster.second);
            cluster.record("membership: unreachable", expected.is_some() && !is_connected);
        }
        // Raft may reject a removal, which must then be planned again, possibly by the next leader.
        if !removals.is_empty() && cluster.one_in(2) {
            self.voters.retain(|id| !removals.contains(id));
            cluster.record("membership: removed", true);
        }
    }
}
