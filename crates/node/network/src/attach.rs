//! Sandbox lifecycle: creation, connecting to and disconnecting from networks, and removal.
//!
//! Creation has two phases. The planning phase holds the lock while it allocates and records names, addresses
//! and ports. The second phase applies the plan without the lock. If a step fails, the completed steps are
//! undone in reverse order.
//!
//! Removal does not delete veth pairs individually, because the kernel takes 20 ms per pair. Instead, the
//! kernel destroys the pairs in the background along with the namespace.

use crate::dns::{Connectivity, InheritedSockets, SandboxSockets};
use crate::drivers::Wiring;
use crate::endpoint::{PlannedEndpoint, PortChange, by_precedence, dns_names, give_back, release};
use crate::error::{NetworkError, Result, kernel};
use crate::host::{self, InterfaceSetup, VethPair};
use crate::local::find;
use crate::networks::{Inner, Networks, addresses_of, port_rules};
use crate::overlay::vip::ExistingTable;
use crate::sandbox::{Attachment, Endpoint, Sandbox, SandboxSpec};
use crate::store::{EndpointRecord, SandboxRecord};
use crate::{conntrack, etc_files, options, plugin};
use gantry_linux::netlink::Socket;
use gantry_linux::netlink::link::{Change, Mac, change, close_port};
use gantry_linux::netns::{self, NetNs};
use gantry_linux::sysctl;
use gantry_model::id::SandboxId;
use gantry_model::overlay::{IpFamily, Subnet};
use rustix::io::Errno;
use std::net::IpAddr;

/// The sockets that are opened in a new sandbox's namespace.
struct NamespaceSockets {
    route: Socket,
    netfilter: Option<Socket>,
    resolver: Option<SandboxSockets>,
}

impl Networks {
    /// Creates a sandbox: a network namespace with its endpoints, published ports and DNS names.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid or already has a sandbox, a network does not exist, an address or port is
    /// unavailable, or a kernel, plugin or file operation fails. A partially created sandbox is removed.
    pub fn create_sandbox(&self, spec: SandboxSpec) -> Result<Sandbox> {
        // The ID is used as a file name, and may be a default value or come from unvalidated JSON.
        if SandboxId::parse(spec.id.as_str()).is_err() {
            return Err(NetworkError::Invalid(format!("invalid container ID {:?}", spec.id.as_str())));
        }
        let id = spec.id.clone();
        let (record, planned) = self.plan(spec)?;
        match self.build(record, planned) {
            Ok(()) => self.sandbox(&id),
            Err(error) => {
                if let Err(undo) = self.remove_sandbox(&id) {
                    tracing::warn!(
                        container = %id,
                        cause = crate::chain(&undo),
                        "failed to remove a partially created sandbox"
                    );
                }
                Err(error)
            }
        }
    }

    /// Allocates addresses and ports and persists the sandbox record.
    fn plan(&self, mut spec: SandboxSpec) -> Result<(SandboxRecord, Vec<PlannedEndpoint>)> {
        check_is_new(&self.lock(), &spec.id)?;
        let (id, wanted) = (spec.id.clone(), std::mem::take(&mut spec.networks));
        let leased: Result<Vec<Attachment>> = wanted.iter().map(|it| self.lease_addresses(&id, it)).collect();
        let planned = leased.and_then(|networks| self.plan_leased(SandboxSpec { networks, ..spec }));
        planned.inspect_err(|_| wanted.iter().for_each(|it| self.settle_unplanned(&id, it)))
    }

    /// Releases the addresses leased for an endpoint that was never created.
    fn settle_unplanned(&self, id: &SandboxId, wanted: &Attachment) {
        let network = find(&self.lock(), &wanted.network).map(|local| local.network.id.clone());
        if let Ok(network) = network
            && !self.members(&network).iter().any(|member| member.sandbox_id == *id)
        {
            self.settle_endpoint(id, &network);
        }
    }

