//! The node's nftables table as a function of its networks, published ports and mesh. Pure: the result is a
//! transaction.
//!
//! The table belongs to Gantry alone, and the host's tables are not touched. Users put their own rules into
//! the chain `gantry-user`. Forwarded packets pass it first, and it is never flushed. It sees a published
//! port with the container's address. The host's own forward chains also apply, because our table never
//! overrules another table's drop.
//!
//! | chain | hook | what it does |
//! |---|---|---|
//! | `raw` | prerouting, raw | keeps packets from our links away from 127.0.0.0/8 (the links have `route_localnet`) |
//! | `mesh-mark` | prerouting, mangle | allows only nodes to use mesh addresses; remembers the entry node of a connection; marks its replies |
//! | `prerouting`, `output` | dstnat | published ports |
//! | `input` | filter | refuses mesh ports without a task; keeps containers away from the tunnels' port |
//! | `mesh-unmark` | forward, mangle | removes the mark, which would otherwise affect the route of the outer VXLAN packet |
//! | `mesh-refuse` | output, route | sends refusals back through the entry node, to which the client sent its request |
//! | `mesh-leave` | postrouting, mangle | removes the mark of these refusals |
//! | `forward` | filter | isolation |
//! | `postrouting` | srcnat | masquerade |
//!
//! The table is for both families. Sets with addresses exist once for each family; those for IPv6 have a `6`
//! at the end of their name.
//!
//! A service that can have no task is woken by its first connection. This one is led to the node's router, which waits
//! for a task. The router learns from the kernel where the client wanted to go.
//!
//! The ports of the mesh and their tasks are elements of maps ([`crate::load_balance`]). If nothing else changes,
//! [`follow`] writes only the difference.
//!
//! 127.0.0.1:PORT works through `route_localnet` on our links, not through a proxy process. So nothing is
//! copied, and it continues to work while the daemon is not running. For [::1]:PORT a route does the same
//! ([`crate::host`]). The exception is a kernel that filters bridged IPv6 packets (br_netfilter). There,
//! replies would carry ::1 over the wire, so the port refuses at once and clients use 127.0.0.1.

use crate::load_balance;
use gantry_linux::netlink::ip_bytes;
use gantry_linux::nft::expr::{
    CtKey, MetaKey, R0, STATUS_DNAT, Unreachable, address_and_port, link_name, protocol_and_port, state,
};
use gantry_linux::nft::{
    ChainKind, Contents, Data, Element, Expr, Family, Hook, Rule, Set, SetRef, Transaction, Type, Verdict,
};
use gantry_model::overlay::{MESH_POOL, MESH_POOL_6, Subnet, WAKE_PORT};
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The chain for the user's own rules.
pub const USER_CHAIN: &str = "gantry-user";
/// Ports that are published on all addresses.
const PORTS: [&str; 2] = ["ports", "ports6"];
/// Ports that are published on one address.
const PORTS_AT: [&str; 2] = ["ports-at", "ports-at6"];
/// Published IPv6 ports that are refused at [::1] if it can't be translated.
const LOOPBACK: &str = "loopback6";
const LINKS: &str = "links";
/// The families, in the order of the names of their sets.
pub(crate) const FAMILIES: [Family; 2] = [Family::Ip, Family::Ip6];
/// Ports of the mesh.
const MESH_PORTS: &str = "mesh-ports";
/// Ports of the mesh that answer only at the addresses in [`MESH_AT`].
const MESH_LIMITED: &str = "mesh-limited";
/// Address, protocol and port of the ports in [`MESH_LIMITED`].
const MESH_AT: [&str; 2] = ["mesh-at", "mesh-at6"];
/// Maps protocol, port and slot to the target of connections that enter at this node.
const MESH_ENTRY: [&str; 2] = ["mesh-entry", "mesh-entry6"];
/// The same for connections that entered at another node.
const MESH_LOCAL: [&str; 2] = ["mesh-local", "mesh-local6"];
/// Ports of the mesh whose connections wait for a task while there is none.
const WAKE_PORTS: &str = "wake-ports";
/// Links, each with the virtual addresses of services whose connections from there do. Nobody else may reach them.
const WAKE_AT: [&str; 2] = ["wake-at", "wake-at6"];
/// Upper half of the marks of mesh connections. The lower half is the index of the entry node.
pub const MESH_MARK: u32 = 0x6779_0000;
const MESH_MARK_MASK: u32 = 0xffff_0000;
/// Protocol numbers.
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// The network 127.0.0.0/8.
const LOOPBACK_NET: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 0);

