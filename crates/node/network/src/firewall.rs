//! Builds nftables transactions from the node's networks, published ports and routing mesh. Performs no I/O.
//!
//! Custom rules belong in the `gantry-user` chain, which forwarded packets traverse first and which is never
//! flushed. It sees traffic to published ports after DNAT. The host's own tables also apply; see
//! `crate::host_firewall`.
//!
//! The base chains and their hooks are:
//!
//! - `raw` (prerouting, raw): drops packets from Gantry's links to 127.0.0.0/8, which `route_localnet` would
//!   otherwise allow.
//! - `mesh-mark` (prerouting, mangle): restricts mesh addresses to nodes, records each connection's entry
//!   node and marks its replies.
//! - `prerouting`, `output` (dstnat): translate published ports, for the clients that the host's firewall
//!   accepts.
//! - `input` (filter): rejects mesh ports with no tasks, limits what the mesh tunnel can reach, and blocks
//!   containers from the VXLAN port.
//! - `mesh-unmark` (forward, mangle): clears the mark, which would otherwise affect routing of the outer
//!   VXLAN packet.
//! - `mesh-refuse` (output, route): routes rejections back through the entry node that the client connected
//!   to.
//! - `mesh-leave` (postrouting, mangle): clears the mark on those rejections.
//! - `forward` (filter): isolates networks.
//! - `postrouting` (srcnat): masquerades outgoing traffic.
//!
//! The table handles both IPv4 and IPv6. Sets that contain addresses exist once per family, with a `6` suffix
//! for IPv6.
//!
//! A service that has scaled to zero is woken by its first connection. The connection is redirected to the
//! node's reverse proxy, which gets the original destination from the kernel and waits for a task.
//!
//! Mesh ports and their tasks are stored as map elements ([`crate::load_balance`]). If nothing else has
//! changed, [`follow`] writes only the difference.
//!
//! `127.0.0.1:PORT` works through `route_localnet` rather than a userland proxy, so no data is copied and it
//! keeps working while the daemon is down. A route does the same for `[::1]:PORT` ([`crate::host`]), unless
//! the kernel filters bridged IPv6 packets (br_netfilter). In that case replies would carry `::1` on the
//! wire, so these connections are left to the [forwarder](crate::forwarder).

use crate::load_balance;
use gantry_linux::netlink::ip_bytes;
use gantry_linux::nft::expr::{
    CtKey, MetaKey, R0, STATUS_DNAT, Unreachable, address_and_port, link_name, protocol_and_port, state,
};
use gantry_linux::nft::{
    ChainKind, Contents, Data, Element, Expr, Family, Hook, Rule, Set, SetRef, Transaction, Type, Verdict,
};
use gantry_model::overlay::{LARGE_MESH_POOL, MESH_POOL, MESH_POOL_6, Subnet, WAKE_PORT};
use gantry_model::ports::RELAY;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Name of the chain for user-defined rules.
pub const USER_CHAIN: &str = "gantry-user";
/// Names of the IPv4 and IPv6 maps for ports published on all host addresses.
const PORTS: [&str; 2] = ["ports", "ports6"];
/// Names of the IPv4 and IPv6 maps for ports published on a specific host address.
const PORTS_AT: [&str; 2] = ["ports-at", "ports-at6"];
/// Names of the sets of IPv6 ports that the forwarder relays to IPv4 containers: those published on all host
/// addresses, and those published on a specific one.
const RELAYED: [&str; 2] = ["relayed", "relayed-at"];
/// Name of the chain that selects the connections which the host's firewall accepts.
const HOST_FIREWALL: &str = "host-firewall";
/// The address at which the forwarder connects to mesh ports, whichever address they are published on.
pub(crate) const FORWARDER_TARGET: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 66);
const LINKS: &str = "links";
/// The address families, in the same order as the per-family set names.
pub(crate) const FAMILIES: [Family; 2] = [Family::Ip, Family::Ip6];
/// Name of the set of ports published through the routing mesh.
const MESH_PORTS: &str = "mesh-ports";
/// Mesh ports that are published only on the addresses in [`MESH_AT`].
const MESH_LIMITED: &str = "mesh-limited";
/// Names of the IPv4 and IPv6 sets that list the host addresses on which the ports in [`MESH_LIMITED`] accept
/// connections. Each element is an (address, protocol, port) tuple.
const MESH_AT: [&str; 2] = ["mesh-at", "mesh-at6"];
/// Names of the IPv4 and IPv6 maps for connections that enter the mesh at this node. Each maps (protocol,
/// port, load-balancing slot) to a target.
const MESH_ENTRY: [&str; 2] = ["mesh-entry", "mesh-entry6"];
/// Names of the IPv4 and IPv6 maps for connections that entered the mesh at another node. Each maps
/// (protocol, port, load-balancing slot) to a target.
const MESH_LOCAL: [&str; 2] = ["mesh-local", "mesh-local6"];
/// Name of the set of mesh ports whose service has scaled to zero. Connections to these ports wait until a
/// task starts.
const WAKE_PORTS: &str = "wake-ports";
/// Names of the IPv4 and IPv6 sets that hold the virtual IPs of services that can scale to zero. While such a
/// service has no tasks, connections wait for a task to start. Each element is a (link, virtual IP) pair,
/// because a virtual IP must be reachable only from its own network's link.
const WAKE_AT: [&str; 2] = ["wake-at", "wake-at6"];
/// The fixed upper 16 bits of the mark on routing mesh connections. The lower 16 bits of the mark hold the
/// index of the node that the client connected to.
pub const MESH_MARK: u32 = 0x6779_0000;
const MESH_MARK_MASK: u32 = 0xffff_0000;
/// Protocol numbers.
const ICMP: [u8; 2] = [1, 58];
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// The network 127.0.0.0/8.
const LOOPBACK_NET: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 0);

