//! The node's side of the kernel: the netlink sockets of the node's namespace, and the operations that use
//! them.

use crate::error::{NetworkError, Result, kernel};
use crate::firewall::{self, NodeRules, PortRule, TableInit, UDP};
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::link::{Change, Kind, Link, Mac, NewLink, Peer, Port, change, configure_port};
use gantry_linux::netlink::neighbour::Neighbour;
use gantry_linux::netlink::route::{LOCAL, Route};
use gantry_linux::netlink::{Message, Socket};
use gantry_linux::netns::NetNs;
use gantry_linux::{nft, sysctl};
use gantry_model::overlay::{IpFamily, Subnet};
use parking_lot::Mutex;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsFd;

/// The node's namespace. Calls may come from any thread, whatever namespace that thread is in.
#[derive(Debug)]
pub struct Host {
    netns: NetNs,
    identity: (u64, u64),
    route: Mutex<Socket>,
    netfilter: Mutex<Socket>,
    table: String,
}

/// A veth pair between a container and a bridge.
#[derive(Debug, Clone, Copy)]
pub struct VethPair<'a> {
    /// Name of the node's end.
    pub link: &'a str,
    /// Name of the container's end.
    pub interface: &'a str,
    /// MAC address of the container's end.
    pub mac: Mac,
    /// Largest packet.
    pub mtu: u32,
    /// The bridge for the node's end.
    pub bridge: &'a str,
    /// The container's addresses.
    pub addresses: &'a [Subnet],
    /// Settings of the bridge port.
    pub port: Port,
}

/// The parent and the id of the VLAN that a name such as `eth0.10` stands for.
pub(crate) fn vlan_of(name: &str) -> Option<(&str, u16)> {
    let (parent, id) = name.rsplit_once('.')?;
    Some((parent, id.parse().ok().filter(|id| (1..4095).contains(id))?))
}

/// A link on top of a parent link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sublink {
    /// A link with its own MAC address.
    Macvlan {
        /// `MACVLAN_MODE_*`.
        mode: u32,
    },
    /// A link with the parent's MAC address.
    Ipvlan {
        /// `IPVLAN_MODE_*`.
        mode: u16,
        /// `IPVLAN_F_*`.
        flags: u16,
    },
}

impl Sublink {
    fn on(self, parent: u32) -> Kind<'static> {
        match self {
            Self::Macvlan { mode } => Kind::Macvlan { parent, mode },
            Self::Ipvlan { mode, flags } => Kind::Ipvlan { parent, mode, flags },
        }
    }
}

impl Host {
    /// Uses the calling thread's namespace as the node's.
    pub fn open(table: &str) -> Result<Self> {
        let netns = NetNs::current()?;
        Ok(Self {
            identity: netns.identity()?,
            netns,
            route: Mutex::new(Socket::route().map_err(kernel("of this node"))?),
            netfilter: Mutex::new(Socket::netfilter().map_err(kernel("of this node"))?),
            table: table.to_owned(),
        })
    }

    /// The node's namespace.
    pub fn netns(&self) -> &NetNs {
        &self.netns
    }

    /// Name of our table.
    pub fn table(&self) -> &str {
        &self.table
    }

    /// Runs `f` in the node's namespace. The calling thread does it itself if it is already there.
    pub fn run<T: Send>(&self, f: impl FnOnce() -> T + Send) -> Result<T> {
        if NetNs::current()?.identity()? == self.identity { Ok(f()) } else { Ok(self.netns.run(f)?) }
    }

    /// Uses the rtnetlink socket.
    pub fn route<T>(
        &self,
        object: &str,
        f: impl FnOnce(&mut Socket) -> Result<T, gantry_linux::netlink::Error>,
    ) -> Result<T> {
        f(&mut self.route.lock()).map_err(kernel(object))
    }