    fn plan_leased(&self, spec: SandboxSpec) -> Result<(SandboxRecord, Vec<PlannedEndpoint>)> {
        let mut inner = self.lock();
        check_is_new(&inner, &spec.id)?;
        let mut record = SandboxRecord { spec, endpoints: Vec::new(), ports: Vec::new() };
        let mut planned = Vec::new();
        let result = self
            .plan_into(&mut inner, &mut record, &mut planned)
            .and_then(|()| self.store.keep_sandbox(&record));
        if let Err(error) = result {
            give_back(&mut inner, &record);
            return Err(error);
        }
        inner.building.insert(record.spec.id.clone());
        inner.sandboxes.insert(record.spec.id.clone(), record.clone());
        Ok((record, planned))
    }

    fn plan_into(
        &self,
        inner: &mut Inner,
        record: &mut SandboxRecord,
        planned: &mut Vec<PlannedEndpoint>,
    ) -> Result<()> {
        let recorded = record.spec.networks.iter().map(Attachment::recorded).collect();
        for attachment in std::mem::replace(&mut record.spec.networks, recorded) {
            let plan = self.plan_endpoint(inner, record, &attachment)?;
            record.endpoints.push(plan.record.clone());
            planned.push(plan);
        }
        self.check_published(inner, record)?;
        self.plan_ports(inner, record)
    }

    /// Creates the namespace, interfaces and rules for a planned sandbox.
    fn build(&self, mut record: SandboxRecord, mut planned: Vec<PlannedEndpoint>) -> Result<()> {
        let (id, sysctls) = (&record.spec.id.clone(), record.spec.sysctls.clone());
        let needs_dns = self.needs_resolver(&record);
        let is_of_cluster =
            |plan: &PlannedEndpoint| self.overlay.network(plan.record.endpoint.network_id.as_str()).is_some();
        let has_services = planned.iter().any(is_of_cluster);
        let inside = || -> Result<NamespaceSockets> {
            let mut socket = Socket::route().map_err(kernel("sandbox"))?;
            socket
                .request(change(1, Change { up: Some(true), ..Change::default() }))
                .map_err(kernel("lo"))?;
            loosen_source_check()?;
            if has_services {
                conntrack::keep_idle_connections(&sysctls);
            }
            for (name, value) in sysctls.iter().filter(|(name, _)| !options::is_of_interface(name)) {
                sysctl::write(name, value)?;
            }
            // Without netfilter, the resolver's sockets bind port 53 directly.
            let mut netfilter = if needs_dns || has_services { Socket::netfilter().ok() } else { None };
            let open = |netfilter| SandboxSockets::open(netfilter, ExistingTable::Nothing);
            let resolver = needs_dns.then(|| open(netfilter.as_mut())).transpose()?;
            Ok(NamespaceSockets { route: socket, netfilter, resolver })
        };
        for plan in &planned {
            self.ensure_overlay(plan)?;
        }
        let (netns, opened) = NetNs::create_for(record.spec.owner.as_deref(), &self.store.netns(id), inside)?;
        let NamespaceSockets { route: mut socket, netfilter, resolver } = opened?;
        if let Some(netfilter) = netfilter.filter(|_| has_services) {
            self.overlay.begin_sandbox(id, netfilter);
        }
        self.join_plugins(&mut record, &mut planned)?;
        for plan in &planned {
            self.plug(&netns, &mut socket, plan, &record)?;
        }
        // Apply the container's per-interface sysctls last, so that they override those of the endpoint.
        let own = sysctls.iter().filter(|(name, _)| options::is_of_interface(name));
        configure(
            &netns,
            planned.iter().flat_map(PlannedEndpoint::sysctls).chain(own.map(|(a, b)| (a.clone(), b))),
        )?;
        self.publish(&PortChange { gone: Vec::new(), new: port_rules(&record) })?;
        self.begin_names(id, resolver);
        self.update_sandbox(id)
    }

    /// Updates the published ports in nftables and deletes the conntrack entries of UDP flows that began
    /// before the change.
    fn publish(&self, change: &PortChange) -> Result<()> {
        if change.gone.is_empty() && change.new.is_empty() {
            return Ok(());
        }
        self.change_ports(&change.gone, &change.new)?;
        conntrack::forget_untranslated(&self.host, &change.new);
        self.forward_ports()
    }