/// The metadata services of most clouds, and the other ones of Alibaba Cloud, Azure, EC2 and Compute Engine.
const CLOUD_METADATA: [IpAddr; 5] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// The inputs from which the nftables table is generated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRules {
    /// Firewall settings for each bridge.
    pub bridges: Vec<BridgeRules>,
    /// The bridges that Gantry created. The others belong to the user, and may be connected to a LAN.
    pub own_links: BTreeSet<String>,
    /// Published ports.
    pub ports: BTreeSet<PortRule>,
    /// Conditions for the external connections that may reach published ports, or `None` if all may.
    pub accepted: Option<Vec<Rule>>,
    /// The routing mesh, if it is active on this node.
    pub mesh: Option<MeshRules>,
    /// Whether the kernel filters bridged IPv6 packets.
    pub bridge_filter: bool,
    /// The VXLAN UDP port, if the node's cluster uses tunnels.
    pub tunnel_port: Option<u16>,
    /// Whether forwarded connections to the metadata services of clouds are rejected.
    pub blocks_cloud_metadata: bool,
}

/// Selects the set name for the address family of `ip`.
fn of_family(names: [&'static str; 2], ip: IpAddr) -> &'static str {
    names[usize::from(ip.is_ipv6())]
}

/// Firewall settings for one bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgeRules {
    /// Name of the bridge interface.
    pub link: String,
    /// The subnets attached to the bridge.
    pub subnets: Vec<Subnet>,
    /// Whether inter-container communication is allowed.
    pub icc: bool,
    /// Whether the node masquerades outgoing traffic.
    pub masquerade: bool,
    /// SNAT source addresses, at most one per address family. Defaults to the outgoing interface's address.
    pub sources: Vec<IpAddr>,
    /// Whether the bridge is isolated from external networks.
    pub internal: bool,
    /// Virtual IPs of services that can scale to zero. While such a service has no tasks, this node keeps
    /// incoming connections waiting.
    pub wakes: Vec<IpAddr>,
}

/// The DNAT mapping for a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortRule {
    /// The host IP, or the unspecified address for all host addresses.
    pub host_ip: IpAddr,
    /// IP protocol number.
    pub protocol: u8,
    /// Host port.
    pub host_port: u16,
    /// Address and port of the container.
    pub target: (IpAddr, u16),
}

/// The routing mesh on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshRules {
    /// Name of the tunnel link.
    pub link: String,
    /// This node's mesh addresses, as (address, node index) pairs. Each entry node forwards connections to a
    /// different address, so the destination address of a connection identifies the entry node.
    pub entries: Vec<(IpAddr, u16)>,
    /// For each other node, its own address and the mesh address of the same family at which this node
    /// forwards connections to it.
    pub others: Vec<(IpAddr, IpAddr)>,
    /// The UDP port of connectivity probes.
    pub probe_port: u16,
    /// The ports published through the mesh.
    pub ports: Vec<MeshPortRules>,
}

/// A port published through the routing mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshPortRules {
    /// IP protocol number.
    pub protocol: u8,
    /// Published port.
    pub published: u16,
    /// The host IP on which the port accepts connections, or `None` for all addresses.
    pub host_ip: Option<IpAddr>,
    /// Targets for connections that enter the mesh at this node, as one (address, port) pair per task. The
    /// address is a mesh address or the address of a local container.
    pub entry: Vec<(IpAddr, u16)>,
    /// Targets for connections that another node has forwarded to this node. The targets are normally the
    /// local containers that accept requests. A node with stale state may forward connections even when no
    /// such container exists. In that case, the targets are other nodes or a local container that is still
    /// running.
    pub local: Vec<(IpAddr, u16)>,
    /// Draining tasks, which keep their established connections but receive no new ones.
    pub leaving: Vec<(IpAddr, u16)>,
    /// Whether this node's reverse proxy keeps connections waiting while the service is scaled to zero.
    pub wakes: bool,
    /// Whether this node leaves the port to a host process. Its tasks still get connections from other nodes.
    pub is_yielded: bool,
}