    /// Uses the netfilter socket.
    pub fn netfilter<T>(
        &self,
        f: impl FnOnce(&mut Socket) -> Result<T, gantry_linux::netlink::Error>,
    ) -> Result<T> {
        f(&mut self.netfilter.lock()).map_err(kernel("packet filter"))
    }

    /// Opens another netfilter socket, for work that takes long.
    pub fn netfilter_socket(&self) -> Result<Socket> {
        self.run(Socket::netfilter)?.map_err(kernel("of this node"))
    }

    /// Writes the node's table. If another version made it with other sets or chains, these are replaced. The user's chain
    /// stays, unless its rules use what is replaced.
    pub fn write_table(&self, rules: &NodeRules) -> Result<()> {
        self.netfilter(|socket| {
            if let Err(error) = firewall::table(&self.table, rules, TableInit::Keep).commit(socket) {
                tracing::info!(table = self.table, %error, "the nftables table has another form");
                let there = nft::contents(socket, nft::Family::Inet, &self.table)?;
                if let Err(error) = firewall::table(&self.table, rules, TableInit::Other(there)).commit(socket) {
                    tracing::error!(table = self.table, %error, "the nftables table is replaced, and your rules in it are lost: add them again");
                    firewall::table(&self.table, rules, TableInit::Fresh).commit(socket)?;
                }
            }
            self.remove_old_table(socket)
        })
    }

    /// Removes the table of an earlier version, which was for IPv4 alone. The new table already exists, so no
    /// port is closed in between.
    fn remove_old_table(&self, socket: &mut Socket) -> Result<(), gantry_linux::netlink::Error> {
        if !nft::table_exists(socket, nft::Family::Ip, &self.table)? {
            return Ok(());
        }
        tracing::warn!(
            table = self.table,
            "removing the nftables table of an earlier version, with its user chain"
        );
        nft::remove_table(socket, nft::Family::Ip, &self.table)
    }

    /// Whether the node's table exists.
    pub fn table_exists(&self) -> Result<bool> {
        self.netfilter(|socket| nft::table_exists(socket, nft::Family::Inet, &self.table))
    }

    /// Removes the node's table.
    pub fn remove_table(&self) -> Result<()> {
        self.netfilter(|socket| nft::remove_table(socket, nft::Family::Inet, &self.table))
    }

    /// A link by name.
    pub fn link(&self, name: &str) -> Result<Option<Link>> {
        self.route(name, |socket| socket.link(name))
    }

    /// All subnets of the node's links and routes, without default routes.
    pub fn used_subnets(&self) -> Result<Vec<Subnet>> {
        self.route("routes", |socket| {
            let routes = socket.routes()?;
            let known =
                |route: &&Route| route.prefix > 0 && !route.local && !is_link_local(route.destination);
            Ok(routes.iter().filter(known).map(|r| Subnet::new(r.destination, r.prefix).network()).collect())
        })
    }

    /// The MTU of the uplink: the link that has `address`, or else that of the default route.
    pub fn uplink_mtu(&self, address: Option<IpAddr>) -> Result<u32> {
        Ok(self.uplink(address)?.map_or(1500, |link| link.mtu.clamp(576, 65535)))
    }

    /// The link with this address, or else that of the default route.
    pub fn uplink(&self, address: Option<IpAddr>) -> Result<Option<Link>> {
        self.route("uplink", |socket| {
            let links = socket.links()?;
            let by_address = match address {
                Some(wanted) => socket.addresses()?.into_iter().find(|a| a.ip == wanted).map(|a| a.link),
                None => None,
            };
            let index = match by_address {
                Some(index) => Some(index),
                None => {
                    let mut routes = socket.routes()?;
                    // IPv4 comes first, because its default route is usually the known one.
                    routes.sort_by_key(|route| route.destination.is_ipv6());
                    routes.into_iter().find(|route| route.prefix == 0 && !route.local).map(|route| route.link)
                }
            };
            Ok(links.into_iter().find(|link| Some(link.index) == index && link.name != "lo"))
        })
    }

