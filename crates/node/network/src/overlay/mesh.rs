//! The routing mesh. Every node accepts connections on a published port, regardless of where the tasks run.
//! The client's source address is preserved.
//!
//! The *entry node* is the node that the client connects to, and the *target node* is the node that runs the
//! task. Each target node has a subnet of mesh addresses, with one address per entry node. A connection is
//! handled as follows:
//!
//! 1. The entry node DNATs the connection to the mesh address assigned to that entry node in the target
//!    node's subnet.
//! 2. The target node identifies the entry node from that address, marks the connection, and DNATs the
//!    connection to a local task.
//! 3. The task sends its replies to its default gateway on the target node. The mark selects a routing table
//!    whose default route points to the entry node.
//! 4. The entry node reverses its own translation.
//!
//! A single mesh address per target node would not be enough. If a client used the same source port for two
//! entry nodes, replies would return through the wrong entry node.
//!
//! A node needs a routing rule for every entry node, and the kernel evaluates rules one by one. In a large
//! cluster they are therefore grouped, and a packet skips the groups that cannot match its mark.
//!
//! While a node's last task is being stopped, the node forwards late connections to another node and acts as
//! their entry node. Replies return along the same path.

use super::plan::{DesiredLinks, Mesh, mesh_families};
use super::{MESH_LINK, host_address};
use crate::error::Result;
use crate::firewall::{MESH_MARK, MeshPortRules, MeshRules, UDP};
use crate::host::{self, Host};
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::route::{Action, LOCAL, MAIN, Route, Rule, Version};
use gantry_model::id::NodeId;
use gantry_model::overlay::{
    IngressPort, IngressTask, IpFamily, LARGE_MESH_POOL, MESH_POOL, MESH_POOL_6, MeshNode, OverlayState,
    Subnet, Transport, WAKE_PORT,
};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// Base routing table number. Entry node *i* uses this number plus *i*.
const ROUTE_TABLE_BASE: u32 = 0x6779_0000;
/// Priority of the mesh's routing rules, ahead of the main table (32766).
const RULE_PRIORITY: u32 = 26_000;
/// The number of node indexes in each group of routing rules.
const GROUP_SIZE: u32 = 256;

fn is_mark(mark: u32) -> bool {
    mark & 0xffff_0000 == MESH_MARK
}

/// Returns the addresses of this node's draining tasks.
pub fn leaving_here(state: &OverlayState) -> BTreeSet<IpAddr> {
    let ports = state.ingress.iter().flat_map(|ingress| &ingress.ports);
    let here = ports.flat_map(|port| &port.leaving).filter(|task| task.node == state.node_id);
    here.flat_map(|task| task.addresses.iter().copied()).collect()
}

/// Derives the mesh's firewall settings, or returns `None` if this node is not in the mesh. `closed` holds
/// the addresses of tasks that are being stopped.
pub fn rules(state: &OverlayState, closed: &BTreeSet<IpAddr>) -> Option<MeshRules> {
    let ingress = state.ingress.as_ref()?;
    let own = ingress.nodes.iter().find(|node| node.id == state.node_id)?;
    let others = || ingress.nodes.iter().filter(|node| node.id != own.id);
    let families = mesh_families(ingress);
    let entries = |family: IpFamily| others().map(move |entry| (own.entered_at(entry, family), entry.index));
    let forwarded_to =
        |node: &MeshNode| (node.address, node.entered_at(own, IpFamily::from_address(node.address)));
    let nodes = ingress.nodes.iter().map(|node| (&node.id, &**node)).collect();
    Some(MeshRules {
        link: MESH_LINK.to_owned(),
        others: others().map(|node| forwarded_to(node)).collect(),
        entries: families.iter().flat_map(|family| entries(*family)).collect(),
        probe_port: gantry_model::ports::PROBE,
        ports: ingress.ports.iter().map(|port| port_rules(port, own, &nodes, closed)).collect(),
    })
}