    /// Marks the sandbox as complete, so that subsequent rule and DNS updates include it.
    fn begin_names(&self, id: &SandboxId, sockets: Option<SandboxSockets>) {
        self.locks.hold(id, || {
            let record = {
                let mut inner = self.lock();
                inner.building.remove(id);
                inner.sandboxes.get(id).cloned()
            };
            if let Some(record) = record {
                self.dns.add(&record, self.external_connectivity(&record), sockets);
            }
        });
    }

    /// Sends a sandbox's current DNS names to the resolver. Does nothing if the sandbox is still being
    /// created, because the names are sent when creation finishes.
    pub(crate) fn send_names(&self, id: &SandboxId) -> Result<()> {
        self.send_names_with(id, &mut InheritedSockets::new())
    }

    /// Sends names like `send_names`, but reuses sockets from `inherited` where possible instead of opening
    /// new ones.
    pub(crate) fn send_names_with(&self, id: &SandboxId, inherited: &mut InheritedSockets) -> Result<()> {
        self.locks.hold(id, || {
            let record = {
                let inner = self.lock();
                inner.sandboxes.get(id).filter(|_| !inner.building.contains(id)).cloned()
            };
            let Some(record) = record else { return Ok(()) };
            let sockets = if self.needs_resolver(&record) && !self.dns.serves(id) {
                let open =
                    || SandboxSockets::open(Socket::netfilter().ok().as_mut(), ExistingTable::Something);
                let netns = NetNs::open(&self.store.netns(id))?;
                Some(match inherited.remove(&netns.identity()?) {
                    Some(sockets) => sockets,
                    None => netns.run(open)??,
                })
            } else {
                None
            };
            self.dns.add(&record, self.external_connectivity(&record), sockets);
            Ok(())
        })
    }

    /// Creates an overlay network's bridge and tunnel when the first container on this node joins the
    /// network.
    fn ensure_overlay(&self, plan: &PlannedEndpoint) -> Result<()> {
        let Wiring::Veth { bridge, .. } = &plan.wiring else { return Ok(()) };
        let Some(network) = self.overlay.network(plan.record.endpoint.network_id.as_str()) else {
            return Ok(());
        };
        if !self.overlay.has_link(&self.host, bridge)? {
            self.check_overlay()?;
            self.follow_table()?;
        }
        match self.overlay.wireguard.problem().filter(|_| network.encrypted) {
            Some(cause) => Err(NetworkError::Refused(format!(
                "cannot connect to encrypted network {}: {cause}",
                network.name
            ))),
            None => Ok(()),
        }
    }

