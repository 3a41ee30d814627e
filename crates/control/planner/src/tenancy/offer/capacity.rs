//! Capacity available to an owner. Accepted tasks count as using capacity even before they are scheduled.

use crate::amounts::{Amounts, Resource};
use crate::eligibility::is_open;
use crate::reservation;
use crate::state::{Placement, State};
use crate::team::Ledger;
use gantry_model::node::Node;
use gantry_model::offer::{PORTS, ReservedResources};
use gantry_model::service::PublishMode;
use gantry_model::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The node capacity and quota currently available to an owner.
pub struct Capacity<'s> {
    /// The state, with all accepted tasks assigned to their nodes.
    pub state: State,
    owner: &'s str,
    used: Amounts,
    /// The offered ports that the routing mesh publishes on every node.
    meshed: BTreeSet<u16>,
}

/// What a scheduler can use on one node.
#[derive(Debug, Clone, Default)]
pub struct Free {
    /// Unreserved CPU, memory and disk space.
    pub amounts: Amounts,
    /// The ports in [`PORTS`] that are not available.
    pub taken_ports: BTreeSet<u16>,
    /// The unused parts of the scheduler's reservations.
    pub reservations: BTreeMap<String, ReservedResources>,
}

impl Free {
    /// Returns the available ports as inclusive ranges.
    pub fn ports(&self) -> Vec<[u16; 2]> {
        let starts = [*PORTS.start()].into_iter().chain(self.taken_ports.iter().map(|port| port + 1));
        let ends = self.taken_ports.iter().map(|port| port - 1).chain([*PORTS.end()]);
        starts.zip(ends).filter(|(start, end)| start <= end).map(Into::into).collect()
    }
}

impl<'s> Capacity<'s> {
    pub fn new(base: &State, owner: &'s str, now: Time) -> Self {
        let mut state = base.clone();
        for handle in base.indexes.unplaced.iter() {
            let Some(task) = base.tasks.at(handle) else { continue };
            if !task.node_id.is_empty() && task.is_in_run() && task.status.err.is_empty() {
                let placement = Placement { node: &task.node_id, attachments: Vec::new(), now, message: "" };
                state.place(base.index(), handle, placement);
            }
        }
        let meshed = base.indexes.ports.iter().filter(|((_, port), services)| {
            PORTS.contains(port) && services.values().any(|mode| *mode == PublishMode::Ingress)
        });
        let (used, meshed) = (Ledger::new(&state).used(&state, owner), meshed.map(|((_, port), _)| *port));
        Self { state, owner, used, meshed: meshed.collect() }
    }

    /// Returns what `scheduler` can use on a node, or `None` if the node does not accept the owner's tasks.
    pub fn on(&self, node: &Node, scheduler: &str) -> Option<Free> {
        if !is_open(node) || node.owner().is_some_and(|owner| owner != self.owner) {
            return None;
        }
        let taken = reservation::reserved(&self.state, node);
        let free = Amounts::of_node(node) - Amounts::new(taken.nano_cpus, taken.memory_bytes);
        let disk = i128::from(node.disk_bytes().unwrap_or(0)) - i128::from(taken.disk_bytes);
        let own = reservation::on_node(&self.state, &node.id)
            .filter(|it| it.spec.scheduler == scheduler && it.spec.owner == self.owner);
        Some(Free {
            amounts: Amounts::by(
                |resource| if resource == Resource::Storage { disk } else { free[resource] },
            ),
            taken_ports: taken.ports.range(PORTS).chain(&self.meshed).copied().collect(),
            reservations: own
                .map(|it| (it.metadata.name.clone(), reservation::unused(&self.state, it)))
                .collect(),
        })
    }

    /// Returns the owner's remaining quota. Each launched task is a job and counts toward the owner's limit
    /// on the number of services. If the owner has reached that limit, the remaining quota is therefore zero.
    pub fn allowed(&self) -> Amounts {
        let accounts = &self.state.indexes.accounts;
        let (quota, has) =
            (accounts.quota(self.owner), accounts.get(self.owner).map_or(0, |account| account.services));
        if quota.services.is_some_and(|most| has >= most) {
            Amounts::default()
        } else {
            quota.left(self.used)
        }
    }

    /// Returns an error message if `wanted` exceeds what is `free` on a node, or `cost` exceeds the quota.
    pub fn shortage(&self, node: &Node, free: Amounts, wanted: Amounts, cost: Amounts) -> Option<String> {
        if let Some(resource) = Resource::ALL.into_iter().find(|&it| wanted[it] > free[it].max(0)) {
            let [free, wanted] =
                [free[resource].max(0), wanted[resource]].map(|amount| resource.show(amount));
            let (host, key) = (&node.description.hostname, resource.key());
            return Some(format!("insufficient {key} on {host}: {free} free, {wanted} requested"));
        }
        let (owner, used) = (self.owner, self.used);
        let (resource, limit) =
            self.state.indexes.accounts.quota(owner).exceeded(used, Amounts::default(), cost)?;
        let [limit, cost, used] = [limit, cost[resource], used[resource]].map(|amount| resource.show(amount));
        Some(format!(
            "quota of {owner} exceeded: {} limit is {limit}, with {cost} requested and {used} in use",
            resource.key()
        ))
    }
}
