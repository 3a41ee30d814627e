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
//! While a node's last task is being stopped, the node forwards late connections to another node and acts as
//! their entry node. Replies return along the same path.

use super::plan::{DesiredLinks, Mesh, mesh_pools};
use super::{MESH_LINK, host_address};
use crate::error::Result;
use crate::firewall::{MESH_MARK, MeshPortRules, MeshRules, UDP};
use crate::host::{self, Host};
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::route::{LOCAL, MAIN, Route, Rule, Version};
use gantry_model::overlay::{
    IngressPort, IngressTask, IpFamily, MESH_POOL, MESH_POOL_6, MeshNode, OverlayState, Subnet, Transport,
    WAKE_PORT,
};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Base routing table number. Entry node *i* uses this number plus *i*.
const ROUTE_TABLE_BASE: u32 = 0x6779_0000;
/// Priority of the mesh's routing rules, ahead of the main table (32766).
const RULE_PRIORITY: u32 = 26_000;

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
    let pools = mesh_pools(ingress);
    let of_node = |pool: Subnet| others().map(move |node| (node.address, node.prefix(pool)));
    let entries = |pool: Subnet| others().map(move |entry| (own.entered_at(entry, pool), entry.index));
    Some(MeshRules {
        link: MESH_LINK.to_owned(),
        // Each node has a single source address, so keep only the mesh subnet of the same IP family.
        others: pools
            .iter()
            .flat_map(|pool| of_node(*pool))
            .filter(|(address, prefix)| IpFamily::from_address(*address) == prefix.family())
            .collect(),
        entries: pools.iter().flat_map(|pool| entries(*pool)).collect(),
        ports: ingress.ports.iter().map(|port| port_rules(port, own, &ingress.nodes, closed)).collect(),
    })
}

fn port_rules(
    port: &IngressPort,
    own: &MeshNode,
    nodes: &[MeshNode],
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
    };
    // Each task has its own entry, so that a node gets connections in proportion to its tasks.
    let target = |task: &IngressTask, address: IpAddr| {
        if task.node == own.id {
            return Some((address, port.target));
        }
        let node = nodes.iter().find(|node| node.id == task.node)?;
        let pool = if address.is_ipv4() { MESH_POOL } else { MESH_POOL_6 };
        Some((node.entered_at(own, pool), port.published))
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
    if desired.mesh.as_ref().is_some_and(|mesh| mesh.pools.contains(&MESH_POOL_6)) {
        host.forward_ipv6()?;
    }
    host.route("mesh", |socket| {
        let link = socket.link(MESH_LINK)?.map(|link| link.index);
        let (mut wanted_routes, mut wanted_rules) = (BTreeSet::new(), BTreeSet::new());
        let mut batch = Vec::new();
        if let (Some(index), Some(mesh)) = (link, &desired.mesh) {
            let addresses: Vec<Address> =
                mesh.pools.iter().map(|pool| host_address(index, mesh.own.gateway(*pool))).collect();
            let ours = |a: &Address| a.link == index && !host::is_link_local(a.ip);
            let old: Vec<Address> = socket.addresses()?.into_iter().filter(ours).collect();
            batch.extend(old.iter().filter(|a| !addresses.contains(a)).map(Address::delete));
            batch.extend(addresses.iter().filter(|a| !old.contains(a)).map(Address::add));
            wanted_routes = mesh.pools.iter().flat_map(|pool| routes(mesh, *pool, index)).collect();
            let rule = |pool: &Subnet, node: &MeshNode| {
                let family = match pool.family() {
                    IpFamily::V4 => Version::V4,
                    IpFamily::V6 => Version::V6,
                };
                let mark = MESH_MARK | u32::from(node.index);
                Rule {
                    family,
                    priority: RULE_PRIORITY,
                    mark,
                    table: ROUTE_TABLE_BASE + u32::from(node.index),
                }
            };
            let rules =
                mesh.pools.iter().flat_map(|pool| mesh.others.iter().map(move |node| rule(pool, node)));
            wanted_rules = rules.collect();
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

/// Returns whether a route belongs to the routing mesh. All routes in the mesh's routing tables belong to the
/// mesh, as do routes to a mesh subnet through the mesh link.
fn is_ours(route: &Route, link: Option<u32>) -> bool {
    let table = is_mark(route.table);
    // The kernel's own local route for the link's address has the full prefix length.
    let to_mesh = |pool: Subnet| pool.contains(route.destination) && route.prefix == mesh_prefix(pool);
    table || Some(route.link) == link && (to_mesh(MESH_POOL) || to_mesh(MESH_POOL_6))
}

/// Returns the prefix length of each node's mesh subnet.
fn mesh_prefix(pool: Subnet) -> u8 {
    match pool.family() {
        IpFamily::V4 => 24,
        IpFamily::V6 => 64,
    }
}

fn routes(mesh: &Mesh, pool: Subnet, link: u32) -> BTreeSet<Route> {
    let own_prefix = mesh.own.prefix(pool);
    let own = Route {
        local: true,
        table: LOCAL,
        ..Route::on_link(own_prefix.address(), own_prefix.prefix(), link)
    };
    let mut routes = BTreeSet::from([own]);
    for node in &mesh.others {
        let gateway = Some(node.gateway(pool));
        let prefix = node.prefix(pool);
        let to = Route::on_link(prefix.address(), prefix.prefix(), link);
        // The gateway is outside the link's subnets, so the route needs the `onlink` flag.
        let via = Route { gateway, onlink: true, ..to };
        routes.insert(Route { table: MAIN, ..via });
        let back = Route {
            table: ROUTE_TABLE_BASE + u32::from(node.index),
            destination: pool.family().unspecified(),
            prefix: 0,
            ..via
        };
        routes.insert(back);
    }
    routes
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
        };
        MeshRules { link: MESH_LINK.into(), entries: vec![], others: vec![], ports: vec![port] }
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