    /// Creates an endpoint's network interface. If the endpoint provides the sandbox's default gateway for
    /// IPv4 or IPv6, also adds the corresponding default route.
    fn plug(
        &self,
        netns: &NetNs,
        socket: &mut Socket,
        plan: &PlannedEndpoint,
        sandbox: &SandboxRecord,
    ) -> Result<()> {
        let (endpoint, all) = (&plan.record.endpoint, &sandbox.endpoints);
        let parsed = Mac::parse(&endpoint.mac).unwrap_or_default();
        let mut addresses: Vec<Subnet> = endpoint.addresses.iter().map(|address| address.ip).collect();
        let mtu = match &plan.wiring {
            Wiring::Nothing => return Ok(()),
            Wiring::Veth { bridge, mtu, port } => {
                let mtu = match mtu.or(self.config.mtu) {
                    Some(mtu) => mtu,
                    None => self.host.link(bridge)?.map_or(1500, |link| link.mtu),
                };
                let (link, interface) = (plan.record.link.as_str(), endpoint.interface.as_str());
                let pair = VethPair {
                    link,
                    interface,
                    mac: parsed,
                    mtu,
                    bridge,
                    addresses: &addresses,
                    port: *port,
                };
                self.host.plug(netns, pair)?;
                None
            }
            Wiring::Sublink { parent, kind, mtu } => {
                let mac = Mac::parse(&endpoint.mac);
                self.host.plug_sublink(netns, parent, *kind, &endpoint.interface, mac)?;
                netns.run(|| host::announce_addresses(&endpoint.interface))??;
                *mtu
            }
            Wiring::Plugin { .. } => {
                plugin::move_in(&self.host, netns, &plan.record)?;
                None
            }
            Wiring::Cni { .. } => {
                // The plugins have already assigned them.
                addresses.clear();
                None
            }
        };
        self.shaping.plug(&self.host, socket, &sandbox.spec.id, sandbox.spec.rates, &plan.record)?;
        let has_ipv6 =
            endpoint.address(IpFamily::V6).is_some() || plan.wanted.link_local.iter().any(IpAddr::is_ipv6);
        let set_ipv6 = if has_ipv6 { host::allow_ipv6 } else { host::forbid_ipv6 };
        netns.run(|| set_ipv6(&endpoint.interface))??;
        let gives =
            |family| default_gateway(all, family).is_some_and(|chosen| chosen.endpoint.id == endpoint.id);
        let routes = endpoint.addresses.iter().filter(|address| gives(address.ip.family()));
        let setup = InterfaceSetup {
            interface: endpoint.interface.clone(),
            addresses,
            link_local: plan.wanted.link_local.clone(),
            default_gateways: routes.filter_map(|address| address.gateway).collect(),
            routes: plan.routes.clone(),
            mtu,
        };
        host::configure_interface(socket, &setup)?;
        // The kernel processes link state changes asynchronously, up to a second later, and drops packets
        // until then. Since Linux 6.8, querying the link forces an immediate update.
        socket.link(&endpoint.interface).map_err(kernel(&endpoint.interface))?;
        if matches!(plan.wiring, Wiring::Veth { .. }) {
            self.host.link(&plan.record.link)?;
        }
        Ok(())
    }

    /// Returns whether a sandbox uses the embedded DNS resolver. Returns `false` if the resolver is disabled.
    /// As in Docker, also returns `false` if the sandbox is connected only to the predefined `bridge` or
    /// `none` network.
    pub(crate) fn needs_resolver(&self, record: &SandboxRecord) -> bool {
        self.dns.enabled()
            && record.endpoints.iter().any(|e| !matches!(e.endpoint.network_name.as_str(), "bridge" | "none"))
    }

    fn external_connectivity(&self, record: &SandboxRecord) -> Connectivity {
        let inner = self.lock();
        let leads_out = |e: &EndpointRecord| match inner.networks.get(&e.endpoint.network_id) {
            Some(local) => !local.network.spec.internal,
            // An overlay network has a gateway unless it is internal.
            None => e.endpoint.addresses.iter().any(|address| address.gateway.is_some()),
        };
        if record.endpoints.iter().any(leads_out) { Connectivity::Outside } else { Connectivity::Internal }
    }

    /// Returns the sandbox with the given ID.
    ///
    /// # Errors
    ///
    /// Returns [`NetworkError::NoSandbox`] if it does not exist.
    pub fn sandbox(&self, id: &SandboxId) -> Result<Sandbox> {
        let (record, host_gateways) = {
            let inner = self.lock();
            let record =
                inner.sandboxes.get(id).cloned().ok_or_else(|| NetworkError::NoSandbox(id.to_string()))?;
            let bridge = find(&inner, "bridge").ok();
            let gateways = bridge.into_iter().flat_map(|local| local.driven.layouts());
            let mut gateways: Vec<IpAddr> = gateways.filter_map(|layout| layout.gateway).collect();
            if gateways.is_empty() {
                // Without a default bridge, fall back to the sandbox's own default gateways.
                let own = |family| default_gateway(&record.endpoints, family)?.endpoint.gateway(family);
                gateways.extend([IpFamily::V4, IpFamily::V6].into_iter().filter_map(own));
            }
            (record, gateways)
        };
        let settings = &record.spec.dns;
        let resolv_conf = if self.needs_resolver(&record) {
            etc_files::own_resolv_conf(&self.dns.node_conf(), settings)
        } else {
            etc_files::direct_resolv_conf(&self.dns.direct_conf(), settings)
        };
        let addresses: Vec<IpAddr> = addresses_of(&record).map(|e| e.address).collect();
        Ok(Sandbox {
            id: id.clone(),
            netns: self.store.netns(id),
            resolv_conf,
            hosts: etc_files::hosts(&record.spec, &addresses, &host_gateways),
            ports: record.bound_ports().cloned().collect(),
            endpoints: record.endpoints.into_iter().map(|e| e.endpoint).collect(),
        })
    }