fn link_set(bridges: &[BridgeRules]) -> Set {
    let elements = bridges.iter().map(|b| Element { key: link_name(&b.link), value: None }).collect();
    Set { key: vec![Type::LinkName], value: vec![], verdicts: false, elements }
}

fn port_map(family: Family, with_address: bool) -> Set {
    let mut key = vec![Type::Protocol, Type::Port];
    if with_address {
        key.insert(0, family.address());
    }
    Set { key, value: vec![family.address(), Type::Port], verdicts: false, elements: vec![] }
}

impl PortRule {
    /// Returns the port's element with the name of its set or map.
    fn element(self) -> (&'static str, Element) {
        let port = protocol_and_port(self.protocol, self.host_port);
        let at_all = self.host_ip.is_unspecified();
        let key = [if at_all { Vec::new() } else { ip_bytes(self.host_ip) }, port].concat();
        if self.host_ip.is_ipv6() != self.target.0.is_ipv6() {
            return (RELAYED[usize::from(!at_all)], Element { key, value: None });
        }
        let value = Some(Data::Bytes(address_and_port(self.target.0, self.target.1)));
        (of_family(if at_all { PORTS } else { PORTS_AT }, self.host_ip), Element { key, value })
    }
}

/// Builds a transaction that replaces published ports atomically, so that no connection is missed.
pub fn replace_ports(table: &str, gone: &[PortRule], new: &[PortRule]) -> Transaction {
    let mut t = Transaction::new(Family::Inet, table);
    for (set, element) in gone.iter().map(|port| port.element()) {
        t.delete_elements(set, &[element]);
    }
    for (set, element) in new.iter().map(|port| port.element()) {
        t.add_elements(set, &[element]);
    }
    t
}

/// Filters `targets` by address family.
fn targets_for_family(family: Family, targets: &[(IpAddr, u16)]) -> impl Iterator<Item = &(IpAddr, u16)> {
    targets.iter().filter(move |(ip, _)| Family::for_ip(*ip) == family)
}

impl MeshPortRules {
    fn key(&self) -> Vec<u8> {
        protocol_and_port(self.protocol, self.published)
    }

    /// Returns the port's elements for the mesh's sets and maps, each paired with the name of its set.
    fn elements(&self) -> Vec<(&'static str, Vec<Element>)> {
        let of = |names: [&'static str; 2], targets: &[(IpAddr, u16)]| {
            FAMILIES.map(|family| {
                let targets: Vec<Vec<u8>> = targets_for_family(family, targets)
                    .map(|(ip, port)| address_and_port(*ip, *port))
                    .collect();
                (names[usize::from(family == Family::Ip6)], load_balance::elements(&self.key(), &targets))
            })
        };
        let element = |key| vec![Element { key, value: None }];
        let limits = self.host_ip.iter().flat_map(|ip| {
            let at = |ip: IpAddr| (of_family(MESH_AT, ip), element([ip_bytes(ip), self.key()].concat()));
            let forwarder = (*ip != FORWARDER_TARGET).then(|| at(FORWARDER_TARGET.into()));
            [(MESH_LIMITED, element(self.key())), at(*ip)].into_iter().chain(forwarder)
        });
        let wakes = self.wakes.then(|| (WAKE_PORTS, element(self.key())));
        let served =
            limits.chain(wakes).chain([(MESH_PORTS, element(self.key()))]).chain(of(MESH_ENTRY, &self.entry));
        served.filter(|_| !self.is_yielded).chain(of(MESH_LOCAL, &self.local)).collect()
    }
}

/// Builds a transaction that updates the rules incrementally from `old` to `new`. Returns `None` if anything
/// other than mesh ports has changed. Differences in container ports are ignored, because [`replace_ports`]
/// applies those changes.
pub fn follow(name: &str, old: &NodeRules, new: &NodeRules) -> Option<Transaction> {
    let mut t = Transaction::new(Family::Inet, name);
    let (was, is) = match (&old.mesh, &new.mesh) {
        _ if (&old.bridges, old.bridge_filter) != (&new.bridges, new.bridge_filter) => return None,
        _ if (old.tunnel_port, &old.own_links, &old.accepted)
            != (new.tunnel_port, &new.own_links, &new.accepted) =>
        {
            return None;
        }
        (None, None) => return Some(t),
        (Some(was), Some(is)) => (was, is),
        _ => return None,
    };
    if (&was.link, &was.entries, &was.others) != (&is.link, &is.entries, &is.others) {
        return None;
    }
    let (before, after) = (by_number(was), by_number(is));
    for (key, ports) in &before {
        if after.get(key) != Some(ports) {
            // The addresses of one port share elements, which a transaction cannot delete twice.
            let [port] = ports[..] else { return None };
            for (map, elements) in port.elements() {
                t.delete_elements(map, &elements);
            }
        }
    }
    for (_, ports) in after.iter().filter(|(key, ports)| before.get(key) != Some(ports)) {
        for (map, elements) in ports.iter().flat_map(|port| port.elements()) {
            t.add_elements(map, &elements);
        }
    }
    if FAMILIES.iter().any(|family| mesh_counts(was, *family) != mesh_counts(is, *family)) {
        t.flush_chain("published").flush_chain("mesh-in");
        published(&mut t, Some(is), new.bridge_filter);
    }
    Some(t)
}

