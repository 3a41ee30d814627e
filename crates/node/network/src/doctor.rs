//! Diagnoses the node's kernel features and network settings, reporting the impact of each problem and how to
//! fix it.
//!
//! Kernel features are tested by briefly using them in a private network namespace.

use gantry_linux::netlink::link::{Kind, NewLink, OuterFragments, Peer};
use gantry_linux::netlink::{Error, Socket};
use gantry_linux::netns::NetNs;
use gantry_linux::nft::expr::{Rule, Unreachable};
use gantry_linux::nft::{self, ChainKind, Expr, Family, Hook, Transaction};
use gantry_linux::sysctl;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The check passed.
    Ok,
    /// Functionality is degraded or at risk.
    Warn,
    /// A required feature is unavailable.
    Fail,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Name of the checked feature or setting.
    pub name: String,
    /// Severity of the result.
    pub level: Level,
    /// Description of the observed state.
    pub what: String,
    /// The impact of the problem. Empty if the check passed.
    pub cost: String,
    /// The suggested fix. Empty if the check passed.
    pub remedy: String,
}

impl Finding {
    fn ok(name: &str, what: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            level: Level::Ok,
            what: what.into(),
            cost: String::new(),
            remedy: String::new(),
        }
    }

    fn bad(name: &str, level: Level, what: impl Into<String>, cost: &str, remedy: &str) -> Self {
        Self { name: name.into(), level, what: what.into(), cost: cost.into(), remedy: remedy.into() }
    }
}

/// The node settings to check.
#[derive(Debug, Clone)]
pub struct Scope {
    /// UDP port for VXLAN traffic.
    pub vxlan_port: u16,
    /// UDP port for control probes.
    pub probe_port: u16,
    /// This node's address as seen by other nodes.
    pub node_address: Option<IpAddr>,
}

impl Default for Scope {
    fn default() -> Self {
        Self {
            vxlan_port: gantry_model::ports::VXLAN,
            probe_port: gantry_model::ports::PROBE,
            node_address: None,
        }
    }
}

/// Runs all checks with the default ports. Must be called as root, from the node's network namespace.
pub fn checks() -> Vec<Finding> {
    checks_of(&Scope::default())
}

/// Runs all checks with the given settings.
pub fn checks_of(scope: &Scope) -> Vec<Finding> {
    let mut findings = match NetNs::anonymous() {
        Ok(netns) => netns.run(features).unwrap_or_else(|error| vec![no_namespace(&error)]),
        Err(error) => vec![no_namespace(&error)],
    };
    findings.push(forwarding());
    findings.push(rp_filter());
    findings.push(br_netfilter());
    findings.push(host_firewall());
    findings.push(conntrack());
    findings.push(mtu(scope));
    findings.push(vxlan_port(scope));
    findings.push(probe_port(scope));
    findings
}

fn no_namespace(error: &gantry_linux::netns::Error) -> Finding {
    let what = crate::chain(error);
    let remedy = "run as root, with a kernel built with CONFIG_NET_NS";
    Finding::bad(
        "network namespaces",
        Level::Fail,
        what,
        "containers cannot have their own network namespace",
        remedy,
    )
}