    /// Returns the IDs of all sandboxes.
    pub fn sandboxes(&self) -> Vec<SandboxId> {
        self.lock().sandboxes.keys().cloned().collect()
    }

    /// Connects a running sandbox to another network.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox or network does not exist, they are already connected, an address or port is
    /// unavailable, or a kernel, plugin or file operation fails.
    pub fn connect(&self, id: &SandboxId, wanted: &Attachment) -> Result<Endpoint> {
        let connected = self.lease_addresses(id, wanted).and_then(|leased| self.connect_leased(id, &leased));
        connected.inspect_err(|_| self.settle_unplanned(id, wanted))
    }

    fn connect_leased(&self, id: &SandboxId, attachment: &Attachment) -> Result<Endpoint> {
        let netns =
            NetNs::open(&self.store.netns(id)).map_err(|_| NetworkError::NoSandbox(id.to_string()))?;
        let (mut record, mut planned, ports) = {
            let mut inner = self.lock();
            let mut record =
                inner.sandboxes.get(id).cloned().ok_or_else(|| NetworkError::NoSandbox(id.to_string()))?;
            let planned = self.plan_endpoint(&mut inner, &record, attachment)?;
            record.spec.networks.push(attachment.recorded());
            record.endpoints.push(planned.record.clone());
            let settled = self.settle_ports(&mut inner, &mut record);
            let kept = settled.and_then(|ports| self.store.keep_sandbox(&record).map(|()| ports));
            let ports = match kept {
                Ok(ports) => ports,
                Err(error) => {
                    release(&mut inner, &planned.record.endpoint);
                    let before =
                        inner.sandboxes.get(id).map(|before| before.ports.clone()).unwrap_or_default();
                    let new = record.ports.iter().filter(|port| before.iter().all(|b| b.bound != port.bound));
                    new.for_each(|port| inner.ports.release(&port.bound));
                    return Err(error);
                }
            };
            inner.sandboxes.insert(id.clone(), record.clone());
            (record, planned, ports)
        };
        let joined = self.join_plugins(&mut record, std::slice::from_mut(&mut planned));
        let result = joined
            .and_then(|()| self.wire_running(&netns, &record, &planned))
            .and_then(|()| self.publish(&ports));
        if let Err(error) = result {
            if let Err(undo) = self.disconnect(id, planned.record.endpoint.network_id.as_str()) {
                tracing::warn!(
                    container = %id,
                    cause = crate::chain(&undo),
                    "failed to remove a partially created endpoint"
                );
            }
            return Err(error);
        }
        Ok(planned.record.endpoint)
    }

    fn wire_running(&self, netns: &NetNs, record: &SandboxRecord, planned: &PlannedEndpoint) -> Result<()> {
        self.ensure_overlay(planned)?;
        let mut socket = netns.run(Socket::route)?.map_err(kernel("sandbox"))?;
        self.plug(netns, &mut socket, planned, record)?;
        set_default_routes(&mut socket, record)?;
        configure(netns, planned.sysctls())?;
        if self.overlay.network(planned.record.endpoint.network_id.as_str()).is_some() {
            netns.run(|| conntrack::keep_idle_connections(&record.spec.sysctls))?;
        }
        self.send_names(&record.spec.id)?;
        self.update_sandbox(&record.spec.id)
    }