    /// Creates a bridge with these addresses, or corrects an existing one.
    pub fn ensure_bridge(&self, name: &str, addresses: &[Subnet], mtu: u32, alias: &str) -> Result<()> {
        // Without an address of its own, a bridge takes the lowest one of its ports. When that container leaves, all
        // others would send to a gateway that is gone.
        let mac = addresses.first().map(|gateway| Mac::of_ip(gateway.address()));
        let has_ipv6 = addresses.iter().any(|address| address.family() == IpFamily::V6);
        if has_ipv6 {
            self.forward_ipv6()?;
        }
        let link = self.bridge(name, mtu, mac, alias)?;
        if has_ipv6 {
            self.run(|| allow_ipv6(name))??;
        }
        self.configure_bridge(&link, addresses, mtu, alias)?;
        if has_ipv6 {
            self.admit_loopback(&link)?;
        }
        Ok(())
    }

    /// Requests to [::1] of this node are translated and leave over a link. For the replies, the kernel looks
    /// for a route to ::1 on that same link, which this adds. Packets that name ::1 on the wire are dropped
    /// earlier (RFC 4291, 2.5.3).
    fn admit_loopback(&self, link: &Link) -> Result<()> {
        let route = Route {
            local: true,
            table: LOCAL,
            // Each link needs its own route.
            metric: 2048 + link.index,
            ..Route::on_link(Ipv6Addr::LOCALHOST.into(), 128, link.index)
        };
        self.route(&link.name, |socket| socket.request(route.add()))
    }

    /// Returns the bridge of this name, and creates it if there is none. A new bridge gets its name and the
    /// alias that says whose it is in one step. So a process that dies in between leaves only the link that
    /// [`Host::remove_draft`] removes. A bridge without the alias belongs to the user.
    pub fn bridge(&self, name: &str, mtu: u32, mac: Option<Mac>, alias: &str) -> Result<Link> {
        let draft = self.draft();
        let link = self.route(name, |socket| {
            if let Some(link) = socket.link(name)? {
                return Ok(Some(link));
            }
            socket.delete_links(std::slice::from_ref(&draft))?;
            socket
                .request(NewLink { mtu: Some(mtu), mac, ..NewLink::new(&draft, Kind::Bridge) }.message())?;
            let index = socket.link(&draft)?.map_or(0, |link| link.index);
            // The bridge looks for containers from its link-local address, which would otherwise be delayed
            // for a second by duplicate address detection. Without IPv6 this setting does not exist.
            let undetected = format!("net/ipv6/conf/{draft}/accept_dad");
            let _ = self.run(|| sysctl::write(&undetected, "0"));
            let named = Change { up: Some(true), name: Some(name), alias: Some(alias), ..Change::default() };
            if let Err(error) = socket.request(change(index, named)) {
                socket.delete_links(std::slice::from_ref(&draft))?;
                // Someone else created the bridge first.
                if !error.is_exists() {
                    return Err(error);
                }
            }
            socket.link(name)
        })?;
        match link {
            Some(link) if link.kind == "bridge" => Ok(link),
            Some(link) => {
                Err(NetworkError::Invalid(format!("link {name} exists and is no bridge but {:?}", link.kind)))
            }
            None => Err(NetworkError::Invalid(format!("link {name} vanished"))),
        }
    }

