//! Network checks: creates test devices in an anonymous namespace and reads the host's settings.

use super::Finding;
use gantry_linux::netlink::link::{Kind, NewLink, OuterFragments, Peer};
use gantry_linux::netlink::route::MAIN;
use gantry_linux::netlink::{Error, Socket};
use gantry_linux::netns::NetNs;
use gantry_linux::nft::expr::Rule;
use gantry_linux::nft::{ChainKind, Family, Hook, Transaction};
use gantry_linux::sysctl;
use gantry_model::error::chain;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};

/// Bytes of VXLAN encapsulation: the IPv4, UDP, VXLAN and Ethernet headers.
const VXLAN_OVERHEAD: u32 = 50;

/// Runs the network checks. If `daemon_runs` is true, skips the check for free ports, because the running
/// daemon may be using those ports.
pub fn findings(daemon_runs: bool) -> Vec<Finding> {
    let mut found = tries();
    found.push(forwarding());
    found.push(reverse_path());
    found.extend(legacy_iptables());
    found.push(uplink());
    if !daemon_runs {
        found.extend(ports());
    }
    found
}

/// A network check, as a tuple of (check name, features that need the check to pass, function that runs the
/// check).
type Probe = (&'static str, &'static str, fn() -> Result<(), Error>);

fn tries() -> Vec<Finding> {
    let all: [Probe; 4] = [
        ("network bridge", "container networks", || request(NewLink::new("doctor0", Kind::Bridge))),
        ("network veth", "all networks except host and none", || {
            request(NewLink::new(
                "doctor1",
                Kind::Veth(Peer { name: "doctor2", netns: None, mac: None, mtu: None }),
            ))
        }),
        ("network vxlan", "overlay networks between nodes", || {
            let kind = Kind::Vxlan {
                vni: 4097,
                port: 4789,
                local: Ipv4Addr::LOCALHOST.into(),
                proxy: true,
                fragments: OuterFragments::Allowed,
            };
            request(NewLink::new("doctor3", kind))
        }),
        (
            "network nf_tables",
            "published ports, virtual IPs, the routing mesh and outbound traffic",
            nat_rule,
        ),
    ];
    let netns = match NetNs::anonymous() {
        Ok(netns) => netns,
        Err(reason) => {
            return vec![Finding::fail(
                "network namespace",
                chain(&reason),
                "containers cannot have isolated networks",
                "run gantry doctor as root, on a kernel with CONFIG_NET_NS",
            )];
        }
    };
    all.iter()
        .map(|(name, purpose, attempt)| match netns.run(attempt) {
            Ok(Ok(())) => Finding::ok(name, format!("works (used for {purpose})")),
            Ok(Err(reason)) => lacks(name, purpose, &chain(&reason)),
            Err(reason) => lacks(name, purpose, &chain(&reason)),
        })
        .collect()
}

fn lacks(name: &str, purpose: &str, reason: &str) -> Finding {
    let remedy = "load the missing kernel module, or use a kernel that includes the module. Gantry needs bridge, veth, vxlan, nf_tables and nft_chain_nat";
    Finding::fail(name, reason, &format!("not available: {purpose}"), remedy)
}

fn request(link: NewLink<'_>) -> Result<(), Error> {
    Socket::route()?.request(link.message())
}

fn nat_rule() -> Result<(), Error> {
    let mut transaction = Transaction::new(Family::Inet, "doctor");
    transaction.table().base_chain("out", ChainKind::Nat, Hook::Output, -100);
    let targets = [IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2])];
    transaction.rule("out", &Rule::new().daddr(Ipv4Addr::new(192, 0, 2, 9)).dnat_random(&targets));
    transaction.commit(&mut Socket::netfilter()?)
}

fn forwarding() -> Finding {
    match sysctl::read("net.ipv4.ip_forward").as_deref() {
        Ok("1") => Finding::ok("network forwarding", "on"),
        _ => Finding::warn(
            "network forwarding",
            "net.ipv4.ip_forward is off",
            "while IP forwarding is off, containers have no outbound connectivity. The daemon turns \
             forwarding on, but other software may turn forwarding off again",
            "set net.ipv4.ip_forward=1 in /etc/sysctl.d",
        ),
    }
}