    /// Renames a container in DNS. Does nothing if it is not running.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox record cannot be written or the resolver's sockets cannot be opened.
    pub fn rename(&self, id: &SandboxId, name: &str) -> Result<()> {
        self.change_names(id, |spec| name.clone_into(&mut spec.name))
    }

    /// Reassigns a sandbox to another container by replacing its names and DNS settings. Networks and ports
    /// are unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox does not exist, its record cannot be written, or the resolver's sockets cannot be
    /// opened.
    pub fn take_over(&self, new: SandboxSpec) -> Result<Sandbox> {
        let SandboxSpec { id, name, hostname, domainname, dns, extra_hosts, .. } = new;
        self.change_names(&id, |spec| {
            *spec = SandboxSpec { name, hostname, domainname, dns, extra_hosts, ..std::mem::take(spec) };
        })?;
        self.sandbox(&id)
    }

    /// Gives a container the DNS names that `team` has on its networks now, if it is running.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox record cannot be written or the resolver's sockets cannot be opened.
    pub fn change_team(&self, id: &SandboxId, team: &str) -> Result<()> {
        self.change_names(id, |spec| spec.networks.iter_mut().for_each(|it| it.team = Some(team.to_owned())))
    }

    fn change_names(&self, id: &SandboxId, change: impl FnOnce(&mut SandboxSpec)) -> Result<()> {
        {
            let mut inner = self.lock();
            let Some(mut record) = inner.sandboxes.get(id).cloned() else { return Ok(()) };
            change(&mut record.spec);
            for EndpointRecord { endpoint, .. } in &mut record.endpoints {
                let asked = record.spec.networks.iter().find(|asked| {
                    asked.network == endpoint.network_id.as_str() || asked.network == endpoint.network_name
                });
                let asked = asked.cloned().unwrap_or_default();
                if let Some(suffix) = self.name_suffix(&inner, &endpoint.network_id, &asked) {
                    endpoint.suffix = suffix;
                }
                endpoint.names = dns_names(&record.spec, &asked, &endpoint.suffix);
            }
            if inner.sandboxes.get(id) == Some(&record) {
                return Ok(());
            }
            self.store.keep_sandbox(&record)?;
            inner.sandboxes.insert(id.clone(), record);
        }
        self.send_names(id)
    }

    /// Disconnects a running sandbox from a network.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox does not exist or is not connected to the network, or if its interfaces,
    /// published ports or record cannot be updated.
    pub fn disconnect(&self, id: &SandboxId, network: &str) -> Result<()> {
        let netns =
            NetNs::open(&self.store.netns(id)).map_err(|_| NetworkError::NoSandbox(id.to_string()))?;
        let (record, gone) = {
            let mut inner = self.lock();
            let mut record =
                inner.sandboxes.get(id).cloned().ok_or_else(|| NetworkError::NoSandbox(id.to_string()))?;
            let network_id = find(&inner, network).map(|local| local.network.id.clone()).ok();
            let fits = |e: &EndpointRecord| {
                Some(&e.endpoint.network_id) == network_id.as_ref()
                    || e.endpoint.network_id.as_str() == network
                    || e.endpoint.network_name == network
            };
            let Some(place) = record.endpoints.iter().position(fits) else {
                let (container, network) = (record.spec.name.clone(), network.to_owned());
                return Err(NetworkError::NotConnected { container, network });
            };
            // Persist the intent before deleting the link, so that the daemon can finish the disconnect after
            // a crash.
            record.endpoints[place].leaving = true;
            self.store.keep_sandbox(&record)?;
            let gone = record.endpoints.remove(place);
            record.spec.networks.retain(|a| {
                a.network != gone.endpoint.network_id.as_str() && a.network != gone.endpoint.network_name
            });
            inner.sandboxes.insert(id.clone(), record.clone());
            (record, gone)
        };
        self.unwire(&netns, &record, std::slice::from_ref(&gone))?;
        self.settle_endpoint(id, &gone.endpoint.network_id);
        let ports = {
            let mut inner = self.lock();
            let mut record = inner.sandboxes.get(id).cloned().unwrap_or(record);
            gone.mapped.iter().for_each(|port| inner.ports.release(port));
            let ports = self.settle_ports(&mut inner, &mut record)?;
            self.store.keep_sandbox(&record)?;
            if inner.sandboxes.contains_key(id) {
                inner.sandboxes.insert(id.clone(), record);
            }
            release(&mut inner, &gone.endpoint);
            ports
        };
        self.publish(&ports)?;
        self.forget_addresses(gone.endpoint.ips().collect());
        self.send_names(id)?;
        self.update_sandbox(id)
    }