    /// Creates the VLAN that a name such as `eth0.10` stands for. Returns `false` if the name stands for none. The link gets its
    /// name and its alias in one step, as a bridge does.
    pub fn add_vlan(&self, name: &str) -> Result<bool> {
        let Some((parent, id)) = vlan_of(name) else { return Ok(false) };
        let Some(parent) = self.link(parent)? else { return Ok(false) };
        let (draft, alias) = (self.draft(), self.vlan_alias());
        let made = self.route(name, |socket| {
            socket.delete_links(std::slice::from_ref(&draft))?;
            match socket.request(NewLink::new(&draft, Kind::Vlan { parent: parent.index, id }).message()) {
                Err(error) if error.errno() == Some(rustix::io::Errno::OPNOTSUPP) => return Ok(false),
                other => other?,
            }
            let index = socket.link(&draft)?.map_or(0, |link| link.index);
            let named = Change { up: Some(true), name: Some(name), alias: Some(&alias), ..Change::default() };
            socket.request(change(index, named)).map(|()| true)
        })?;
        let lacks = || {
            format!(
                "create the parent link {name}: the kernel of this node has no VLANs: load its module (modprobe 8021q)"
            )
        };
        if made { Ok(true) } else { Err(NetworkError::Refused(lacks())) }
    }

    /// The alias of the VLANs that were made for networks.
    pub(crate) fn vlan_alias(&self) -> String {
        format!("{}:vlan", self.table)
    }

    /// Temporary name of a new bridge or VLAN.
    fn draft(&self) -> String {
        self.own_name("new")
    }

    /// A name for a link that no other engine has. The ending has three letters at most.
    pub(crate) fn own_name(&self, ending: &str) -> String {
        let own: String = self.table.chars().filter(char::is_ascii_alphanumeric).take(11).collect();
        format!("{own}-{ending}")
    }

    /// Removes the unfinished bridge of a killed process.
    pub fn remove_draft(&self) -> Result<()> {
        self.delete_links(&[self.draft()])
    }

    /// Refuses kinds of links that this kernel does not support. To find out, it requests an impossible link
    /// (on a loopback link, in a private namespace). Only a kernel without this kind answers that it does not
    /// support it.
    pub fn require(&self, kind: Sublink) -> Result<()> {
        let name = match kind {
            Sublink::Macvlan { .. } => "macvlan",
            Sublink::Ipvlan { .. } => "ipvlan",
        };
        let mut socket = NetNs::anonymous()?.run(Socket::route)?.map_err(kernel("of a trial"))?;
        match socket.request(NewLink::new("trial", kind.on(1)).message()) {
            Err(error) if error.errno() == Some(rustix::io::Errno::OPNOTSUPP) => {
                Err(NetworkError::Refused(format!(
                    "the kernel of this node has no {name} links: load its module (modprobe {name}), or take a kernel with CONFIG_{}",
                    name.to_uppercase()
                )))
            }
            _ => Ok(()),
        }
    }

    fn configure_bridge(&self, link: &Link, addresses: &[Subnet], mtu: u32, alias: &str) -> Result<()> {
        let wanted: Vec<Address> = addresses
            .iter()
            .map(|a| Address { link: link.index, ip: a.address(), prefix: a.prefix() })
            .collect();
        self.route(&link.name, |socket| {
            let others: Vec<Address> =
                socket.addresses()?.into_iter().filter(|a| a.link == link.index).collect();
            let mut batch: Vec<Message> = Vec::new();
            // Removes only addresses that an earlier form of this network had. A bridge of the user may have
            // other addresses.
            let stale = |a: &&Address| !is_link_local(a.ip) && !wanted.contains(a) && link.alias == alias;
            batch.extend(others.iter().filter(stale).map(Address::delete));
            batch.extend(wanted.iter().filter(|wanted| !others.contains(wanted)).map(Address::add));
            // An earlier release left the address to the kernel. Running containers know it, so it stays.
            if link.alias == alias && addresses.first().is_some_and(|a| link.mac != Mac::of_ip(a.address())) {
                batch.push(change(link.index, Change { mac: Some(link.mac), ..Change::default() }));
            }
            if link.mtu != mtu || !link.up {
                batch
                    .push(change(link.index, Change { up: Some(true), mtu: Some(mtu), ..Change::default() }));
            }
            if batch.is_empty() { Ok(()) } else { first(socket.batch(batch)?) }
        })?;
        self.run(|| relax(&link.name))?
    }