fn port_rules(
    port: &IngressPort,
    own: &MeshNode,
    nodes: &HashMap<&NodeId, &MeshNode>,
    closed: &BTreeSet<IpAddr>,
) -> MeshPortRules {
    let mut rules = MeshPortRules {
        protocol: port.protocol.number(),
        published: port.published,
        host_ip: port.host_ip,
        entry: Vec::new(),
        local: Vec::new(),
        leaving: Vec::new(),
        wakes: port.wakes && port.protocol == Transport::Tcp,
        is_yielded: false,
    };
    // Each task has its own entry, so that a node gets connections in proportion to its tasks.
    let target = |task: &IngressTask, address: IpAddr| {
        if task.node == own.id {
            return Some((address, port.target));
        }
        Some((nodes.get(&task.node)?.entered_at(own, IpFamily::from_address(address)), port.published))
    };
    let targets = |tasks: &[IngressTask], family: IpFamily| -> Vec<(IpAddr, u16)> {
        let of_family = |task: &IngressTask| {
            task.addresses.iter().copied().find(|ip| IpFamily::from_address(*ip) == family)
        };
        let mut all: Vec<_> = tasks.iter().filter_map(|task| target(task, of_family(task)?)).collect();
        all.sort_unstable();
        all
    };
    let here = |tasks: &[IngressTask]| -> Vec<IngressTask> {
        tasks.iter().filter(|task| task.node == own.id).cloned().collect()
    };
    for family in [IpFamily::V4, IpFamily::V6] {
        let (entry, leaving) = (targets(&port.tasks, family), targets(&port.leaving, family));
        let mut local = targets(&here(&port.tasks), family);
        local.dedup();
        if local.is_empty() {
            // The last local task is draining and keeps running until all nodes know. Keep using it: its
            // replacement's node may not know yet that the replacement is serving, and would send connections
            // back in a loop.
            let has_moved = |ip: &IpAddr| port.tasks.iter().any(|task| task.addresses.contains(ip));
            local = targets(&here(&port.leaving), family);
            local.retain(|(ip, _)| !closed.contains(ip) && !has_moved(ip));
        }
        if local.is_empty() {
            // The last local task is being stopped, but another node may not know yet (or ever, if its daemon
            // is down). Forward its connections to nodes that have a task, or else to the task that is still
            // running.
            local.clone_from(&entry);
        }
        if local.is_empty() {
            local = targets(&here(&port.leaving), family);
        }
        rules.entry.extend(entry);
        rules.local.extend(local);
        rules.leaving.extend(leaving);
    }
    rules
}

/// Reconciles the mesh's addresses, routes and routing rules.
///
/// # Errors
///
/// Fails if IPv6 forwarding is needed but cannot be enabled, or a netlink request fails.
pub fn apply(host: &Host, desired: &DesiredLinks) -> Result<()> {
    if desired.mesh.as_ref().is_some_and(|mesh| mesh.families.contains(&IpFamily::V6)) {
        host.forward_ipv6()?;
    }
    if desired.mesh.is_some() {
        host.relax_link(MESH_LINK)?;
    }
    host.route("mesh", |socket| {
        let link = socket.link(MESH_LINK)?.map(|link| link.index);
        let (mut wanted_routes, mut wanted_rules) = (BTreeSet::new(), BTreeSet::new());
        let mut batch = Vec::new();
        if let (Some(index), Some(mesh)) = (link, &desired.mesh) {
            let addresses: Vec<Address> =
                mesh.families.iter().map(|family| host_address(index, mesh.own.gateway(*family))).collect();
            let ours = |a: &Address| a.link == index && !host::is_link_local(a.ip);
            let old: Vec<Address> = socket.addresses()?.into_iter().filter(ours).collect();
            batch.extend(old.iter().filter(|a| !addresses.contains(a)).map(Address::delete));
            batch.extend(addresses.iter().filter(|a| !old.contains(a)).map(Address::add));
            wanted_routes = mesh.families.iter().flat_map(|family| routes(mesh, *family, index)).collect();
            wanted_rules = mesh.families.iter().flat_map(|family| routing_rules(mesh, *family)).collect();
        }
        let routes: BTreeSet<Route> =
            socket.routes()?.into_iter().filter(|route| is_ours(route, link)).collect();
        let rules: BTreeSet<Rule> =
            socket.mark_rules()?.into_iter().filter(|rule| is_mark(rule.mark)).collect();
        batch.extend(rules.difference(&wanted_rules).map(Rule::delete));
        batch.extend(routes.difference(&wanted_routes).map(Route::delete));
        batch.extend(wanted_routes.difference(&routes).map(Route::add));
        batch.extend(wanted_rules.difference(&rules).map(Rule::add));
        let refused = socket.batch(batch)?;
        // The kernel itself removes routes when their link or address is deleted.
        host::first(refused.into_iter().filter(|error| !error.is_missing() && !error.is_exists()).collect())
    })
}