fn reverse_path() -> Finding {
    let strict: Vec<String> = interfaces().into_iter().filter(|name| rp_filter(name) == 1).collect();
    if strict.is_empty() {
        return Finding::ok("network rp_filter", "loose or off");
    }
    Finding::warn(
        "network rp_filter",
        format!("strict on {}", strict.join(", ")),
        "strict reverse path filtering drops routing mesh packets, because the packets arrive on one \
         interface while the route back to the client uses a different interface",
        "set net.ipv4.conf.all.rp_filter to 0 (off) or 2 (loose). The daemon already sets loose mode on \
         the interfaces that the daemon creates",
    )
}

/// Returns an interface's effective `rp_filter` mode, which is the higher of its own sysctl value and
/// `net.ipv4.conf.all.rp_filter`.
fn rp_filter(name: &str) -> u8 {
    let value = |name: &str| {
        sysctl::read(&format!("net/ipv4/conf/{name}/rp_filter"))
            .ok()
            .and_then(|v| v.parse().ok())
            .unwrap_or(0)
    };
    value(name).max(value("all"))
}

fn interfaces() -> Vec<String> {
    let links = Socket::route().and_then(|mut s| s.links()).unwrap_or_default();
    links.into_iter().map(|l| l.name).filter(|n| n != "lo").collect()
}

fn legacy_iptables() -> Option<Finding> {
    let tables = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
    tables.lines().any(|table| table == "filter").then(|| {
        Finding::warn(
            "network iptables-legacy",
            "the host uses iptables-legacy, whose rules Gantry can neither read nor change",
            "its FORWARD chain may block containers, and its INPUT chain does not protect published ports",
            "run `update-alternatives --set iptables /usr/sbin/iptables-nft`, do the same for ip6tables, and reboot",
        )
    })
}

fn uplink() -> Finding {
    let look = || -> Result<Option<(String, u32)>, Error> {
        let mut socket = Socket::route()?;
        let routes = socket.routes()?;
        let out = routes
            .iter()
            .find(|r| r.prefix == 0 && r.table == MAIN && r.destination.is_ipv4())
            .map(|r| r.link);
        let links = socket.links()?;
        Ok(out.and_then(|index| links.into_iter().find(|l| l.index == index)).map(|l| (l.name, l.mtu)))
    };
    match look() {
        Ok(Some((name, mtu))) if mtu >= 1280 + VXLAN_OVERHEAD => Finding::ok(
            "network uplink",
            format!("{name}, MTU {mtu} ({} for overlay networks)", mtu - VXLAN_OVERHEAD),
        ),
        Ok(Some((name, mtu))) => Finding::warn(
            "network uplink",
            format!("{name} has an MTU of {mtu}"),
            "after the VXLAN overhead is subtracted, overlay networks have an MTU below 1280 bytes. IPv6 \
             and some applications require at least 1280 bytes",
            "raise the MTU of the link between the nodes",
        ),
        Ok(None) => Finding::warn(
            "network uplink",
            "no default route",
            "containers have no outbound connectivity, and the daemon cannot detect its advertise address",
            "add a default route, or pass --advertise-addr to swarm init and swarm join",
        ),
        Err(reason) => {
            Finding::warn("network uplink", chain(&reason), "the uplink MTU is unknown", "run this as root")
        }
    }
}

fn ports() -> Vec<Finding> {
    let tcp = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 2377)).map(drop);
    let udp = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 4789)).map(drop);
    let finding = |name: &str, port: &str, outcome: std::io::Result<()>, cost: &str| match outcome {
        Ok(()) => Finding::ok(name, format!("{port} is free")),
        Err(reason) if reason.kind() == ErrorKind::AddrInUse => Finding::warn(
            name,
            format!("{port} is in use"),
            cost,
            "stop the process that is using the port, or choose another port",
        ),
        Err(reason) => {
            Finding::warn(name, format!("failed to bind {port}: {reason}"), cost, "run this as root")
        }
    };
    vec![
        finding(
            "network port 2377",
            "tcp port 2377",
            tcp,
            "`gantry swarm init` and `gantry swarm join` will fail unless --listen-addr specifies another \
             port",
        ),
        finding(
            "network port 4789",
            "udp port 4789",
            udp,
            "overlay networks cannot reach other nodes unless --data-path-port specifies another port",
        ),
    ]
}
