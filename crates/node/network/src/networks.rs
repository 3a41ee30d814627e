//! [`Networks`], which tracks this node's networks, sandboxes and ports and recovers them after a restart.
//!
//! A single lock protects the records of names, addresses and ports in use. The slower kernel operations run
//! without it. Every sandbox is recorded before the kernel is modified, so anything left behind by a crash
//! belongs to a known sandbox.

mod cluster;
mod dns_supervision;
mod forwarding;
mod lost_members;
mod monitor;
mod probing;
mod subnets;

use crate::config::NetworkConfig;
use crate::dns::Dns;
use crate::drivers::{self, LinkDefaults, LocalNetwork};
use crate::error::Result;
use crate::firewall::{self, BridgeRules, NodeRules, PortRule};
use crate::forwarder::Forwarder;
use crate::host::Host;
use crate::host_firewall::{Exceptions, HostFirewall};
use crate::ipam::Addresses;
use crate::locks::SandboxLocks;
use crate::overlay::Overlay;
use crate::ports::Ports;
use crate::shaping::Shaping;
use crate::store::{SandboxRecord, Store};
use gantry_linux::netns::{self, NetNs};
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::Network;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The networks of this node. All methods block for a short time (at most some tens of milliseconds) and may
/// be called from any thread; async callers use `spawn_blocking`.
#[derive(Debug)]
pub struct Networks {
    pub(crate) config: NetworkConfig,
    pub(crate) store: Store,
    pub(crate) host: Host,
    pub(crate) dns: Dns,
    pub(crate) forwarder: Option<Forwarder>,
    pub(crate) host_firewall: HostFirewall,
    monitor: monitor::Monitor,
    pub(crate) overlay: Overlay,
    pub(crate) probes: crate::probe::Probes,
    pub(crate) shaping: Shaping,
    inner: Mutex<Inner>,
    /// The rules last written to the node's nftables table. A thread holds this lock while it computes and
    /// writes new rules, so that stale rules never overwrite newer rules.
    table: Mutex<Option<NodeRules>>,
    /// Locks that serialize updates to each sandbox's rules and DNS names.
    pub(crate) locks: SandboxLocks,
    /// Held while a local network and its links are created or removed.
    pub(crate) definitions: Mutex<()>,
}

/// The node's in-memory network state.
#[derive(Debug, Default)]
pub(crate) struct Inner {
    /// Local networks, keyed by ID.
    pub networks: BTreeMap<NetworkId, LocalNetworkState>,
    /// Sandboxes, keyed by container ID.
    pub sandboxes: HashMap<SandboxId, SandboxRecord>,
    /// IDs of the sandboxes that are still being created. Updates from other threads skip these sandboxes.
    /// The creating thread applies the latest state once the sandbox is complete.
    pub building: HashSet<SandboxId>,
    /// Reserved host ports.
    pub ports: Ports,
}

/// A local network.
#[derive(Debug, Clone)]
pub(crate) struct LocalNetworkState {
    /// The network as reported by the API.
    pub network: Network,
    /// The driver-specific implementation, built from the network's spec.
    pub driven: Arc<dyn LocalNetwork>,
    /// One address allocator per subnet.
    pub addresses: Vec<Addresses>,
}

impl LocalNetworkState {
    pub fn new(network: Network, default_link: &str) -> Result<Self> {
        let driven = drivers::read(&network.spec, default_link)?;
        let addresses = driven.layouts().iter().map(|layout| {
            let mut addresses = Addresses::new(layout.subnet, layout.range);
            for reserved in layout.reserved.iter().chain(&layout.gateway) {
                // The same address may be reserved twice.
                let _ = addresses.take(*reserved);
            }
            addresses
        });
        let addresses = addresses.collect();
        Ok(Self { network, driven, addresses })
    }
}

/// Returns the default bridge name for a user-defined network.
pub fn bridge_link(id: &NetworkId) -> String {
    format!("br-{}", id.short())
}