/// Tests kernel features. Must run in a private namespace.
fn features() -> Vec<Finding> {
    let mut findings = vec![Finding::ok("network namespaces", "work")];
    let (mut route, mut netfilter) = match (Socket::route(), Socket::netfilter()) {
        (Ok(route), Ok(netfilter)) => (route, netfilter),
        (Err(error), _) | (_, Err(error)) => {
            let what = crate::chain(&error);
            findings.push(Finding::bad(
                "netlink",
                Level::Fail,
                what,
                "networks cannot be created",
                "run as root, with a kernel built with CONFIG_NETFILTER_NETLINK",
            ));
            return findings;
        }
    };
    let vxlan = Kind::Vxlan {
        vni: 1,
        port: 4789,
        local: Ipv4Addr::LOCALHOST.into(),
        proxy: true,
        fragments: OuterFragments::Inherit,
    };
    let peer = Peer { name: "try-p", netns: None, mac: None, mtu: None };
    for (name, kind, level, cost, remedy) in [
        (
            "bridge",
            Kind::Bridge,
            Level::Fail,
            "bridge and overlay networks are unavailable",
            "load the module: modprobe bridge",
        ),
        (
            "veth",
            Kind::Veth(peer),
            Level::Fail,
            "container interfaces cannot be created",
            "load the module: modprobe veth",
        ),
        (
            "VXLAN",
            vxlan,
            Level::Fail,
            "overlay networks and the routing mesh do not work between nodes",
            "load the module: modprobe vxlan",
        ),
    ] {
        let tried = route.request(NewLink::new(&format!("try-{}", name.to_lowercase()), kind).message());
        findings.push(feature(name, tried, level, cost, remedy));
    }
    let parent = route.link("try-veth").ok().flatten().map_or(0, |link| link.index);
    let macvlan = Kind::Macvlan { parent, mode: 4 };
    let tried = route.request(NewLink::new("try-macvlan", macvlan).message());
    let (cost, remedy) = ("macvlan networks cannot be created", "load the module: modprobe macvlan");
    findings.push(feature("macvlan", tried, Level::Warn, cost, remedy));
    findings.extend(nftables(&mut netfilter));
    findings
}

fn feature(name: &str, tried: Result<(), Error>, level: Level, cost: &str, remedy: &str) -> Finding {
    match tried {
        Ok(()) => Finding::ok(name, "works"),
        Err(error) => Finding::bad(name, level, crate::chain(&error), cost, remedy),
    }
}

fn nftables(netfilter: &mut Socket) -> Vec<Finding> {
    let mut findings = Vec::new();
    let ip = IpAddr::from(Ipv4Addr::LOCALHOST);
    let nat = |hook| {
        move |t: &mut Transaction| {
            t.base_chain("c", ChainKind::Nat, hook, -100);
        }
    };
    type Fill = Box<dyn Fn(&mut Transaction)>;
    let features: [(&str, Level, &str, Fill); 7] = [
        (
            "nftables",
            Level::Fail,
            "published ports, network isolation and outbound container traffic do not work",
            Box::new(|t| {
                t.base_chain("c", ChainKind::Filter, Hook::Forward, 0)
                    .rule("c", &Rule::new().input("lo").accept());
            }),
        ),
        (
            "nftables nat",
            Level::Fail,
            "published ports and virtual IPs do not work",
            Box::new(move |t| {
                nat(Hook::Output)(t);
                t.rule("c", &Rule::new().daddr(ip).dnat_to(ip, 1));
            }),
        ),
        (
            "nftables IPv6 nat",
            Level::Fail,
            "published ports do not work. IPv4 ports are also affected, because IPv4 and IPv6 rules share \
             one nftables table",
            Box::new(move |t| {
                nat(Hook::Output)(t);
                t.rule("c", &Rule::new().daddr(Ipv6Addr::LOCALHOST).dnat_to(Ipv6Addr::LOCALHOST, 1));
            }),
        ),
        (
            "nftables fib",
            Level::Fail,
            "published ports do not work",
            Box::new(move |t| {
                nat(Hook::Prerouting)(t);
                t.rule("c", &Rule::new().to_this_host().accept());
            }),
        ),
        (
            "nftables numgen",
            Level::Fail,
            "virtual IPs and the routing mesh cannot balance connections across multiple tasks",
            Box::new(move |t| {
                nat(Hook::Output)(t);
                t.rule("c", &Rule::new().daddr(ip).dnat_random(&[ip, IpAddr::from([127, 0, 0, 2])]));
            }),
        ),
        (
            "nftables masquerade",
            Level::Fail,
            "containers cannot reach external networks",
            Box::new(move |t| {
                nat(Hook::Postrouting)(t);
                t.rule("c", &Rule::new().masquerade());
            }),
        ),
        (
            "nftables reject",
            Level::Warn,
            "if a service has no tasks, connections to its virtual IP time out instead of being rejected",
            Box::new(|t| {
                t.base_chain("c", ChainKind::Filter, Hook::Output, 0)
                    .rule("c", &Rule::new().with(Expr::Reject(Unreachable::Host)));
            }),
        ),
    ];
    for (name, level, cost, fill) in features {
        let mut t = Transaction::new(Family::Inet, "try");
        t.fresh_table();
        fill(&mut t);
        let tried = t.commit(netfilter);
        findings.push(feature(
            name,
            tried,
            level,
            cost,
            "use a kernel built with CONFIG_NF_TABLES and the related NFT_ modules, such as the Debian 12 \
             kernel",
        ));
    }
    findings
}