/// Describes the mesh link or its routing rules if other software has removed or changed them, as
/// systemd-networkd does with rules when it restarts. `present` lists all addresses on the node.
pub(super) fn find_damage(host: &Host, mesh: &Mesh, present: &[Address]) -> Result<Option<String>> {
    let address = |family: &IpFamily| Subnet::new(mesh.own.gateway(*family), family.width());
    if !host.is_link_intact(MESH_LINK, &mesh.families.iter().map(address).collect::<Vec<_>>(), present)? {
        return Ok(Some(format!("interface {MESH_LINK}")));
    }
    // Listing thousands of rules is too slow to repeat this often. The periodic reconciliation covers them.
    if mesh.others.len() >= GROUP_SIZE as usize {
        return Ok(None);
    }
    let rules: BTreeSet<Rule> = host.route("mesh", |socket| socket.mark_rules())?.into_iter().collect();
    let is_complete = mesh.families.iter().all(|family| routing_rules(mesh, *family).is_subset(&rules));
    Ok((!is_complete).then(|| "routing rules".to_owned()))
}

/// Returns whether a route belongs to the routing mesh. All routes in the mesh's routing tables belong to the
/// mesh, as do routes to a mesh subnet through the mesh link.
fn is_ours(route: &Route, link: Option<u32>) -> bool {
    // The kernel's own local route for the link's address has the full prefix length.
    let to_mesh = |(pool, prefix): (Subnet, u8)| pool.contains(route.destination) && route.prefix == prefix;
    let pools = [(MESH_POOL, 24), (LARGE_MESH_POOL, 18), (MESH_POOL_6, 64)];
    is_mark(route.table) || Some(route.link) == link && pools.into_iter().any(to_mesh)
}

fn routes(mesh: &Mesh, family: IpFamily, link: u32) -> BTreeSet<Route> {
    let to = |prefix: Subnet| Route::on_link(prefix.address(), prefix.prefix(), link);
    let local = |entry: &MeshNode| Route { local: true, table: LOCAL, ..to(mesh.own.prefix(entry, family)) };
    let mut routes = BTreeSet::from([local(&mesh.own)]);
    for node in &mesh.others {
        // The gateway is outside the link's subnets, so the route needs the `onlink` flag.
        let via =
            |prefix| Route { gateway: Some(node.gateway(family)), onlink: true, table: MAIN, ..to(prefix) };
        let table = ROUTE_TABLE_BASE + u32::from(node.index);
        let back = Route { table, ..via(Subnet::new(family.unspecified(), 0)) };
        routes.extend([
            local(node),
            via(node.prefix(&mesh.own, family)),
            via(node.prefix(node, family)),
            back,
        ]);
    }
    routes
}

/// Returns the rules that select an entry node's routing table by the mark of a reply.
fn routing_rules(mesh: &Mesh, family: IpFamily) -> BTreeSet<Rule> {
    let family = if family == IpFamily::V4 { Version::V4 } else { Version::V6 };
    let rule =
        |priority, index: u32, mask, action| Rule { family, priority, mark: MESH_MARK | index, mask, action };
    // Each group has two priorities: the first for the rule that skips it, the second for its members.
    let members = |group: u32| RULE_PRIORITY + 2 * group;
    let indexes = || mesh.others.iter().map(|node| u32::from(node.index));
    let lookup =
        |index| rule(members(index / GROUP_SIZE), index, u32::MAX, Action::Lookup(ROUTE_TABLE_BASE + index));
    let mut rules: BTreeSet<Rule> = indexes().map(lookup).collect();
    let groups = indexes().max().unwrap_or(0) / GROUP_SIZE;
    for group in 1..=groups {
        let skip = Action::SkipOthers(members(group) + 1);
        rules.insert(rule(members(group) - 1, group * GROUP_SIZE, !(GROUP_SIZE - 1), skip));
    }
    rules.extend((groups > 0).then(|| rule(members(groups) + 1, 0, u32::MAX, Action::Nop)));
    rules
}

/// Returns whether any mesh target was removed between `old` and `new`. If `old` is `None`, the previous
/// targets are unknown, so a removal is assumed unless `new` has no ports.
fn loses(old: Option<&MeshRules>, new: &MeshRules) -> bool {
    let Some(old) = old else { return !new.ports.is_empty() };
    old.ports.iter().any(|was| {
        let now = new.ports.iter().find(|now| now.published == was.published && now.protocol == was.protocol);
        now.is_none_or(|now| {
            was.entry.iter().any(|target| !now.entry.contains(target))
                || was.local.iter().any(|target| !now.local.contains(target))
                || was.leaving.iter().any(|target| !now.leaving.contains(target))
        })
    })
}