/// The data from which the table is made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRules {
    /// Bridges.
    pub bridges: Vec<BridgeRules>,
    /// Published ports.
    pub ports: Vec<PortRule>,
    /// Mesh.
    pub mesh: Option<MeshRules>,
    /// Whether the kernel filters bridged IPv6 packets.
    pub bridge_filter: bool,
    /// The UDP port of VXLAN, if the node is in a cluster with tunnels.
    pub tunnel_port: Option<u16>,
}

/// The name of the set for an address's family.
fn of_family(names: [&'static str; 2], ip: IpAddr) -> &'static str {
    names[usize::from(ip.is_ipv6())]
}

/// One bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgeRules {
    /// Name of its link.
    pub link: String,
    /// Subnets.
    pub subnets: Vec<Subnet>,
    /// Whether containers may talk to each other.
    pub icc: bool,
    /// Whether the node masquerades outgoing traffic.
    pub masquerade: bool,
    /// The addresses behind which it does so, at most one in each family. The default is that of the outgoing link.
    pub sources: Vec<IpAddr>,
    /// Whether it has no connection to the outside.
    pub internal: bool,
    /// Virtual addresses whose connections come here while their service has no task.
    pub wakes: Vec<IpAddr>,
}

/// One published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRule {
    /// Host address. The unspecified address means all.
    pub host_ip: IpAddr,
    /// Protocol number.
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
    /// This node's mesh address for each entry node, and the entry node's index.
    pub entries: Vec<(IpAddr, u16)>,
    /// Address of each other node, and its mesh network of the same family.
    pub others: Vec<(IpAddr, Subnet)>,
    /// Ports.
    pub ports: Vec<MeshPortRules>,
}

/// One port of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshPortRules {
    /// Protocol number.
    pub protocol: u8,
    /// Published port.
    pub published: u16,
    /// The only address at which it answers clients; `None` means all.
    pub host_ip: Option<IpAddr>,
    /// The targets of connections that enter at this node: for each task a mesh address or a local container,
    /// with its port.
    pub entry: Vec<(IpAddr, u16)>,
    /// The targets of connections that entered at another node: local containers. If none of them accepts
    /// requests, the entry node has not learned that yet. Then they go to other nodes, or to a container that
    /// still runs.
    pub local: Vec<(IpAddr, u16)>,
    /// Tasks that were told to stop but still run. They keep their open connections, but get no new ones.
    pub leaving: Vec<(IpAddr, u16)>,
    /// Whether connections wait at this node's router while there is no task.
    pub wakes: bool,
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
    /// Its elements, each with the name of its set.
    fn elements(self) -> impl Iterator<Item = (&'static str, Element)> {
        let port = protocol_and_port(self.protocol, self.host_port);
        let at_all = self.host_ip.is_unspecified();
        let name = of_family(if at_all { PORTS } else { PORTS_AT }, self.host_ip);
        let address = if at_all { Vec::new() } else { ip_bytes(self.host_ip) };
        let value = Some(Data::Bytes(address_and_port(self.target.0, self.target.1)));
        let own = Element { key: [address, port.clone()].concat(), value };
        let at_loopback = self.host_ip == Ipv6Addr::UNSPECIFIED || self.host_ip == Ipv6Addr::LOCALHOST;
        let loopback = at_loopback.then_some((LOOPBACK, Element { key: port, value: None }));
        [Some((name, own)), loopback].into_iter().flatten()
    }
}