impl Networks {
    /// Opens the network layer in the configured isolated network namespace. If no such namespace is
    /// configured, uses the calling thread's namespace.
    ///
    /// Loads the stored networks and sandboxes, reconciles the kernel with them, and removes orphaned
    /// resources. Recovery is idempotent.
    ///
    /// # Errors
    ///
    /// Fails if the stored state cannot be loaded, the namespace or netlink sockets cannot be opened,
    /// forwarding or nftables cannot be configured, or the port forwarder cannot be started.
    pub fn open(config: NetworkConfig) -> Result<Arc<Self>> {
        let store = Store::open(&config.state_dir, &config.run_dir)?;
        let host = match &config.isolated_netns {
            Some(path) => NetNs::open(path)?.run(|| Host::open(&config.table))??,
            None => Host::open(&config.table)?,
        };
        host.enable_forwarding()?;
        let networks = Arc::new(Self {
            dns: Dns::new(&config),
            forwarder: Forwarder::open(&config, &host)?,
            host_firewall: HostFirewall::open(&host, config.host_firewall)?,
            monitor: monitor::Monitor::default(),
            overlay: Overlay::new(&config),
            probes: crate::probe::Probes::default(),
            shaping: Shaping::default(),
            config,
            store,
            host,
            inner: Mutex::default(),
            table: Mutex::default(),
            locks: SandboxLocks::default(),
            definitions: Mutex::default(),
        });
        // Without the policy, the first table would open ports that the host's firewall blocks. Reading fails
        // if that firewall changes at the same moment.
        let read_policy = || networks.host_firewall.read_policy(&networks.host);
        read_policy().or_else(|_| read_policy())?;
        networks.recover()?;
        networks.forward_ports()?;
        networks.watch_dns();
        monitor::start(Arc::downgrade(&networks));
        probing::start(Arc::downgrade(&networks));
        Ok(networks)
    }

    /// Returns the configuration that the network layer was opened with.
    pub fn config(&self) -> &NetworkConfig {
        &self.config
    }

    /// Returns the bandwidth that can be guaranteed in each direction, in bits per second, or `None` if the
    /// node offers no guarantees.
    pub fn reservable_rate(&self) -> Option<u64> {
        self.shaping.reservable()
    }

    /// Returns the bandwidth currently guaranteed to sandboxes, in bits per second. Ingress and egress
    /// guarantees are summed separately, and the larger sum is returned.
    pub fn guaranteed_rate(&self) -> u64 {
        let add = |(inward, outward): (u64, u64), record: &SandboxRecord| {
            let rates = record.spec.rates;
            (inward.saturating_add(rates.inward.promised), outward.saturating_add(rates.outward.promised))
        };
        let (inward, outward) = self.lock().sandboxes.values().fold((0, 0), add);
        inward.max(outward)
    }

    /// Stops the resolver and port forwarder if there are no sandboxes. Call this on graceful daemon
    /// shutdown.
    pub fn shutdown(&self) {
        if self.lock().sandboxes.is_empty() {
            self.dns.end();
            self.forwarder.iter().for_each(Forwarder::end);
        }
    }

    /// Removes all sandboxes, links, routes and state files, the nftables table and the resolver.
    ///
    /// # Errors
    ///
    /// Fails if [`Self::take_down`] fails or the files cannot be removed. Both steps are always attempted.
    pub fn destroy(&self) -> Result<()> {
        let taken_down = self.take_down();
        self.overlay.wireguard.remove_keys().and(self.store.remove()).and(taken_down)
    }

    /// Removes all runtime state, as a reboot would. Network definitions are kept, and the next
    /// [`Networks::open`] recreates the networks.
    ///
    /// # Errors
    ///
    /// Fails if a sandbox, link, qdisc or the nftables table cannot be removed. All steps are attempted, and
    /// the last error is returned.
    pub fn take_down(&self) -> Result<()> {
        self.monitor.stop();
        let mut failure = self.retain_sandboxes(|_| false).err();
        failure = self.withdraw_overlay().err().or(failure);
        failure = self.shaping.take_down(&self.host, &[]).err().or(failure);
        let bridges: Vec<String> = {
            let mut inner = self.lock();
            let gone = std::mem::take(&mut inner.networks);
            inner.ports = Ports::default();
            gone.values().filter_map(|local| local.driven.own_link().map(str::to_owned)).collect()
        };
        let owned = format!("{}:", self.config.table);
        let links = self.host.route("links", |socket| socket.links());
        match links {
            Ok(links) => {
                let own = links.iter().filter(|link| {
                    link.alias.starts_with(&owned) && bridges.contains(&link.name)
                        || link.alias == self.host.vlan_alias()
                });
                let names: Vec<String> = own.map(|link| link.name.clone()).collect();
                failure = self.host.delete_links(&names).err().or(failure);
            }
            Err(error) => failure = Some(error),
        }
        failure = self.host_firewall.allow(Exceptions::default).err().or(failure);
        failure = self.host.remove_table().err().or(failure);
        self.dns.end();
        self.forwarder.iter().for_each(Forwarder::end);
        failure.map_or(Ok(()), Err)
    }