    /// Turns on the forwarding of IPv4 packets.
    pub fn enable_forwarding(&self) -> Result<()> {
        self.run(|| {
            if sysctl::read("net.ipv4.ip_forward")? != "1" {
                sysctl::write("net.ipv4.ip_forward", "1")?;
            }
            Ok(())
        })?
    }

    /// Turns on the forwarding of IPv6 packets, once a network needs it. A node that forwards ignores the
    /// routes that its own routers announce (RFC 4861, 6.2.2), unless its links have a setting. So the links
    /// over which it has learned its default route get that setting.
    pub fn forward_ipv6(&self) -> Result<()> {
        const FORWARDING: &str = "net/ipv6/conf/all/forwarding";
        let forwards = self.run(|| sysctl::read(FORWARDING))?.map_err(|_| {
            NetworkError::Refused(
                "the kernel of this node has no IPv6: load its module, or boot without ipv6.disable=1".into(),
            )
        })?;
        if forwards == "1" {
            return Ok(());
        }
        let uplinks = self.route("routes", |socket| {
            let learnt = |r: &Route| r.prefix == 0 && r.gateway.is_some_and(is_link_local);
            let links: Vec<u32> = socket.routes()?.iter().filter(|r| learnt(r)).map(|r| r.link).collect();
            Ok(socket.links()?.into_iter().filter(|link| links.contains(&link.index)).collect::<Vec<Link>>())
        })?;
        self.run(|| {
            for link in uplinks {
                let setting = format!("net/ipv6/conf/{}/accept_ra", link.name);
                if sysctl::read(&setting)? == "1" {
                    sysctl::write(&setting, "2")?;
                }
            }
            Ok(sysctl::write(FORWARDING, "1")?)
        })?
    }

    /// Whether this node filters bridged IPv6 packets as if they were routed (br_netfilter). If that cannot
    /// be found out, the answer is yes.
    pub fn filters_bridged_ipv6(&self) -> bool {
        let read = || sysctl::read("net/bridge/bridge-nf-call-ip6tables").is_ok_and(|value| value == "1");
        self.run(read).unwrap_or(true)
    }

    /// Gives a tunnel link the settings that [`Host::ensure_bridge`] gives to bridges.
    pub fn relax_link(&self, name: &str) -> Result<()> {
        self.run(|| relax(name))?
    }

    /// Deletes links in one request.
    pub fn delete_links(&self, names: &[String]) -> Result<()> {
        self.route("links", |socket| socket.delete_links(names))
    }

    /// Creates a veth pair with one end on a bridge and the other in a sandbox.
    pub fn plug(&self, sandbox: &NetNs, pair: VethPair<'_>) -> Result<()> {
        let Some(bridge) = self.link(pair.bridge)? else {
            return Err(NetworkError::NoBridge(pair.bridge.to_owned()));
        };
        self.route(pair.link, |socket| {
            let peer = Peer {
                name: pair.interface,
                netns: Some(sandbox.as_fd()),
                mac: Some(pair.mac),
                mtu: Some(pair.mtu),
            };
            let veth = NewLink {
                mtu: Some(pair.mtu),
                master: Some(bridge.index),
                up: true,
                ..NewLink::new(pair.link, Kind::Veth(peer))
            };
            socket.request(veth.message())?;
            if pair.port != Port::default()
                && let Some(link) = socket.link(pair.link)?
            {
                socket.request(configure_port(link.index, pair.port))?;
            }
            // Someone may have asked for one of these addresses before the container had it. Then the kernel goes on
            // looking for it, and after three seconds fails all connections that came meanwhile.
            let known =
                |a: &Subnet| Neighbour { link: bridge.index, ip: a.address(), mac: pair.mac }.add_stale();
            first(socket.batch(pair.addresses.iter().map(known).collect())?)
        })?;
        // A port passes IPv6 on without having it. With it, each port has routes, and the kernel walks through all of them when one goes.
        self.run(|| forbid_ipv6(pair.link))?
    }

