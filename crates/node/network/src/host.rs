//! Netlink operations in the node's network namespace.

use crate::error::{NetworkError, Result, kernel};
use crate::firewall::{self, NodeRules, TableInit};
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::link::{Change, Kind, Link, Mac, NewLink, Peer, Port, change, configure_port};
use gantry_linux::netlink::neighbour::Neighbour;
use gantry_linux::netlink::route::{LOCAL, MAIN, Route};
use gantry_linux::netlink::{Message, Socket};
use gantry_linux::netns::NetNs;
use gantry_linux::{nft, sysctl};
use gantry_model::host_networks::HostNetworks;
use gantry_model::overlay::{IpFamily, Subnet};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsFd;

/// A handle to the node's network namespace. It can be used from any thread, regardless of that thread's
/// namespace.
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
    /// Name of the host end.
    pub link: &'a str,
    /// Name of the container's end.
    pub interface: &'a str,
    /// MAC address of the container's end.
    pub mac: Mac,
    /// MTU of both ends, in bytes.
    pub mtu: u32,
    /// The bridge to attach the host end to.
    pub bridge: &'a str,
    /// The container's addresses.
    pub addresses: &'a [Subnet],
    /// Settings of the bridge port.
    pub port: Port,
}

/// Parses a VLAN interface name such as `eth0.10` into its parent and VLAN ID.
pub(crate) fn vlan_of(name: &str) -> Option<(&str, u16)> {
    let (parent, id) = name.rsplit_once('.')?;
    Some((parent, id.parse().ok().filter(|id| (1..4095).contains(id))?))
}