fn setting(name: &str) -> Option<String> {
    sysctl::read(name).ok()
}

fn forwarding() -> Finding {
    match setting("net.ipv4.ip_forward").as_deref() {
        Some("1") => Finding::ok("forwarding", "net.ipv4.ip_forward is 1"),
        other => Finding::bad(
            "forwarding",
            Level::Warn,
            format!("net.ipv4.ip_forward is {}", other.unwrap_or("unreadable")),
            "containers cannot reach external networks while IP forwarding is disabled. The daemon enables \
             forwarding, but another program may disable the setting again",
            "run sysctl -w net.ipv4.ip_forward=1 and persist the setting in /etc/sysctl.d",
        ),
    }
}

fn rp_filter() -> Finding {
    match setting("net/ipv4/conf/all/rp_filter").as_deref() {
        Some("1") => Finding::bad(
            "rp_filter",
            Level::Warn,
            "net.ipv4.conf.all.rp_filter is 1 (strict)",
            "the daemon sets reverse path filtering to loose mode on Gantry's interfaces. If the \
             interfaces are switched back to strict mode, routing mesh replies are silently dropped",
            "sysctl -w net.ipv4.conf.all.rp_filter=2",
        ),
        Some(other) => Finding::ok("rp_filter", format!("net.ipv4.conf.all.rp_filter is {other}")),
        None => Finding::bad("rp_filter", Level::Warn, "cannot be read", "unknown", "mount /proc"),
    }
}

fn br_netfilter() -> Finding {
    match setting("net/bridge/bridge-nf-call-iptables").as_deref() {
        Some("1") => Finding::ok(
            "br_netfilter",
            "bridged packets traverse netfilter, so the host's forwarding rules also apply to traffic \
             between containers on the same network",
        ),
        Some(_) | None => Finding::ok(
            "br_netfilter",
            "bridged packets bypass netfilter, which is fine because Gantry does not require br_netfilter",
        ),
    }
}

/// Lists the nftables forward chains whose default policy is `drop`. These chains belong to other software.
/// They can drop a container's packets even if Gantry's own table accepts the packets.
pub(crate) fn dropping_chains(socket: &mut Socket) -> Result<Vec<String>, Error> {
    let chains = nft::base_chains(socket)?;
    let drops = |chain: &&nft::BaseChain| {
        chain.drops && chain.hook == Hook::Forward as u32 && matches!(chain.family, 1 | 2 | 10)
    };
    Ok(chains.iter().filter(drops).map(|chain| format!("{} of table {}", chain.name, chain.table)).collect())
}

fn host_firewall() -> Finding {
    let name = "host firewall";
    match Socket::netfilter().and_then(|mut socket| dropping_chains(&mut socket)) {
        Ok(chains) if chains.is_empty() => {
            Finding::ok(name, "no other nftables chain drops forwarded packets by default")
        }
        Ok(chains) => Finding::bad(
            name,
            Level::Warn,
            format!("forwarded packets are dropped by default in chain {}", chains.join(", ")),
            "outbound container traffic and published ports are blocked unless a rule in the host's \
             firewall allows them",
            "allow forwarding to and from Gantry's interfaces in that chain (for example: iifname \
             \"gantry0\" accept; ct status dnat accept; ct state established,related accept)",
        ),
        Err(error) => Finding::bad(name, Level::Warn, crate::chain(&error), "unknown", "run as root"),
    }
}