    /// Creates a link on top of a parent, inside a sandbox.
    pub fn plug_sublink(
        &self,
        sandbox: &NetNs,
        parent: &str,
        kind: Sublink,
        interface: &str,
        mac: Option<Mac>,
    ) -> Result<()> {
        let Some(parent_link) = self.link(parent)? else {
            return Err(NetworkError::Invalid(format!("parent link {parent} does not exist")));
        };
        let kind = kind.on(parent_link.index);
        self.route(parent, |socket| {
            // The name must be free only inside the sandbox. On the node it exists only during the request.
            socket.request(
                NewLink { mac, netns: Some(sandbox.as_fd()), ..NewLink::new(interface, kind) }.message(),
            )
        })
    }
}

/// The default route over an interface. If the gateway is unspecified, packets need none on this link.
pub fn default_route(gateway: IpAddr, link: u32) -> Route {
    if gateway.is_unspecified() {
        Route::on_link(gateway, 0, link)
    } else {
        Route::default_via(gateway, link)
    }
}

/// Whether an address is valid only on its own link. Each link with IPv6 has one.
pub fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(_) => false,
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Allows IPv6 addresses on a link in the calling thread's namespace.
pub fn allow_ipv6(link: &str) -> Result<()> {
    let setting = format!("net/ipv6/conf/{link}/disable_ipv6");
    if sysctl::read(&setting)? != "0" {
        sysctl::write(&setting, "0")?;
    }
    Ok(())
}