/// Adds ports to the table.
pub fn add_ports(table: &str, ports: &[PortRule]) -> Transaction {
    replace_ports(table, &[], ports)
}

/// Removes ports from the table.
pub fn delete_ports(table: &str, ports: &[PortRule]) -> Transaction {
    replace_ports(table, ports, &[])
}

/// Replaces ports in one transaction, so that no connection finds the table without them.
pub fn replace_ports(table: &str, gone: &[PortRule], new: &[PortRule]) -> Transaction {
    let mut t = Transaction::new(Family::Inet, table);
    for (set, element) in gone.iter().flat_map(|port| port.elements()) {
        t.delete_elements(set, &[element]);
    }
    for (set, element) in new.iter().flat_map(|port| port.elements()) {
        t.add_elements(set, &[element]);
    }
    t
}

/// The targets of one family.
fn targets_for_family(family: Family, targets: &[(IpAddr, u16)]) -> impl Iterator<Item = &(IpAddr, u16)> {
    targets.iter().filter(move |(ip, _)| Family::for_ip(*ip) == family)
}

impl MeshPortRules {
    fn key(&self) -> Vec<u8> {
        protocol_and_port(self.protocol, self.published)
    }

    /// Its elements in the sets [`MESH_LIMITED`], [`MESH_AT`] and [`WAKE_PORTS`], and in the maps [`MESH_ENTRY`] and
    /// [`MESH_LOCAL`].
    fn elements(&self) -> Vec<(&'static str, Vec<Element>)> {
        let of = |names: [&'static str; 2], targets: &[(IpAddr, u16)]| {
            FAMILIES.map(|family| {
                let targets: Vec<Vec<u8>> = targets_for_family(family, targets)
                    .map(|(ip, port)| address_and_port(*ip, *port))
                    .collect();
                (names[usize::from(family == Family::Ip6)], load_balance::elements(&self.key(), &targets))
            })
        };
        let limits = self.host_ip.iter().flat_map(|ip| {
            let element = |key| vec![Element { key, value: None }];
            let at = [ip_bytes(*ip), self.key()].concat();
            [(MESH_LIMITED, element(self.key())), (of_family(MESH_AT, *ip), element(at))]
        });
        let wakes = self.wakes.then(|| (WAKE_PORTS, vec![Element { key: self.key(), value: None }]));
        limits.chain(wakes).chain(of(MESH_ENTRY, &self.entry)).chain(of(MESH_LOCAL, &self.local)).collect()
    }
}

/// The difference between two tables, if only ports of the mesh differ. (The ports of containers are changed
/// by [`add_ports`] and [`delete_ports`].)
pub fn follow(name: &str, old: &NodeRules, new: &NodeRules) -> Option<Transaction> {
    let mut t = Transaction::new(Family::Inet, name);
    let (was, is) = match (&old.mesh, &new.mesh) {
        _ if (&old.bridges, old.bridge_filter) != (&new.bridges, new.bridge_filter) => return None,
        _ if old.tunnel_port != new.tunnel_port => return None,
        (None, None) => return Some(t),
        (Some(was), Some(is)) => (was, is),
        _ => return None,
    };
    if (&was.link, &was.entries, &was.others) != (&is.link, &is.entries, &is.others) {
        return None;
    }
    let differing = |these: &[MeshPortRules], others: &[MeshPortRules]| -> Vec<MeshPortRules> {
        let others: HashMap<_, _> =
            others.iter().map(|port| ((port.protocol, port.published), port)).collect();
        let same = |port: &&MeshPortRules| others.get(&(port.protocol, port.published)) == Some(port);
        these.iter().filter(|port| !same(port)).cloned().collect()
    };
    for port in differing(&was.ports, &is.ports) {
        t.delete_elements(MESH_PORTS, &[Element { key: port.key(), value: None }]);
        for (map, elements) in port.elements() {
            t.delete_elements(map, &elements);
        }
    }
    for port in differing(&is.ports, &was.ports) {
        t.add_elements(MESH_PORTS, &[Element { key: port.key(), value: None }]);
        for (map, elements) in port.elements() {
            t.add_elements(map, &elements);
        }
    }
    if FAMILIES.iter().any(|family| mesh_counts(was, *family) != mesh_counts(is, *family)) {
        t.flush_chain("published").flush_chain("mesh-in");
        published(&mut t, Some(is), new.bridge_filter);
    }
    Some(t)
}