/// Returns whether a UDP port has gained its first target.
fn gains(old: &MeshRules, new: &MeshRules) -> bool {
    new.ports.iter().filter(|port| port.protocol == UDP && !port.entry.is_empty()).any(|port| {
        let was = old.ports.iter().find(|was| was.published == port.published && was.protocol == UDP);
        was.is_none_or(|was| was.entry.is_empty())
    })
}

/// Deletes the conntrack entries of mesh connections to removed tasks. Leaving these entries in place would
/// blackhole UDP traffic and hang TCP connections.
///
/// TCP connections to a draining task are kept until the task exits. If a UDP flow began before its port was
/// published, the flow's entry is also deleted, because that entry bypasses address translation.
pub fn forget_stale(host: &Host, old: Option<&OverlayState>, state: &OverlayState) {
    // Treat draining tasks as closed, so that UDP flows are rebalanced.
    let rules_of = |state: &OverlayState| rules(state, &leaving_here(state));
    let Some(rules) = rules_of(state) else { return };
    let old = old.and_then(rules_of);
    if !loses(old.as_ref(), &rules) && !old.as_ref().is_some_and(|old| gains(old, &rules)) {
        return;
    }
    let own = host.route("addresses", |socket| socket.addresses()).unwrap_or_default();
    let is_own = |ip: IpAddr| own.iter().any(|address| address.ip == ip);
    let entries: BTreeSet<IpAddr> = rules.entries.iter().map(|(address, _)| *address).collect();
    let is_stale = |entry: &Entry| {
        let (to, protocol) = (entry.original.destination_port, entry.original.protocol);
        let find = |rules: &'_ MeshRules| {
            rules.ports.iter().find(|port| port.published == to && port.protocol == protocol).cloned()
        };
        let answers = (entry.reply.source, entry.reply.source_port);
        // The connection is being held or relayed by this node's reverse proxy.
        if answers.1 == WAKE_PORT {
            return false;
        }
        if answers.0 == entry.original.destination {
            let leads_on =
                |port: MeshPortRules| !port.entry.is_empty() && port.host_ip.is_none_or(|ip| ip == answers.0);
            return protocol == UDP && is_own(answers.0) && find(&rules).is_some_and(leads_on);
        }
        match find(&rules) {
            Some(port) if protocol != UDP && port.leaving.contains(&answers) => false,
            // Keep a forwarded TCP connection for as long as its task exists.
            Some(port) if entries.contains(&entry.original.destination) => {
                !port.local.contains(&answers) && (protocol == UDP || !port.entry.contains(&answers))
            }
            Some(port) => !port.entry.contains(&answers),
            // The port is no longer published, so match connections to its former tasks.
            None => old
                .as_ref()
                .and_then(find)
                .is_some_and(|port| port.entry.contains(&answers) || port.local.contains(&answers)),
        }
    };
    let result = host.netfilter_socket().and_then(|mut socket| {
        socket.delete_connections(is_stale).map_err(crate::error::kernel("mesh connections"))
    });
    if let Err(error) = result {
        tracing::debug!(cause = crate::chain(&error), "failed to delete conntrack entries for removed tasks");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules_of(entry: &[u8]) -> MeshRules {
        let targets: Vec<_> = entry.iter().map(|last| (IpAddr::from([198, 18, 2, *last]), 80)).collect();
        let (protocol, published, host_ip) = (6, 80, None);
        let port = MeshPortRules {
            protocol,
            published,
            host_ip,
            entry: targets,
            local: vec![],
            leaving: vec![],
            wakes: false,
            is_yielded: false,
        };
        MeshRules {
            link: MESH_LINK.into(),
            entries: vec![],
            others: vec![],
            probe_port: 7946,
            ports: vec![port],
        }
    }

    #[test]
    fn connections_are_looked_through_only_when_a_task_went() {
        assert!(loses(None, &rules_of(&[1])));
        assert!(!loses(Some(&rules_of(&[1])), &rules_of(&[1, 2])));
        assert!(loses(Some(&rules_of(&[1, 2])), &rules_of(&[2])));
        let mut ending = rules_of(&[2]);
        ending.ports[0].leaving = rules_of(&[1]).ports[0].entry.clone();
        assert!(loses(Some(&ending), &rules_of(&[2])), "what was told to stop has ended");
        let nothing = MeshRules { ports: vec![], ..rules_of(&[]) };
        assert!(loses(Some(&rules_of(&[1])), &nothing));
    }
}