/// Groups the mesh's ports by protocol and number. A group has one entry for each of the port's addresses.
fn by_number(mesh: &MeshRules) -> BTreeMap<(u8, u16), Vec<&MeshPortRules>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for port in &mesh.ports {
        groups.entry((port.protocol, port.published)).or_default().push(port);
    }
    groups
}

/// How to treat an existing table when rewriting it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableInit {
    /// Keep the table and the user's chain, and replace everything else.
    Keep,
    /// Deletes the listed sets and chains before writing the table. Used when a different Gantry version
    /// created them. The user chain is kept.
    Other(Contents),
    /// Delete the whole table first.
    Fresh,
}

/// Builds a transaction that writes the whole table.
pub fn table(name: &str, rules: &NodeRules, start: TableInit) -> Transaction {
    let mut t = Transaction::new(Family::Inet, name);
    match start {
        TableInit::Keep => t.table(),
        TableInit::Other(contents) => t.table().keep_only(USER_CHAIN, &contents),
        TableInit::Fresh => t.fresh_table(),
    };
    chains(&mut t);
    t.set(LINKS, &Set { elements: vec![], ..link_set(&rules.bridges) }).flush_set(LINKS);
    t.add_elements(LINKS, &link_set(&rules.bridges).elements);
    for (family, (ports, ports_at)) in FAMILIES.into_iter().zip(PORTS.into_iter().zip(PORTS_AT)) {
        t.set(ports, &port_map(family, false)).flush_set(ports);
        t.set(ports_at, &port_map(family, true)).flush_set(ports_at);
    }
    for (name, with_address) in RELAYED.into_iter().zip([false, true]) {
        t.set(name, &Set { value: vec![], ..port_map(Family::Ip6, with_address) }).flush_set(name);
    }
    let mut ports: BTreeMap<&str, Vec<Element>> = BTreeMap::new();
    for (set, element) in rules.ports.iter().map(|port| port.element()) {
        ports.entry(set).or_default().push(element);
    }
    for (set, elements) in ports {
        t.add_elements(set, &elements);
    }
    for (at, family) in WAKE_AT.into_iter().zip(FAMILIES) {
        let key = vec![Type::LinkName, family.address()];
        t.set(at, &Set { key, value: vec![], verdicts: false, elements: vec![] }).flush_set(at);
        let all = rules.bridges.iter().flat_map(|bridge| bridge.wakes.iter().map(|ip| (&bridge.link, *ip)));
        let of_family = all.filter(|(_, ip)| Family::for_ip(*ip) == family);
        let key = |(link, ip): (&String, IpAddr)| [link_name(link), ip_bytes(ip)].concat();
        let elements: Vec<Element> = of_family.map(|one| Element { key: key(one), value: None }).collect();
        t.add_elements(at, &elements);
    }
    mesh_sets(&mut t, rules.mesh.as_ref());
    raw(&mut t, rules);
    input(&mut t, rules);
    nat(&mut t, rules);
    forward(&mut t, rules);
    postrouting(&mut t, rules);
    t
}

fn mesh_sets(t: &mut Transaction, mesh: Option<&MeshRules>) {
    let port = [Type::Protocol, Type::Port];
    let set = |key: &[Type], value: &[Type]| Set {
        key: key.to_vec(),
        value: value.to_vec(),
        verdicts: false,
        elements: vec![],
    };
    for ports in [MESH_PORTS, MESH_LIMITED, WAKE_PORTS] {
        t.set(ports, &set(&port, &[])).flush_set(ports);
    }
    for (at, family) in MESH_AT.into_iter().zip(FAMILIES) {
        t.set(at, &set(&[family.address(), Type::Protocol, Type::Port], &[])).flush_set(at);
    }
    for (map, family) in
        [MESH_ENTRY, MESH_LOCAL].into_iter().flat_map(|names| names.into_iter().zip(FAMILIES))
    {
        t.set(map, &set(&[Type::Protocol, Type::Port, Type::Mark], &[family.address(), Type::Port]));
        t.flush_set(map);
    }
    let ports = mesh.map_or(&[][..], |mesh| &mesh.ports);
    for (map, elements) in ports.iter().flat_map(MeshPortRules::elements) {
        t.add_elements(map, &elements);
    }
}