/// The type of a subinterface on a parent link.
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
    /// Opens netlink sockets in the calling thread's network namespace, which is treated as the node's
    /// namespace from then on.
    ///
    /// # Errors
    ///
    /// Fails if the namespace or the sockets cannot be opened.
    pub fn open(table: &str) -> Result<Self> {
        let netns = NetNs::current()?;
        Ok(Self {
            identity: netns.identity()?,
            netns,
            route: Mutex::new(Socket::route().map_err(kernel("host"))?),
            netfilter: Mutex::new(Socket::netfilter().map_err(kernel("host"))?),
            table: table.to_owned(),
        })
    }

    /// Returns the node's network namespace.
    pub fn netns(&self) -> &NetNs {
        &self.netns
    }

    /// Returns the name of Gantry's nftables table.
    pub fn table(&self) -> &str {
        &self.table
    }

    /// Runs `f` in the node's network namespace. If the calling thread is already in that namespace, `f` runs
    /// directly on it.
    ///
    /// # Errors
    ///
    /// Fails if the current namespace cannot be identified or the node's cannot be entered.
    pub fn run<T: Send>(&self, f: impl FnOnce() -> T + Send) -> Result<T> {
        if NetNs::current()?.identity()? == self.identity { Ok(f()) } else { Ok(self.netns.run(f)?) }
    }

    /// Calls `f` with the shared rtnetlink socket.
    ///
    /// # Errors
    ///
    /// Returns the error from `f` as [`NetworkError::Kernel`], labeled with `object`.
    pub fn route<T>(
        &self,
        object: &str,
        f: impl FnOnce(&mut Socket) -> Result<T, gantry_linux::netlink::Error>,
    ) -> Result<T> {
        f(&mut self.route.lock()).map_err(kernel(object))
    }

    /// Calls `f` with the shared netfilter socket.
    ///
    /// # Errors
    ///
    /// Returns the error from `f` as [`NetworkError::Kernel`].
    pub fn netfilter<T>(
        &self,
        f: impl FnOnce(&mut Socket) -> Result<T, gantry_linux::netlink::Error>,
    ) -> Result<T> {
        f(&mut self.netfilter.lock()).map_err(kernel("packet filter"))
    }

    /// Opens a separate netfilter socket for long-running operations.
    ///
    /// # Errors
    ///
    /// Fails if the node's namespace cannot be entered or the socket cannot be opened.
    pub fn netfilter_socket(&self) -> Result<Socket> {
        self.run(Socket::netfilter)?.map_err(kernel("host"))
    }

    /// Writes the node's nftables table. If a different Gantry version left incompatible sets or chains, they
    /// are replaced. The user chain is preserved unless one of its rules references a replaced set or chain.
    ///
    /// # Errors
    ///
    /// Fails if the existing table cannot be listed, or the kernel rejects even a fresh table.
    pub fn write_table(&self, rules: &NodeRules) -> Result<()> {
        self.netfilter(|socket| {
            if let Err(error) = firewall::table(&self.table, rules, TableInit::Keep).commit(socket) {
                tracing::info!(table = self.table, %error, "the nftables table has an incompatible layout; rebuilding it");
                let there = nft::contents(socket, nft::Family::Inet, &self.table)?;
                if let Err(error) = firewall::table(&self.table, rules, TableInit::Other(there)).commit(socket) {
                    tracing::error!(table = self.table, %error, "replacing the nftables table. If you added custom rules to the table, they are lost and you must add them again");
                    firewall::table(&self.table, rules, TableInit::Fresh).commit(socket)?;
                }
            }
            Ok(())
        })
    }

    /// Returns whether the node's nftables table exists.
    ///
    /// # Errors
    ///
    /// Fails if nftables cannot be queried.
    pub fn table_exists(&self) -> Result<bool> {
        self.netfilter(|socket| nft::table_exists(socket, nft::Family::Inet, &self.table))
    }

    /// Returns whether the node's nftables table still has as many rules and elements as were written for
    /// `rules`.
    ///
    /// # Errors
    ///
    /// Fails if nftables cannot be queried.
    pub fn is_table_intact(&self, rules: &NodeRules) -> Result<bool> {
        let written = firewall::table(&self.table, rules, TableInit::Keep);
        let (family, table, written) = (nft::Family::Inet, &self.table, written.added());
        self.netfilter(|socket| {
            for (chain, count) in &written.rules {
                if nft::rules(socket, family, table, chain)?.len() != *count {
                    return Ok(false);
                }
            }
            for (set, count) in written.elements.iter().filter(|(_, count)| **count > 0) {
                match nft::elements(socket, family, table, set) {
                    Ok(elements) if elements.len() >= *count => {}
                    Err(error) if !error.is_missing() => return Err(error),
                    _ => return Ok(false),
                }
            }
            Ok(true)
        })
    }

    /// Returns whether one of Gantry's links is up with its `addresses` and sysctls. `present` lists all
    /// addresses on the node.
    ///
    /// # Errors
    ///
    /// Fails if the link cannot be looked up.
    pub fn is_link_intact(&self, name: &str, addresses: &[Subnet], present: &[Address]) -> Result<bool> {
        let Some(link) = self.link(name)?.filter(|link| link.up) else { return Ok(false) };
        let is_present =
            |a: &Subnet| present.contains(&Address { link: link.index, ip: a.address(), prefix: a.prefix() });
        Ok(addresses.iter().all(is_present) && self.run(|| is_relaxed(name))?)
    }

    /// Removes the node's nftables table.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the deletion.
    pub fn remove_table(&self) -> Result<()> {
        self.netfilter(|socket| nft::remove_table(socket, nft::Family::Inet, &self.table))
    }

    /// Looks up a link by name.
    ///
    /// # Errors
    ///
    /// Fails if the netlink query fails. A missing link is not an error.
    pub fn link(&self, name: &str) -> Result<Option<Link>> {
        self.route(name, |socket| socket.link(name))
    }

    /// Returns the address ranges that the node uses, except on the links that `is_ignored` selects.
    ///
    /// # Errors
    ///
    /// Fails if links, addresses or routes cannot be listed.
    pub fn networks(&self, is_ignored: impl Fn(&Link) -> bool) -> Result<HostNetworks> {
        self.route("routes", |socket| {
            let links = socket.links()?.into_iter().filter(|link| !is_ignored(link));
            // A route with several next hops has the link index 0.
            let links: HashSet<u32> = links.map(|link| link.index).chain([0]).collect();
            let addresses = socket.addresses()?.into_iter().filter(|address| links.contains(&address.link));
            let mut connected = Vec::from_iter(addresses.map(|it| Subnet::new(it.ip, it.prefix)));
            let mut routed = Vec::new();
            for route in socket.routes()?.into_iter().filter(|route| links.contains(&route.link)) {
                // Some clouds give an interface a /32, so that its gateway is in no subnet.
                connected.extend(route.gateway.map(Subnet::single));
                let ranges = if route.local { &mut connected } else { &mut routed };
                ranges.push(Subnet::new(route.destination, route.prefix));
            }
            Ok(HostNetworks::new(connected, routed))
        })
    }

    /// Returns the MTU of [`Self::uplink`], or 1500 if there is no uplink.
    ///
    /// # Errors
    ///
    /// Fails if links, addresses or routes cannot be listed.
    pub fn uplink_mtu(&self, address: Option<IpAddr>) -> Result<u32> {
        Ok(self.uplink(address)?.map_or(1500, |link| link.mtu.clamp(576, 65535)))
    }

    /// Returns the link that has `address`, falling back to the default route's link.
    ///
    /// # Errors
    ///
    /// Fails if links, addresses or routes cannot be listed.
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
                    // Prefer the IPv4 default route, which is usually the primary one.
                    routes.sort_by_key(|route| (route.destination.is_ipv6(), route.metric));
                    routes.into_iter().find(is_default).map(|route| route.link)
                }
            };
            Ok(links.into_iter().find(|link| Some(link.index) == index && link.name != "lo"))
        })
    }

    /// Creates a bridge with the given addresses, or reconciles an existing one.
    ///
    /// # Errors
    ///
    /// Fails if a non-bridge link has the same name, IPv6 is needed but unavailable, or a netlink request or
    /// sysctl write fails.
    pub fn ensure_bridge(&self, name: &str, addresses: &[Subnet], mtu: u32, alias: &str) -> Result<()> {
        // Without a fixed MAC address, a bridge adopts the lowest one among its ports. When that container
        // leaves, the others would keep sending to a stale gateway address.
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

    /// Adds a route to `::1` on `link`. A request to a port published on `::1` is translated and sent to the
    /// container through the link. Without this route, the kernel would reject the container's reply. Packets
    /// that arrive with `::1` as their untranslated address are still dropped before routing (RFC 4291,
    /// section 2.5.3).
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

    /// Returns the bridge called `name`, creating the bridge if necessary.
    ///
    /// Gantry marks its own bridges with a link alias and assumes that a bridge without the alias belongs to
    /// the user. A new bridge is created under a temporary name. The final name and the alias are then set in
    /// one atomic step. If a crash occurs before that step, [`Host::remove_draft`] removes the temporary
    /// link.
    ///
    /// # Errors
    ///
    /// Fails if a non-bridge link has the same name, the link is deleted concurrently, or a netlink request
    /// fails.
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
            // The bridge sends neighbor solicitations from its link-local address, which duplicate address
            // detection would delay by a second. The sysctl does not exist without IPv6.
            let undetected = format!("net/ipv6/conf/{draft}/accept_dad");
            let _ = self.run(|| sysctl::write(&undetected, "0"));
            let named = Change { up: Some(true), name: Some(name), alias: Some(alias), ..Change::default() };
            if let Err(error) = socket.request(change(index, named)) {
                socket.delete_links(std::slice::from_ref(&draft))?;
                // Tolerate a bridge that was created concurrently.
                if !error.is_exists() {
                    return Err(error);
                }
            }
            socket.link(name)
        })?;
        match link {
            Some(link) if link.kind == "bridge" => Ok(link),
            Some(link) => Err(NetworkError::Invalid(format!(
                "link {name} already exists but is not a bridge (type {:?})",
                link.kind
            ))),
            None => Err(NetworkError::Invalid(format!("link {name} was removed unexpectedly"))),
        }
    }

    /// Creates a VLAN interface from a name such as `eth0.10`, setting its name and alias atomically. Returns
    /// `false` if `name` is not a VLAN name or the parent does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the kernel lacks VLAN support or a netlink request fails.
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
                "cannot create parent link {name} because this node's kernel does not support VLANs. Load \
                 the VLAN module with `modprobe 8021q`"
            )
        };
        if made { Ok(true) } else { Err(NetworkError::Refused(lacks())) }
    }

    /// Returns the alias that marks VLAN interfaces created by Gantry.
    pub(crate) fn vlan_alias(&self) -> String {
        format!("{}:vlan", self.table)
    }

    /// Returns the temporary name used while creating a bridge or VLAN.
    fn draft(&self) -> String {
        self.own_name("new")
    }

    /// Returns a link name of the form `<nftables table name>-<ending>`, which is unique to this engine.
    /// `ending` must be at most three characters.
    pub(crate) fn own_name(&self, ending: &str) -> String {
        let own: String = self.table.chars().filter(char::is_ascii_alphanumeric).take(11).collect();
        format!("{own}-{ending}")
    }

    /// Removes the temporary link left by a crash during bridge or VLAN creation.
    ///
    /// # Errors
    ///
    /// Fails if the link exists but cannot be deleted.
    pub fn remove_draft(&self) -> Result<()> {
        self.delete_links(&[self.draft()])
    }

    /// Checks that the kernel supports a subinterface type (macvlan or ipvlan).
    ///
    /// The check tries to create a subinterface of the loopback interface in a private namespace. That
    /// request is always invalid, but the kernel returns `EOPNOTSUPP` only if it does not support the type.
    ///
    /// # Errors
    ///
    /// Fails if the type is unsupported or the private namespace cannot be set up.
    pub fn require(&self, kind: Sublink) -> Result<()> {
        let name = match kind {
            Sublink::Macvlan { .. } => "macvlan",
            Sublink::Ipvlan { .. } => "ipvlan",
        };
        let mut socket = NetNs::anonymous()?.run(Socket::route)?.map_err(kernel("kernel feature check"))?;
        match socket.request(NewLink::new("trial", kind.on(1)).message()) {
            Err(error) if error.errno() == Some(rustix::io::Errno::OPNOTSUPP) => {
                Err(NetworkError::Refused(format!(
                    "this node's kernel does not support {name} links. Either load the module (modprobe \
                     {name}) or use a kernel built with CONFIG_{}",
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
            // Only remove stale addresses from bridges that Gantry owns. A user's bridge may have other
            // addresses.
            let stale = |a: &&Address| !is_link_local(a.ip) && !wanted.contains(a) && link.alias == alias;
            batch.extend(others.iter().filter(stale).map(Address::delete));
            batch.extend(wanted.iter().filter(|wanted| !others.contains(wanted)).map(Address::add));
            if link.mtu != mtu || !link.up {
                batch
                    .push(change(link.index, Change { up: Some(true), mtu: Some(mtu), ..Change::default() }));
            }
            if batch.is_empty() { Ok(()) } else { first(socket.batch(batch)?) }
        })?;
        self.run(|| relax(&link.name))?
    }

    /// Enables IPv4 forwarding, and returns whether it was disabled.
    ///
    /// # Errors
    ///
    /// Fails if `net.ipv4.ip_forward` cannot be read or written.
    pub fn enable_forwarding(&self) -> Result<bool> {
        self.run(|| {
            let is_disabled = sysctl::read("net.ipv4.ip_forward")? != "1";
            if is_disabled {
                sysctl::write("net.ipv4.ip_forward", "1")?;
            }
            Ok(is_disabled)
        })?
    }

    /// Enables IPv6 forwarding, and returns whether it was disabled. Called only if a network needs it.
    ///
    /// With forwarding enabled, the host ignores router advertisements (RFC 4861, section 6.2.2) and would
    /// lose any default route learned from them. To prevent that, this method sets `accept_ra` to 2 on each
    /// link that has such a route.
    ///
    /// # Errors
    ///
    /// Fails if the kernel lacks IPv6, routes or links cannot be listed, or a sysctl cannot be accessed.
    pub fn forward_ipv6(&self) -> Result<bool> {
        const FORWARDING: &str = "net/ipv6/conf/all/forwarding";
        let forwards = self.run(|| sysctl::read(FORWARDING))?.map_err(|_| {
            NetworkError::Refused(
                "this node's kernel does not support IPv6. Either load the ipv6 module or remove ipv6.disable=1 from the kernel command line".into(),
            )
        })?;
        if forwards == "1" {
            return Ok(false);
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
            sysctl::write(FORWARDING, "1")?;
            Ok(true)
        })?
    }

    /// Returns whether bridged IPv6 packets pass through netfilter (br_netfilter). If the node's namespace
    /// cannot be entered to read the setting, returns `true`.
    pub fn filters_bridged_ipv6(&self) -> bool {
        let read = || sysctl::read("net/bridge/bridge-nf-call-ip6tables").is_ok_and(|value| value == "1");
        self.run(read).unwrap_or(true)
    }

    /// Enables `route_localnet` and disables strict reverse path filtering on a tunnel link, as
    /// [`Host::ensure_bridge`] does on bridges.
    ///
    /// # Errors
    ///
    /// Fails if a sysctl cannot be read or written.
    pub fn relax_link(&self, name: &str) -> Result<()> {
        self.run(|| relax(name))?
    }

    /// Deletes links in one request.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the deletion.
    pub fn delete_links(&self, names: &[String]) -> Result<()> {
        self.route("links", |socket| socket.delete_links(names))
    }

    /// Creates a veth pair with one end on a bridge and the other in a sandbox.
    ///
    /// # Errors
    ///
    /// Fails if the bridge does not exist or the pair cannot be created or configured.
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
            // Seed the neighbor table. If an address was looked up before the container had it, the pending
            // resolution would time out after three seconds and fail all connections made in the meantime.
            let known =
                |a: &Subnet| Neighbour { link: bridge.index, ip: a.address(), mac: pair.mac }.add_stale();
            first(socket.batch(pair.addresses.iter().map(known).collect())?)
        })?;
        // A bridge port forwards IPv6 even with IPv6 disabled. Enabling it adds routes for every port, and
        // the kernel scans them all whenever a port is removed.
        self.run(|| forbid_ipv6(pair.link))?
    }

    /// Creates a subinterface of `parent` inside a sandbox.
    ///
    /// # Errors
    ///
    /// Fails if the parent does not exist or the kernel rejects the new link.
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
            // The interface name only has to be unique in the sandbox, because the link exists on the host
            // only during the request.
            socket.request(
                NewLink { mac, netns: Some(sandbox.as_fd()), ..NewLink::new(interface, kind) }.message(),
            )
        })
    }
}