    /// Completes disconnects that were interrupted by a daemon crash.
    pub(crate) fn finish_leaving(&self, netns: &NetNs, record: &mut SandboxRecord) -> Result<()> {
        let leaving: Vec<EndpointRecord> = record.endpoints.extract_if(.., |e| e.leaving).collect();
        if leaving.is_empty() {
            return Ok(());
        }
        record.spec.networks.retain(|asked| {
            !leaving.iter().any(|e| {
                asked.network == e.endpoint.network_id.as_str() || asked.network == e.endpoint.network_name
            })
        });
        self.unwire(netns, record, &leaving)?;
        self.forget_addresses(leaving.iter().flat_map(|e| e.endpoint.ips()).collect());
        self.store.keep_sandbox(record)
    }

    /// Removes a sandbox with its published ports, DNS names and namespace. Resources that are already gone
    /// are ignored.
    ///
    /// # Errors
    ///
    /// Fails if the port rules, interfaces, traffic shaping, namespace or record cannot be removed. All steps
    /// are attempted, and the last error is returned.
    pub fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        let record = {
            let mut inner = self.lock();
            inner.building.remove(id);
            inner.sandboxes.remove(id)
        };
        let Some(record) = record else { return Ok(()) };
        // Wait for threads that are still updating this sandbox's names or rules.
        self.locks.hold(id, || {
            self.dns.remove(id);
            self.overlay.forget_sandbox(id);
        });
        // Stop forwarding the ports now, but keep them reserved until the namespace is unmounted.
        let ports = port_rules(&record);
        let mut failure = None;
        if !ports.is_empty() {
            failure = self.change_ports(&ports, &[]).err();
            failure = self.forward_ports().err().or(failure);
        }
        failure = self.unplug(&record).err().or(failure);
        failure = self.shaping.forget(&self.host, id).err().or(failure);
        failure = netns::delete(&self.store.netns(id)).err().map(NetworkError::from).or(failure);
        failure = self.store.forget_sandbox(id).err().or(failure);
        let addresses: Vec<IpAddr> = addresses_of(&record).map(|e| e.address).collect();
        let overlay =
            record.endpoints.iter().any(|e| self.overlay.network(e.endpoint.network_id.as_str()).is_some());
        give_back(&mut self.lock(), &record);
        record.endpoints.iter().for_each(|e| self.settle_endpoint(id, &e.endpoint.network_id));
        if !ports.is_empty() || overlay {
            self.forget_addresses(addresses);
        }
        // Deleting links is slow, so those of an empty overlay network are left until the next cluster state
        // update.
        failure.map_or(Ok(()), Err)
    }

    /// Detaches a container's network namespace from its networks. Processes of other containers or orphaned
    /// connections can keep the namespace alive after the container is gone. If the namespace stayed
    /// attached, it could respond on addresses that have been reassigned.
    fn unplug(&self, record: &SandboxRecord) -> Result<()> {
        let (ports, inner): (Vec<_>, Vec<_>) = record.endpoints.iter().partition(|e| !e.link.is_empty());
        self.host.route("bridge ports", |socket| {
            for e in ports {
                let Some(link) = socket.link(&e.link)? else { continue };
                let closed = socket.request(close_port(link.index));
                // The kernel may have detached or deleted the link in the meantime.
                let is_gone = |error: &gantry_linux::netlink::Error| {
                    error.is_missing() || error.errno() == Some(Errno::OPNOTSUPP)
                };
                if let Err(error) = closed
                    && !is_gone(&error)
                {
                    return Err(error);
                }
            }
            Ok(())
        })?;
        let inner: Vec<EndpointRecord> = inner.into_iter().cloned().collect();
        match NetNs::open(&self.store.netns(&record.spec.id)) {
            // Delete these now, because two links on the same parent cannot share an address.
            Ok(netns) if !inner.is_empty() => self.unwire(&netns, record, &inner),
            _ => {
                self.del_cni(&record.spec.id, &inner);
                Ok(())
            }
        }
    }

    /// Removes interfaces from a running sandbox, ignoring any that are already gone.
    fn unwire(&self, netns: &NetNs, record: &SandboxRecord, gone: &[EndpointRecord]) -> Result<()> {
        self.del_cni(&record.spec.id, gone);
        plugin::return_links(&self.host, netns, gone)?;
        let interfaces: Vec<String> = gone.iter().map(|e| e.endpoint.interface.clone()).collect();
        let mut socket = netns.run(Socket::route)?.map_err(kernel("sandbox"))?;
        socket.delete_links(&interfaces).map_err(kernel("sandbox"))?;
        set_default_routes(&mut socket, record)
    }

    /// Removes every sandbox for which `keep` returns `false`. Used to clean up after containers that exited
    /// while the daemon was down.
    ///
    /// # Errors
    ///
    /// Returns the last error from [`Self::remove_sandbox`], after attempting all removals.
    pub fn retain_sandboxes(&self, keep: impl Fn(&SandboxId) -> bool) -> Result<()> {
        let mut failure = None;
        for id in self.sandboxes().into_iter().filter(|id| !keep(id)) {
            failure = self.remove_sandbox(&id).err().or(failure);
        }
        failure.map_or(Ok(()), Err)
    }

    fn forget_addresses(&self, addresses: Vec<IpAddr>) {
        if !addresses.is_empty() {
            conntrack::forget_addresses(&self.host, addresses);
        }
    }
}