/// Returns the distinct target counts among the mesh ports, counting only targets in `family`. The first
/// result is for [`MESH_ENTRY`] and the second is for [`MESH_LOCAL`]. Ports with the same number of targets
/// share one load-balancing rule.
fn mesh_counts(mesh: &MeshRules, family: Family) -> [load_balance::Counts; 2] {
    [
        load_balance::counts(mesh.ports.iter().map(|port| targets_for_family(family, &port.entry).count())),
        load_balance::counts(mesh.ports.iter().map(|port| targets_for_family(family, &port.local).count())),
    ]
}

fn chains(t: &mut Transaction) {
    t.chain(USER_CHAIN);
    t.base_chain("raw", ChainKind::Filter, Hook::Prerouting, -300);
    t.base_chain("mesh-mark", ChainKind::Filter, Hook::Prerouting, -150);
    t.base_chain("prerouting", ChainKind::Nat, Hook::Prerouting, -100);
    t.base_chain("output", ChainKind::Nat, Hook::Output, -100);
    t.base_chain("input", ChainKind::Filter, Hook::Input, 0);
    t.base_chain("mesh-unmark", ChainKind::Filter, Hook::Forward, -150);
    t.base_chain("forward", ChainKind::Filter, Hook::Forward, 0);
    t.base_chain("postrouting", ChainKind::Nat, Hook::Postrouting, 100);
    t.base_chain("mesh-refuse", ChainKind::Route, Hook::Output, -150);
    t.base_chain("mesh-leave", ChainKind::Filter, Hook::Postrouting, -150);
    t.chain("published").chain("mesh-in").chain(HOST_FIREWALL);
    for chain in [
        "raw",
        "mesh-mark",
        "prerouting",
        "output",
        "input",
        "mesh-unmark",
        "mesh-refuse",
        "mesh-leave",
        "forward",
        "postrouting",
        "published",
        "mesh-in",
        HOST_FIREWALL,
    ] {
        t.flush_chain(chain);
    }
}

fn raw(t: &mut Transaction, rules: &NodeRules) {
    t.rule("raw", &Rule::new().input_in(LINKS).daddr_in(LOOPBACK_NET, 8).drop());
    let Some(mesh) = &rules.mesh else { return };
    t.rule("raw", &Rule::new().input(&mesh.link).daddr_in(LOOPBACK_NET, 8).drop());
    // Only cluster nodes may connect to mesh addresses. Match the original direction only, because replies to
    // nodes also traverse this chain.
    // Some clouds use the large pool for their own networks, so it is only claimed when needed.
    let is_large = mesh.entries.iter().any(|(address, _)| LARGE_MESH_POOL.contains(*address));
    for pool in [MESH_POOL, MESH_POOL_6].into_iter().chain(is_large.then_some(LARGE_MESH_POOL)) {
        let stranger =
            Rule::new().not_input(&mesh.link).not_input("lo").daddr_in(pool.address(), pool.prefix());
        // The large pool includes the broadcast address, which DHCP uses.
        let stranger = if pool == LARGE_MESH_POOL {
            stranger.load_daddr(Family::Ip, R0).with(not_broadcast())
        } else {
            stranger
        };
        t.rule("mesh-mark", &stranger.original().drop());
    }
    for family in FAMILIES {
        let mark = |(address, index): &(IpAddr, u16)| Element {
            key: ip_bytes(*address),
            value: Some(Data::Bytes((MESH_MARK | u32::from(*index)).to_ne_bytes().to_vec())),
        };
        let elements: Vec<Element> = targets_for_family(family, &mesh.entries).map(mark).collect();
        if !elements.is_empty() {
            let marks =
                Set { key: vec![family.address()], value: vec![Type::Mark], verdicts: false, elements };
            let lookup = Expr::Lookup { set: SetRef::Anonymous(marks), key: R0, to: Some(R0), invert: false };
            let rule = Rule::new().input(&mesh.link).ct_state(state::NEW).load_daddr(family, R0).with(lookup);
            t.rule("mesh-mark", &rule.with(Expr::SetCtMark { from: R0 }));
        }
    }
    let mark = Expr::Ct { key: CtKey::Mark, to: R0 };
    let back = |rule: Rule| {
        is_mesh_mark(rule.reply().with(mark.clone())).with(mark.clone()).with(Expr::SetMark { from: R0 })
    };
    t.rule("mesh-mark", &back(Rule::new().input_in(LINKS)));
    // Replies on connections that were forwarded to a third node.
    t.rule("mesh-mark", &back(Rule::new().input(&mesh.link)));
    t.rule("mesh-refuse", &back(Rule::new()));
    for chain in ["mesh-unmark", "mesh-leave"] {
        let rule = Rule::new().output(&mesh.link).with(Expr::Meta { key: MetaKey::Mark, to: R0 });
        let zero = Expr::Immediate { to: R0, value: vec![0; 4] };
        t.rule(chain, &is_mesh_mark(rule).with(zero).with(Expr::SetMark { from: R0 }));
    }
}