fn conntrack() -> Finding {
    let number = |name: &str| setting(name).and_then(|text| text.parse::<u64>().ok());
    match (number("net/netfilter/nf_conntrack_count"), number("net/netfilter/nf_conntrack_max")) {
        (Some(count), Some(max)) if max > 0 && count * 10 > max * 8 => Finding::bad(
            "conntrack",
            Level::Warn,
            format!("{count} of {max} entries are used"),
            "when the connection tracking table is full, new connections are dropped",
            "raise net.netfilter.nf_conntrack_max",
        ),
        (Some(count), Some(max)) => Finding::ok("conntrack", format!("{count} of {max} entries are used")),
        (None, Some(max)) => Finding::ok("conntrack", format!("at most {max} entries")),
        (_, None) if Socket::netfilter().and_then(|mut socket| socket.connections()).is_ok() => {
            // These sysctls are only visible in the initial network namespace.
            Finding::ok("conntrack", "works")
        }
        (_, None) => Finding::bad(
            "conntrack",
            Level::Fail,
            "connection tracking is unavailable",
            "published ports and virtual IPs do not work",
            "load the modules: modprobe nf_conntrack nf_conntrack_netlink",
        ),
    }
}

fn mtu(scope: &Scope) -> Finding {
    let read = || -> Result<Option<(String, u32)>, Error> {
        let mut socket = Socket::route()?;
        let index = match scope.node_address {
            Some(wanted) => socket.addresses()?.into_iter().find(|a| a.ip == wanted).map(|a| a.link),
            None => socket
                .routes()?
                .into_iter()
                .find(|r| r.prefix == 0 && r.destination.is_ipv4())
                .map(|r| r.link),
        };
        Ok(socket
            .links()?
            .into_iter()
            .find(|link| Some(link.index) == index)
            .map(|link| (link.name, link.mtu)))
    };
    match read() {
        Ok(Some((link, mtu))) if mtu < 1280 => Finding::bad(
            "MTU",
            Level::Warn,
            format!("{link} has an MTU of {mtu}"),
            "the overlay network MTU is below 1230 bytes, which is too small for IPv6",
            "raise the MTU of the network between the nodes",
        ),
        Ok(Some((link, mtu))) => Finding::ok(
            "MTU",
            format!("{link} has an MTU of {mtu}, so overlay networks use an MTU of {}", mtu - 50),
        ),
        Ok(None) => Finding::bad(
            "MTU",
            Level::Warn,
            "no interface found for reaching other nodes",
            "an MTU of 1500 is assumed",
            "give the node an address and a default route",
        ),
        Err(error) => {
            Finding::bad("MTU", Level::Warn, crate::chain(&error), "an MTU of 1500 is assumed", "run as root")
        }
    }
}

fn vxlan_port(scope: &Scope) -> Finding {
    let port = scope.vxlan_port;
    let name = format!("UDP port {port}");
    let used_by_vxlan = || {
        let links = Socket::route().and_then(|mut socket| socket.links()).unwrap_or_default();
        links.into_iter().find(|link| link.kind == "vxlan")
    };
    match (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)), used_by_vxlan()) {
        (Ok(_), _) => Finding::ok(&name, "is free for VXLAN"),
        (Err(_), Some(link)) => Finding::ok(&name, format!("is used by VXLAN ({})", link.name)),
        (Err(error), None) => Finding::bad(
            &name,
            Level::Fail,
            format!("cannot be bound: {error}"),
            "overlay networks and the routing mesh do not work between nodes",
            "stop the process using the port (see ss -lupn), or choose another port for the cluster",
        ),
    }
}

fn probe_port(scope: &Scope) -> Finding {
    let port = scope.probe_port;
    let name = format!("UDP port {port}");
    let address = scope.node_address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    match UdpSocket::bind((address, port)) {
        Ok(_) => Finding::ok(&name, "is free for probes between nodes"),
        // A running daemon already holds the port.
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            Finding::ok(&name, "is in use (expected if the daemon is running in a cluster)")
        }
        Err(error) => Finding::bad(
            &name,
            Level::Warn,
            format!("cannot be bound: {error}"),
            "connectivity problems between nodes cannot be detected",
            "check the node's address",
        ),
    }
}