/// Returns the endpoint that provides the default route for `family`.
fn default_gateway(endpoints: &[EndpointRecord], family: IpFamily) -> Option<&EndpointRecord> {
    by_precedence(endpoints).into_iter().find(|e| e.endpoint.gateway(family).is_some())
}

fn set_default_routes(socket: &mut Socket, record: &SandboxRecord) -> Result<()> {
    for family in [IpFamily::V4, IpFamily::V6] {
        let Some(e) = default_gateway(&record.endpoints, family) else { continue };
        let Some(gateway) = e.endpoint.gateway(family) else { continue };
        let Some(link) = socket.link(&e.endpoint.interface).map_err(kernel("sandbox"))? else {
            continue;
        };
        socket.request(host::default_route(gateway, link.index).add()).map_err(kernel("sandbox"))?;
    }
    Ok(())
}

/// Writes per-interface sysctls. The interfaces must already exist.
fn configure<'a>(netns: &NetNs, settings: impl Iterator<Item = (String, &'a String)>) -> Result<()> {
    let settings: Vec<_> = settings.collect();
    if settings.is_empty() {
        return Ok(());
    }
    netns.run(|| settings.into_iter().try_for_each(|(name, value)| sysctl::write(&name, value)))??;
    Ok(())
}

fn check_is_new(inner: &Inner, id: &SandboxId) -> Result<()> {
    match inner.sandboxes.contains_key(id) {
        true => Err(NetworkError::Refused(format!("container {id} already has a network sandbox"))),
        false => Ok(()),
    }
}

/// If reverse path filtering is in strict mode, switches to loose mode. A new namespace inherits the mode
/// from the host. In a container with several networks, routing mesh traffic may arrive on an interface that
/// does not have the default route. Strict mode would drop that traffic.
fn loosen_source_check() -> Result<()> {
    if sysctl::read("net/ipv4/conf/all/rp_filter")? == "1" {
        sysctl::write("net/ipv4/conf/all/rp_filter", "2")?;
    }
    Ok(())
}