/// Turns IPv6 off on a link in the calling thread's namespace. Otherwise the link gives itself an address and believes any neighbour
/// that claims to be a router. It also asks for routers again and again, and a bridge copies each question to all its ports.
pub fn forbid_ipv6(link: &str) -> Result<()> {
    match sysctl::write(&format!("net/ipv6/conf/{link}/disable_ipv6"), "1") {
        // The kernel has no IPv6, or the link's MTU is too small for it.
        Err(sysctl::Error::Access { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => Ok(other?),
    }
}

/// Makes a link in the calling thread's namespace tell its neighbours its addresses when it comes up. A switch may still
/// know them at another node.
pub fn announce_addresses(link: &str) -> Result<()> {
    sysctl::write(&format!("net/ipv4/conf/{link}/arp_notify"), "1")?;
    // A kernel may lack IPv6.
    let _ = sysctl::write(&format!("net/ipv6/conf/{link}/ndisc_notify"), "1");
    Ok(())
}

/// The first refusal of a batch.
pub fn first(refused: Vec<gantry_linux::netlink::Error>) -> Result<(), gantry_linux::netlink::Error> {
    refused.into_iter().next().map_or(Ok(()), Err)
}

/// Sets `route_localnet` for 127.0.0.1:PORT, and turns off the strict check of source addresses. Replies of
/// the mesh come from bridges and tunnels on which the node has no route to their source. The setting is 2
/// (loose) only if the host itself uses a check.
fn relax(link: &str) -> Result<()> {
    let all = sysctl::read("net/ipv4/conf/all/rp_filter")?;
    sysctl::write(&format!("net/ipv4/conf/{link}/rp_filter"), if all == "0" { "0" } else { "2" })?;
    sysctl::write(&format!("net/ipv4/conf/{link}/route_localnet"), "1")?;
    // Containers must not announce routes to the node.
    let advertised = format!("net/ipv6/conf/{link}/accept_ra");
    if sysctl::read(&advertised).is_ok_and(|value| value != "0") {
        sysctl::write(&advertised, "0")?;
    }
    Ok(())
}

/// Configures an interface of a sandbox. `socket` must belong to the sandbox.
pub fn configure_interface(socket: &mut Socket, setup: &InterfaceSetup) -> Result<()> {
    let object = setup.interface.as_str();
    let link = socket.link(object).map_err(kernel(object))?;
    let Some(link) = link else {
        return Err(NetworkError::Invalid(format!("interface {object} is not in its sandbox")));
    };
    let address = |a: &Subnet| Address { link: link.index, ip: a.address(), prefix: a.prefix() }.add();
    let mut batch: Vec<Message> = setup.addresses.iter().map(address).collect();
    // 169.254.0.0/16 (RFC 3927) and fe80::/64 (RFC 4291, 2.5.6).
    let link_local = setup.link_local.iter();
    batch.extend(link_local.map(|ip| address(&Subnet::new(*ip, if ip.is_ipv4() { 16 } else { 64 }))));
    batch.push(change(link.index, Change { up: Some(true), mtu: setup.mtu, ..Change::default() }));
    // Routes without a next hop come first, because they may lead to the gateways of the others.
    let (direct, indirect): (Vec<_>, Vec<_>) =
        setup.routes.iter().partition(|(_, gateway)| gateway.is_none());
    for (to, gateway) in direct.into_iter().chain(indirect) {
        batch.push(Route { gateway, ..Route::on_link(to.address(), to.prefix(), link.index) }.add());
    }
    batch.extend(setup.default_gateways.iter().map(|gateway| default_route(*gateway, link.index).add()));
    let refused = socket.batch(batch).map_err(kernel(object))?;
    first(refused).map_err(kernel(object))
}

/// The configuration of a sandbox's interface.
#[derive(Debug, Clone)]
pub struct InterfaceSetup {
    /// Name.
    pub interface: String,
    /// Addresses in its network.
    pub addresses: Vec<Subnet>,
    /// Additional link-local addresses.
    pub link_local: Vec<IpAddr>,
    /// Other routes: destinations, with their next hops.
    pub routes: Vec<(Subnet, Option<IpAddr>)>,
    /// Default routes.
    pub default_gateways: Vec<IpAddr>,
    /// MTU, if it differs from the one with which the link was created.
    pub mtu: Option<u32>,
}

/// Deletes the tracked UDP connections to and from released addresses, because their next owner must not get the
/// packets. This runs in the background, because a host may have very many connections.
pub fn forget_addresses(host: &Host, gone: Vec<IpAddr>) {
    let is_stale = move |e: &Entry| {
        [e.original.source, e.original.destination, e.reply.source].iter().any(|ip| gone.contains(ip))
    };
    let socket = host.netfilter_socket();
    std::thread::spawn(move || forget_connections(socket, is_stale));
}

/// Deletes the tracked UDP connections to newly published ports that do not lead to their targets. While a port was
/// not published, the kernel recorded that its packets are not translated, and each datagram from the same source
/// port renews that entry. This blocks: later a port may have another target, whose connections would be deleted.
pub fn forget_untranslated(host: &Host, published: &[PortRule]) {
    let published: Vec<&PortRule> = published.iter().filter(|port| port.protocol == UDP).collect();
    if published.is_empty() {
        return;
    }
    let own = host.route("addresses", |socket| socket.addresses()).unwrap_or_default();
    forget_connections(host.netfilter_socket(), |e| {
        let (to, port) = (e.original.destination, e.original.destination_port);
        published.iter().any(|rule| {
            rule.host_port == port
                && (rule.host_ip == to || rule.host_ip.is_unspecified() && own.iter().any(|own| own.ip == to))
                && rule.target.0 != e.reply.source
        })
    });
}

/// Only UDP is affected, because TCP resets by itself.
fn forget_connections(socket: Result<Socket>, is_stale: impl Fn(&Entry) -> bool) {
    let deleted = socket.and_then(|mut socket| {
        socket
            .delete_connections(|e| e.original.protocol == UDP && is_stale(e))
            .map_err(kernel("connections"))
    });
    if let Err(error) = deleted {
        tracing::debug!(cause = crate::chain(&error), "old connections were not deleted");
    }
}