fn not_broadcast() -> Expr {
    Expr::Compare { register: R0, equal: false, value: Ipv4Addr::BROADCAST.octets().to_vec() }
}

fn is_mesh_mark(rule: Rule) -> Rule {
    rule.with(Expr::Mask { register: R0, mask: MESH_MARK_MASK.to_ne_bytes().to_vec() }).with(Expr::Compare {
        register: R0,
        equal: true,
        value: MESH_MARK.to_ne_bytes().to_vec(),
    })
}

/// Tests whether the key in the first registers is in a named set.
fn lookup(set: &str, invert: bool) -> Expr {
    Expr::Lookup { set: SetRef::Named(set.into()), key: R0, to: None, invert }
}

/// Extends `rule` to two rules that together match the packets for a mesh port. If a port is published on one
/// address, they leave the host's other addresses alone, because a host process may listen there.
fn to_mesh_port(rule: &Rule, family: Family) -> [Rule; 2] {
    let by_port = rule.clone().family(family).load_protocol(R0).load_dport(R0 + 1);
    let next = R0 + family.registers();
    let by_address = rule.clone().load_daddr(family, R0).load_protocol(next).load_dport(next + 1);
    [
        by_port.with(lookup(MESH_PORTS, false)).with(lookup(MESH_LIMITED, true)),
        by_address.with(lookup(MESH_AT[usize::from(family == Family::Ip6)], false)),
    ]
}

fn input(t: &mut Transaction, rules: &NodeRules) {
    let new = || Rule::new().ct_state(state::NEW);
    t.rule("input", &Rule::new().not_input("lo").protocol(TCP).dport(WAKE_PORT).jump(USER_CHAIN));
    // The host's firewall accepts this port so that redirected connections can reach it.
    t.rule("input", &new().ct_status(STATUS_DNAT).accept());
    t.rule("input", &new().not_input("lo").protocol(TCP).dport(WAKE_PORT).drop());
    // Relayed connections are not forwarded by the kernel, but the user's rules must apply to them too.
    let (incoming, next) = (|| Rule::new().not_input("lo").original(), R0 + Family::Ip6.registers());
    let by_port = || incoming().family(Family::Ip6).load_protocol(R0).load_dport(R0 + 1);
    let by_address = incoming().load_daddr(Family::Ip6, R0).load_protocol(next).load_dport(next + 1);
    let relayed = [by_port().with(lookup(RELAYED[0], false)), by_address.with(lookup(RELAYED[1], false))];
    for rule in relayed.into_iter().chain(to_mesh_port(&incoming(), Family::Ip6)) {
        t.rule("input", &rule.jump(USER_CHAIN));
    }
    let Some(mesh) = &rules.mesh else { return };
    // Reject untranslated IPv4 packets. Otherwise the socket that reserves the port would accept them and
    // never respond. The forwarder serves the IPv6 socket.
    let tunneled = || new().input(&mesh.link);
    let from_node = tunneled().load_protocol(R0).load_dport(R0 + 1).with(lookup(MESH_PORTS, false));
    for closed in to_mesh_port(&new(), Family::Ip).into_iter().chain([from_node]) {
        t.rule("input", &closed.clone().protocol(TCP).with(Expr::RejectTcp));
        t.rule("input", &closed.with(Expr::Reject(Unreachable::Port)));
    }
    // The host's firewall also accepts everything from the tunnel, which must not expose the host's services.
    t.rule("input", &tunneled().protocol(TCP).dport(RELAY).accept());
    t.rule("input", &tunneled().protocol(UDP).dport(mesh.probe_port).accept());
    for protocol in ICMP {
        t.rule("input", &tunneled().protocol(protocol).accept());
    }
    t.rule("input", &tunneled().drop());
}