/// Builds a default route through `link`. An unspecified gateway yields an on-link route.
pub fn default_route(gateway: IpAddr, link: u32) -> Route {
    if gateway.is_unspecified() {
        Route::on_link(gateway, 0, link)
    } else {
        Route::default_via(gateway, link)
    }
}

/// Returns whether `route` is a default route of the host. The routing mesh has others in its own tables.
pub fn is_default(route: &Route) -> bool {
    route.prefix == 0 && route.table == MAIN && !route.local
}

/// Returns whether `ip` is an IPv6 link-local address.
pub fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(_) => false,
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Enables IPv6 on a link in the calling thread's namespace.
///
/// # Errors
///
/// Fails if the link's `disable_ipv6` sysctl cannot be read or written.
pub fn allow_ipv6(link: &str) -> Result<()> {
    let setting = format!("net/ipv6/conf/{link}/disable_ipv6");
    if sysctl::read(&setting)? != "0" {
        sysctl::write(&setting, "0")?;
    }
    Ok(())
}

/// Disables IPv6 on a link in the calling thread's namespace.
///
/// With IPv6 enabled, the link would autoconfigure an address, accept router advertisements from any
/// neighbor, and keep sending router solicitations that the bridge floods to all ports.
///
/// # Errors
///
/// Fails if the link's `disable_ipv6` sysctl exists but cannot be written.
pub fn forbid_ipv6(link: &str) -> Result<()> {
    match sysctl::write(&format!("net/ipv6/conf/{link}/disable_ipv6"), "1") {
        // The kernel has no IPv6, or the link's MTU is too small for it.
        Err(sysctl::Error::Access { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => Ok(other?),
    }
}

/// Configures a link in the calling thread's namespace to send gratuitous ARP and neighbor advertisements
/// when the link comes up. This updates switches that still associate the link's addresses with another node.
///
/// # Errors
///
/// Fails if the link's `arp_notify` sysctl cannot be written.
pub fn announce_addresses(link: &str) -> Result<()> {
    sysctl::write(&format!("net/ipv4/conf/{link}/arp_notify"), "1")?;
    // A kernel may lack IPv6.
    let _ = sysctl::write(&format!("net/ipv6/conf/{link}/ndisc_notify"), "1");
    Ok(())
}

/// Converts the errors from a netlink batch into a `Result`.
///
/// # Errors
///
/// Returns the first error if `refused` is not empty.
pub fn first(refused: Vec<gantry_linux::netlink::Error>) -> Result<(), gantry_linux::netlink::Error> {
    refused.into_iter().next().map_or(Ok(()), Err)
}

/// Relaxes the kernel's address checks on a link. Enables `route_localnet` so that published ports work on
/// `127.0.0.1`. Disables strict reverse path filtering, because mesh replies arrive on links that have no
/// route back to the sender. If the host uses reverse path filtering, `rp_filter` is set to 2 (loose). If
/// not, `rp_filter` is set to 0.
fn relax(link: &str) -> Result<()> {
    let all = sysctl::read("net/ipv4/conf/all/rp_filter")?;
    sysctl::write(&format!("net/ipv4/conf/{link}/rp_filter"), if all == "0" { "0" } else { "2" })?;
    sysctl::write(&format!("net/ipv4/conf/{link}/route_localnet"), "1")?;
    // Ignore router advertisements from containers.
    let advertised = format!("net/ipv6/conf/{link}/accept_ra");
    if sysctl::read(&advertised).is_ok_and(|value| value != "0") {
        sysctl::write(&advertised, "0")?;
    }
    Ok(())
}

/// Returns whether the effects of [`relax`] still apply. The higher of the two `rp_filter` values counts.
fn is_relaxed(link: &str) -> bool {
    let read =
        |link: &str, name: &str| sysctl::read(&format!("net/ipv4/conf/{link}/{name}")).unwrap_or_default();
    read(link, "route_localnet") == "1" && read(link, "rp_filter").max(read("all", "rp_filter")) != "1"
}

/// Configures an interface of a sandbox. `socket` must belong to the sandbox.
///
/// # Errors
///
/// Fails if the interface does not exist or the kernel rejects an address, route or link setting.
pub fn configure_interface(socket: &mut Socket, setup: &InterfaceSetup) -> Result<()> {
    let object = setup.interface.as_str();
    let link = socket.link(object).map_err(kernel(object))?;
    let Some(link) = link else {
        return Err(NetworkError::Invalid(format!("interface {object} not found in the sandbox")));
    };
    let address = |a: &Subnet| Address { link: link.index, ip: a.address(), prefix: a.prefix() }.add();
    let mut batch: Vec<Message> = setup.addresses.iter().map(address).collect();
    // 169.254.0.0/16 (RFC 3927) and fe80::/64 (RFC 4291, 2.5.6).
    let link_local = setup.link_local.iter();
    batch.extend(link_local.map(|ip| address(&Subnet::new(*ip, if ip.is_ipv4() { 16 } else { 64 }))));
    batch.push(change(link.index, Change { up: Some(true), mtu: setup.mtu, ..Change::default() }));
    // Add on-link routes first, because the other routes may need them to reach their gateways.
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
    /// The interface name inside the sandbox.
    pub interface: String,
    /// IP addresses, with their prefix lengths.
    pub addresses: Vec<Subnet>,
    /// Additional link-local addresses.
    pub link_local: Vec<IpAddr>,
    /// Static routes, as destination and optional next hop.
    pub routes: Vec<(Subnet, Option<IpAddr>)>,
    /// Gateways to install default routes for.
    pub default_gateways: Vec<IpAddr>,
    /// New MTU, or `None` to keep the link's initial MTU.
    pub mtu: Option<u32>,
}