    /// Runs `f` in the namespace where clients connect to published ports.
    pub(crate) fn outside<T: Send>(&self, f: impl FnOnce() -> T + Send) -> Result<T> {
        if self.config.isolated_netns.is_some() { Ok(f()) } else { self.host.run(f) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every update is a single insertion or removal, so a panic cannot leave the records inconsistent.
        self.inner.lock()
    }

    fn recover(&self) -> Result<()> {
        self.load_networks()?;
        self.load_sandboxes()?;
        self.settle_strays();
        self.release_cni_strays();
        let known: HashSet<_> = self.lock().sandboxes.keys().map(|id| self.store.netns(id)).collect();
        for file in self.store.netns_files()? {
            if !known.contains(&file) {
                netns::delete(&file)?;
            }
        }
        self.host.remove_draft()?;
        let locals: Vec<LocalNetworkState> = self.lock().networks.values().cloned().collect();
        // Do this before creating bridges: if the data directory was lost, a stale bridge still has the
        // default bridge's name.
        self.remove_stale_bridges(&locals)?;
        for local in &locals {
            if let Err(error) = self.ensure_links(local) {
                // A broken network (for example, a bridge name conflict) must not take down the node.
                let cause = crate::chain(&error);
                tracing::error!(network = local.network.spec.name, cause, "failed to set up the network");
            }
        }
        if let Some(state) = self.store.overlay.load()? {
            self.overlay.learn(Some(state));
            self.lock().ports.resume_yielding(self.store.yielded_ports()?, std::time::Instant::now());
        }
        if let Err(error) = self.apply_known(None, self.overlay.state().as_deref()) {
            tracing::error!(
                cause = crate::chain(&error),
                "failed to restore cluster networks; will retry when this node receives the next state update"
            );
        }
        let sandboxes: Vec<SandboxRecord> = self.lock().sandboxes.values().cloned().collect();
        if let Err(error) = self.shaping.open(
            &self.host,
            self.config.link_rate.as_ref(),
            self.config.node_address,
            &sandboxes,
        ) {
            tracing::error!(
                cause = crate::chain(&error),
                "failed to apply --network-rate, so this node cannot guarantee bandwidth"
            );
        }
        self.refresh_table()?;
        self.start_dns();
        Ok(())
    }

    fn load_networks(&self) -> Result<()> {
        let (default, others): (Vec<Network>, Vec<Network>) =
            self.store.networks()?.into_iter().partition(|network| network.spec.name == "bridge");
        for network in others {
            let link = bridge_link(&network.id);
            let local = LocalNetworkState::new(network, &link)?;
            self.lock().networks.insert(local.network.id.clone(), local);
        }
        // Load the default network last, because it may need a new subnet that avoids the others.
        for mut network in default {
            self.configure_default_bridge(&network.id, &mut network.spec)?;
            let local = LocalNetworkState::new(network, &self.config.default_bridge.link)?;
            self.lock().networks.insert(local.network.id.clone(), local);
        }
        self.add_predefined()
    }

    fn load_sandboxes(&self) -> Result<()> {
        for mut record in self.store.sandboxes()? {
            let id = record.spec.id.clone();
            match NetNs::open(&self.store.netns(&id)) {
                Ok(netns) => self.finish_leaving(&netns, &mut record)?,
                Err(error) => {
                    // Sandbox records do not survive a reboot, so the namespace should still be mounted.
                    tracing::warn!(
                        container = %id,
                        cause = crate::chain(&error),
                        "discarding a container's sandbox because its network namespace is not mounted. \
                         Check whether the daemon runs in a private mount namespace, for example because \
                         its systemd unit sets PrivateTmp= or PrivateMounts="
                    );
                    netns::delete(&self.store.netns(&id))?;
                    self.store.forget_sandbox(&id)?;
                    continue;
                }
            }
            let mut inner = self.lock();
            for EndpointRef { network, address } in addresses_of(&record) {
                let pools =
                    inner.networks.get_mut(network).into_iter().flat_map(|local| &mut local.addresses);
                for pool in pools {
                    // The other address family's pool rejects the address, which is expected.
                    let _ = pool.take(address);
                }
            }
            let ports = &mut inner.ports;
            self.outside(|| record.bound_ports().for_each(|port| ports.retake(port)))?;
            // A crash during a disconnect may have left the published ports out of date.
            let before = record.ports.clone();
            if let Err(error) = self.settle_ports(&mut inner, &mut record) {
                // A port that another process has taken must not prevent startup.
                let cause = crate::chain(&error);
                tracing::error!(container = %id, cause, "failed to restore a container's published ports");
            }
            if record.ports != before {
                self.store.keep_sandbox(&record)?;
            }
            inner.sandboxes.insert(id, record);
        }
        Ok(())
    }

    /// Removes bridges left behind by a crash during network removal. Also removes the default bridge if it
    /// is disabled.
    fn remove_stale_bridges(&self, locals: &[LocalNetworkState]) -> Result<()> {
        let prefix = format!("{}:", self.config.table);
        let links = self.host.route("links", |socket| socket.links())?;
        let is_needed = |id: &str| {
            locals.iter().any(|local| local.network.id.as_str() == id && local.network.spec.driver != "null")
        };
        let gone: Vec<String> = links
            .into_iter()
            .filter(|link| link.kind == "bridge")
            .filter_map(|link| Some((link.alias.strip_prefix(&prefix)?.to_owned(), link.name)))
            .filter(|(id, _)| !id.starts_with("vni-") && !is_needed(id))
            .map(|(_, name)| name)
            .collect();
        self.host.delete_links(&gone)
    }

    /// Creates the links of a network on this node.
    pub(crate) fn ensure_links(&self, local: &LocalNetworkState) -> Result<()> {
        let alias = format!("{}:{}", self.config.table, local.network.id);
        let common = LinkDefaults { alias: &alias, mtu: &|| self.default_mtu() };
        local.driven.ensure_links(&self.host, &common)
    }

    /// Returns the MTU for bridge networks that do not set one.
    pub(crate) fn default_mtu(&self) -> Result<u32> {
        match self.config.mtu {
            Some(mtu) => Ok(mtu),
            None => self.host.uplink_mtu(self.config.node_address),
        }
    }

    /// Regenerates and writes the node's entire nftables table.
    pub(crate) fn refresh_table(&self) -> Result<()> {
        self.write_table(&mut self.table.lock())?;
        self.update_exceptions();
        Ok(())
    }

    /// Updates the node's nftables table to the latest cluster state, incrementally if possible.
    pub(crate) fn follow_table(&self) -> Result<()> {
        let mut written = self.table.lock();
        let rules = self.rules();
        let change = written.as_ref().and_then(|old| firewall::follow(self.host.table(), old, &rules));
        // The commit fails if other software has deleted the table.
        if change.is_some_and(|change| self.host.netfilter(|socket| change.commit(socket)).is_ok()) {
            *written = written.take().map(|old| NodeRules { ports: old.ports, ..rules });
        } else {
            self.write_table(&mut written)?;
        }
        drop(written);
        self.update_exceptions();
        Ok(())
    }

    fn write_table(&self, written: &mut Option<NodeRules>) -> Result<()> {
        let rules = self.rules();
        *written = None;
        self.host.write_table(&rules)?;
        *written = Some(rules);
        Ok(())
    }

    /// Replaces published ports, falling back to a full rewrite if the table is not in the expected state.
    pub(crate) fn change_ports(&self, gone: &[PortRule], new: &[PortRule]) -> Result<()> {
        let mut written = self.table.lock();
        let change = firewall::replace_ports(self.host.table(), gone, new);
        if let Err(error) = self.host.netfilter(|socket| change.commit(socket)) {
            tracing::debug!(%error, "failed to update individual port rules; rewriting the whole nftables table instead");
            return self.write_table(&mut written);
        }
        if let Some(written) = &mut *written {
            written.ports.retain(|port| !gone.contains(port));
            written.ports.extend(new);
        }
        Ok(())
    }

    /// Returns what the host's firewall must accept for the rules that were last written.
    fn exceptions(&self) -> Exceptions {
        let written = self.table.lock();
        let Some(rules) = written.as_ref() else { return Exceptions::default() };
        let mesh_link = rules.mesh.as_ref().map(|mesh| mesh.link.clone());
        Exceptions {
            links: rules.own_links.iter().chain(&mesh_link).cloned().collect(),
            wakes: rules.bridges.iter().any(|bridge| !bridge.wakes.is_empty())
                || rules.mesh.iter().flat_map(|mesh| &mesh.ports).any(|port| port.wakes),
            mesh_link,
        }
    }

    /// Tells the host's firewall about new and removed interfaces. The monitor retries after a failure.
    fn update_exceptions(&self) {
        if !self.host_firewall.has(&self.exceptions())
            && self.host_firewall.allow(|| self.exceptions()).is_err()
        {
            self.monitor.recheck_firewalls();
        }
    }

    fn rules(&self) -> NodeRules {
        let inner = self.lock();
        let mut bridges: Vec<BridgeRules> =
            inner.networks.values().filter_map(|local| local.driven.rules()).collect();
        let ports = inner.sandboxes.values().flat_map(port_rules).collect();
        let mut mesh = self.overlay.mesh_rules(self.config.probe_port);
        let yielded = inner.ports.yielded();
        drop(inner);
        for port in mesh.iter_mut().flat_map(|mesh| &mut mesh.ports) {
            port.is_yielded = yielded
                .iter()
                .any(|it| (it.0.number(), it.1, it.2) == (port.protocol, port.published, port.host_ip));
        }
        let alias = format!("{}:", self.config.table);
        let is_own = |name: &&String| !matches!(self.host.link(name), Ok(Some(link)) if !link.alias.starts_with(&alias));
        let overlays = self.overlay.bridge_rules();
        let local = bridges.iter().map(|bridge| &bridge.link).filter(is_own);
        let own_links = local.chain(overlays.iter().map(|bridge| &bridge.link)).cloned().collect();
        bridges.extend(overlays);
        let has_tunnels = self
            .overlay
            .state()
            .is_some_and(|state| !state.node_address.is_loopback() && !state.node_address.is_unspecified());
        NodeRules {
            bridges,
            own_links,
            ports,
            accepted: self.host_firewall.accepted(),
            mesh,
            bridge_filter: self.host.filters_bridged_ipv6(),
            blocks_cloud_metadata: self.config.blocks_cloud_metadata,
            tunnel_port: has_tunnels.then(|| self.overlay.vxlan_port()),
        }
    }
}

/// Returns the firewall rules for a sandbox's published ports.
pub(crate) fn port_rules(record: &SandboxRecord) -> Vec<PortRule> {
    let rule = |port: &crate::store::PortRecord| PortRule {
        host_ip: port.bound.host_ip,
        protocol: port.bound.protocol.number(),
        host_port: port.bound.host_port,
        target: (port.target, port.bound.container_port),
    };
    record.ports.iter().map(rule).collect()
}

/// A sandbox's address on one network.
pub(crate) struct EndpointRef<'a> {
    /// The network ID.
    pub network: &'a NetworkId,
    /// The sandbox's IP address on that network.
    pub address: IpAddr,
}

/// Iterates over a sandbox's addresses on all of its networks.
pub(crate) fn addresses_of(record: &SandboxRecord) -> impl Iterator<Item = EndpointRef<'_>> {
    record.endpoints.iter().flat_map(|e| {
        e.endpoint.ips().map(|address| EndpointRef { network: &e.endpoint.network_id, address })
    })
}