fn nat(t: &mut Transaction, rules: &NodeRules) {
    if let Some(mesh) = &rules.mesh {
        t.rule("prerouting", &Rule::new().input(&mesh.link).with(goto("mesh-in")));
    }
    // Local connections are translated in the output chain, so this packet came from a neighbor. The kernel
    // only checks for a loopback destination after DNAT, so leave it untranslated.
    t.rule("prerouting", &Rule::new().daddr_in(LOOPBACK_NET, 8).with(Expr::Verdict(Verdict::Return)));
    t.rule("prerouting", &Rule::new().to_this_host().jump(HOST_FIREWALL));
    t.rule("output", &Rule::new().to_this_host().jump("published"));
    let accepted = match &rules.accepted {
        None => vec![Rule::new()],
        Some(external) => external
            .iter()
            .cloned()
            .chain(rules.own_links.iter().map(|link| Rule::new().input(link)))
            .collect(),
    };
    for rule in accepted {
        t.rule(HOST_FIREWALL, &rule.with(goto("published")));
    }
    published(t, rules.mesh.as_ref(), rules.bridge_filter);
}

/// Adds the DNAT rules for published ports.
fn published(t: &mut Transaction, mesh: Option<&MeshRules>, bridge_filter: bool) {
    if bridge_filter {
        t.rule("published", &Rule::new().daddr(Ipv6Addr::LOCALHOST).with(Expr::Verdict(Verdict::Return)));
    }
    let wake = |rule: Rule| {
        let port = Expr::Immediate { to: R0, value: WAKE_PORT.to_be_bytes().to_vec() };
        rule.protocol(TCP).with(port).with(Expr::Redirect { port: R0 })
    };
    for (at, family) in WAKE_AT.into_iter().zip(FAMILIES) {
        // An interface name occupies four registers. Load it last, because the family check also uses the
        // first.
        let rule = Rule::new().load_daddr(family, R0 + 4);
        let rule = rule.with(Expr::Meta { key: MetaKey::InputName, to: R0 });
        t.rule("published", &wake(rule.with(lookup(at, false))));
    }
    for (family, (ports, ports_at)) in FAMILIES.into_iter().zip(PORTS.into_iter().zip(PORTS_AT)) {
        t.rule("published", &Rule::new().dnat_by(SetRef::Named(ports_at.into()), family, true));
        t.rule("published", &Rule::new().dnat_by(SetRef::Named(ports.into()), family, false));
    }
    for (at, family) in MESH_AT.into_iter().zip(FAMILIES) {
        let next = R0 + family.registers();
        let limited = Rule::new().family(family).load_protocol(R0).load_dport(R0 + 1);
        let limited = limited.with(lookup(MESH_LIMITED, false)).load_daddr(family, R0);
        let elsewhere = limited.load_protocol(next).load_dport(next + 1).with(lookup(at, true));
        t.rule("published", &elsewhere.with(Expr::Verdict(Verdict::Return)));
    }
    for (n, family) in FAMILIES.into_iter().enumerate() {
        let [entry, local] = mesh.map(|mesh| mesh_counts(mesh, family)).unwrap_or_default();
        for (chain, map, counts) in [("published", MESH_ENTRY[n], entry), ("mesh-in", MESH_LOCAL[n], local)] {
            for count in counts {
                let lookup =
                    Expr::Lookup { set: SetRef::Named(map.into()), key: R0, to: Some(R0), invert: false };
                let rule = Rule::new().family(family).load_protocol(R0).load_dport(R0 + 1);
                let rule = rule.with(load_balance::draw(count, R0 + 2)).with(lookup);
                t.rule(
                    chain,
                    &rule.with(Expr::Dnat { family, address: R0, port: Some(R0 + family.registers()) }),
                );
            }
        }
    }
    // Only ports with no tasks reach this rule.
    let port = Rule::new().load_protocol(R0).load_dport(R0 + 1);
    t.rule("published", &wake(port.with(lookup(WAKE_PORTS, false))));
}

fn goto(chain: &str) -> Expr {
    Expr::Verdict(Verdict::Goto(chain.to_owned()))
}

fn forward(t: &mut Transaction, rules: &NodeRules) {
    t.rule("forward", &Rule::new().jump(USER_CHAIN));
    for address in CLOUD_METADATA.into_iter().filter(|_| rules.blocks_cloud_metadata) {
        // Some clouds serve DNS at the same address.
        let not_dns = Expr::Compare { register: R0, equal: false, value: 53_u16.to_be_bytes().to_vec() };
        let rule = Rule::new().daddr(address).protocol(TCP).load_dport(R0).with(not_dns);
        t.rule("forward", &rule.with(Expr::RejectTcp));
    }
    t.rule("forward", &Rule::new().ct_state(state::ESTABLISHED | state::RELATED).accept());
    if let Some(mesh) = &rules.mesh {
        t.rule("forward", &Rule::new().input(&mesh.link).ct_status(STATUS_DNAT).accept());
        t.rule("forward", &Rule::new().input(&mesh.link).drop());
    }
    for bridge in &rules.bridges {
        let link = bridge.link.as_str();
        let inside = Rule::new().input(link).output(link);
        if bridge.icc {
            t.rule("forward", &inside.accept());
        } else {
            t.rule("forward", &inside.clone().ct_status(STATUS_DNAT).accept())
                .rule("forward", &inside.drop());
        }
        if bridge.internal {
            t.rule("forward", &Rule::new().input(link).drop())
                .rule("forward", &Rule::new().output(link).drop());
        }
    }
    if let Some(mesh) = &rules.mesh {
        t.rule("forward", &Rule::new().output(&mesh.link).ct_status(STATUS_DNAT).accept());
        t.rule("forward", &Rule::new().output(&mesh.link).drop());
    }
    t.rule("forward", &Rule::new().output_in(LINKS).ct_status(STATUS_DNAT).accept());
    t.rule("forward", &Rule::new().output_in(LINKS).drop());
    // Block containers from the VXLAN port, through which they could inject packets into any overlay network.
    // After masquerading, those packets would even appear to come from a node.
    if let Some(port) = rules.tunnel_port {
        let of_container = Rule::new().input_in(LINKS).protocol(UDP).dport(port).drop();
        t.rule("forward", &of_container).rule("input", &of_container);
    }
}