/// Whether an existing table may stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableInit {
    /// Keep the table and the user's chain, and replace everything else.
    Keep,
    /// Delete first what the table has, because another version made it with other sets or chains. The user's chain stays.
    Other(Contents),
    /// Delete the whole table first.
    Fresh,
}

/// A transaction that writes the whole table.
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
    let loopback =
        Set { key: vec![Type::Protocol, Type::Port], value: vec![], verdicts: false, elements: vec![] };
    t.set(LOOPBACK, &loopback).flush_set(LOOPBACK);
    let mut ports: BTreeMap<&str, Vec<Element>> = BTreeMap::new();
    for (set, element) in rules.ports.iter().flat_map(|port| port.elements()) {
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
    let keys: Vec<Element> = ports.iter().map(|port| Element { key: port.key(), value: None }).collect();
    t.add_elements(MESH_PORTS, &keys);
    for (map, elements) in ports.iter().flat_map(MeshPortRules::elements) {
        t.add_elements(map, &elements);
    }
}

/// Which numbers of targets occur in [`MESH_ENTRY`] and [`MESH_LOCAL`], for one family.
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
    t.chain("published").chain("mesh-in");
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
    ] {
        t.flush_chain(chain);
    }
}

fn raw(t: &mut Transaction, rules: &NodeRules) {
    t.rule("raw", &Rule::new().input_in(LINKS).daddr_in(LOOPBACK_NET, 8).drop());
    let Some(mesh) = &rules.mesh else { return };
    t.rule("raw", &Rule::new().input(&mesh.link).daddr_in(LOOPBACK_NET, 8).drop());
    // Only nodes may send to mesh addresses. Replies to nodes pass through here.
    for pool in [MESH_POOL, MESH_POOL_6] {
        let stranger =
            Rule::new().not_input(&mesh.link).not_input("lo").daddr_in(pool.address(), pool.prefix());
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
    // These are replies to connections that were passed on to a third node.
    t.rule("mesh-mark", &back(Rule::new().input(&mesh.link)));
    t.rule("mesh-refuse", &back(Rule::new()));
    for chain in ["mesh-unmark", "mesh-leave"] {
        let rule = Rule::new().output(&mesh.link).with(Expr::Meta { key: MetaKey::Mark, to: R0 });
        let zero = Expr::Immediate { to: R0, value: vec![0; 4] };
        t.rule(chain, &is_mesh_mark(rule).with(zero).with(Expr::SetMark { from: R0 }));
    }
}

fn is_mesh_mark(rule: Rule) -> Rule {
    rule.with(Expr::Mask { register: R0, mask: MESH_MARK_MASK.to_ne_bytes().to_vec() }).with(Expr::Compare {
        register: R0,
        equal: true,
        value: MESH_MARK.to_ne_bytes().to_vec(),
    })
}

fn nat(t: &mut Transaction, rules: &NodeRules) {
    // Translated packets never get here. The socket that holds the port would accept the others, and never
    // answer.
    let mut refuse = |closed: Rule, ports: &str| {
        let lookup = Expr::Lookup { set: SetRef::Named(ports.into()), key: R0, to: None, invert: false };
        let closed = closed.ct_state(state::NEW).load_protocol(R0).load_dport(R0 + 1).with(lookup);
        t.rule("input", &closed.clone().protocol(TCP).with(Expr::RejectTcp));
        t.rule("input", &closed.with(Expr::Reject(Unreachable::Port)));
    };
    if rules.bridge_filter {
        refuse(Rule::new().daddr(Ipv6Addr::LOCALHOST), LOOPBACK);
    }
    if let Some(mesh) = &rules.mesh {
        refuse(Rule::new(), MESH_PORTS);
        t.rule("prerouting", &Rule::new().input(&mesh.link).with(goto("mesh-in")));
    }
    // The node's own connections were translated on their way out. So this packet is from a neighbour, and the kernel
    // would refuse its address only after the translation.
    t.rule("prerouting", &Rule::new().daddr_in(LOOPBACK_NET, 8).with(Expr::Verdict(Verdict::Return)));
    for chain in ["prerouting", "output"] {
        t.rule(chain, &Rule::new().to_this_host().jump("published"));
    }
    published(t, rules.mesh.as_ref(), rules.bridge_filter);
}

/// The rules that look up the targets.
fn published(t: &mut Transaction, mesh: Option<&MeshRules>, bridge_filter: bool) {
    if bridge_filter {
        t.rule("published", &Rule::new().daddr(Ipv6Addr::LOCALHOST).with(Expr::Verdict(Verdict::Return)));
    }
    let lookup =
        |set: &str, invert| Expr::Lookup { set: SetRef::Named(set.into()), key: R0, to: None, invert };
    let wake = |rule: Rule| {
        let port = Expr::Immediate { to: R0, value: WAKE_PORT.to_be_bytes().to_vec() };
        rule.protocol(TCP).with(port).with(Expr::Redirect { port: R0 })
    };
    for (at, family) in WAKE_AT.into_iter().zip(FAMILIES) {
        // A link's name takes four registers. The test of the family uses the first one, too.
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
    // Ports with a task don't get here.
    let port = Rule::new().load_protocol(R0).load_dport(R0 + 1);
    t.rule("published", &wake(port.with(lookup(WAKE_PORTS, false))));
}

fn goto(chain: &str) -> Expr {
    Expr::Verdict(Verdict::Goto(chain.to_owned()))
}

fn forward(t: &mut Transaction, rules: &NodeRules) {
    t.rule("forward", &Rule::new().jump(USER_CHAIN));
    t.rule("forward", &Rule::new().ct_state(state::ESTABLISHED | state::RELATED).accept());
    if let Some(mesh) = &rules.mesh {
        t.rule("forward", &Rule::new().input(&mesh.link).ct_status(STATUS_DNAT).accept());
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
    }
    t.rule("forward", &Rule::new().output_in(LINKS).ct_status(STATUS_DNAT).accept());
    t.rule("forward", &Rule::new().output_in(LINKS).drop());
    // A node puts whatever arrives there into any of its overlay networks. Masqueraded, it would even seem to come from a node.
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
        // Another node may send a request to a mesh port here although the task is on that same node. The
        // request would return to it with its own address as the source, which is a martian, and the reply
        // would never leave that node. So the source is replaced with this node's mesh address.
        for (address, network) in &mesh.others {
            let back = Rule::new().saddr(*address).daddr_in(network.address(), network.prefix());
            t.rule("postrouting", &back.output(&mesh.link).masquerade());
        }
    }
    for (bridge, subnet) in rules.bridges.iter().flat_map(|b| b.subnets.iter().map(move |subnet| (b, subnet)))
    {
        let (link, ip, prefix) = (bridge.link.as_str(), subnet.address(), subnet.prefix());
        // A container may call a published port of a neighbour, or its own. Without this rule, the reply
        // would bypass the translation.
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
        };
        let mesh = MeshRules {
            link: "gmesh".into(),
            entries: vec![],
            others: vec![],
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