fn postrouting(t: &mut Transaction, rules: &NodeRules) {
    let loopback = || [Rule::new().saddr_in(LOOPBACK_NET, 8), Rule::new().saddr(Ipv6Addr::LOCALHOST)];
    for own in loopback() {
        t.rule("postrouting", &own.output_in(LINKS).masquerade());
    }
    if let Some(mesh) = &rules.mesh {
        for own in loopback() {
            t.rule("postrouting", &own.output(&mesh.link).masquerade());
        }
        // Hairpin case: a peer connects to a mesh port on this node, but the task runs on that peer. The peer
        // would receive a martian packet with its own source address, and the reply would never leave the
        // peer. To avoid this, SNAT to this node's mesh address.
        for family in FAMILIES {
            let pairs = mesh.others.iter().filter(|(address, _)| Family::for_ip(*address) == family);
            let key = |(from, to): &(IpAddr, IpAddr)| [ip_bytes(*from), ip_bytes(*to)].concat();
            let elements: Vec<Element> = pairs.map(|pair| Element { key: key(pair), value: None }).collect();
            if !elements.is_empty() {
                let set = Set { key: vec![family.address(); 2], value: vec![], verdicts: false, elements };
                let rule = Rule::new().output(&mesh.link).load_saddr(family, R0);
                let lookup = Expr::Lookup { set: SetRef::Anonymous(set), key: R0, to: None, invert: false };
                t.rule(
                    "postrouting",
                    &rule.load_daddr(family, R0 + family.registers()).with(lookup).masquerade(),
                );
            }
        }
    }
    for (bridge, subnet) in rules.bridges.iter().flat_map(|b| b.subnets.iter().map(move |subnet| (b, subnet)))
    {
        let (link, ip, prefix) = (bridge.link.as_str(), subnet.address(), subnet.prefix());
        // Hairpin NAT: when a container connects to its own or a neighbor's published port, the reply would
        // otherwise bypass the translation.
        let hairpin = Rule::new().saddr_in(ip, prefix).output(link).ct_status(STATUS_DNAT);
        t.rule("postrouting", &hairpin.masquerade());
        if bridge.masquerade && !bridge.internal {
            let outgoing = Rule::new().saddr_in(ip, prefix).not_output(link);
            let rule = match bridge.sources.iter().find(|source| source.is_ipv6() == ip.is_ipv6()) {
                Some(source) => outgoing.snat_to(*source),
                None => outgoing.masquerade(),
            };
            t.rule("postrouting", &rule);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(ports: u16) -> NodeRules {
        let port = |published| MeshPortRules {
            protocol: TCP,
            published,
            host_ip: None,
            entry: vec![(IpAddr::from([198, 18, 2, 1]), published)],
            local: vec![],
            leaving: vec![],
            wakes: false,
            is_yielded: false,
        };
        let mesh = MeshRules {
            link: "gmesh".into(),
            entries: vec![],
            others: vec![],
            probe_port: 7946,
            ports: (1..=ports).map(port).collect(),
        };
        NodeRules { mesh: Some(mesh), ..NodeRules::default() }
    }

    #[test]
    fn one_published_service_more_writes_as_much_among_a_thousand_as_among_ten() {
        let written =
            |count| follow("t", &rules(count), &rules(count + 1)).expect("only ports differ").size();
        assert_eq!(written(1000), written(10));
        assert!(written(1000) < 500, "{}", written(1000));
        let bridge = |link: &str| BridgeRules {
            link: link.into(),
            subnets: vec![MESH_POOL],
            icc: true,
            masquerade: true,
            sources: vec![],
            internal: false,
            wakes: vec![],
        };
        assert!(follow("t", &rules(1), &NodeRules { bridges: vec![bridge("b")], ..rules(1) }).is_none());
    }
}
