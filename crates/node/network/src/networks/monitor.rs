//! Detects and repairs what other software does to Gantry's nftables rules, interfaces and sysctls.
//!
//! The monitor polls, because sysctls have no change notifications. Rules are listed only when the
//! generation of the nftables ruleset has changed.

use super::{LocalNetworkState, Networks};
use crate::error::{Result, kernel};
use crate::forwarder::Forwarder;
use crate::host_firewall::UNCERTAIN;
use gantry_linux::netlink::Socket;
use gantry_linux::netlink::link::{Change, Link, Port, change, configure_port};
use gantry_linux::netns::NetNs;
use gantry_linux::nft;
use gantry_model::overlay::{IpFamily, Subnet};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::{Duration, Instant};

/// Short enough that a repair is complete within a second of the damage.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Minimum interval between full comparisons of the overlay links with the kernel, which are slow with many
/// containers. This applies after an incremental update.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The same interval when nothing has changed. It finds damage that the quick checks miss.
const IDLE_RECHECK_INTERVAL: Duration = Duration::from_secs(30);

type Listener = Box<dyn Fn(&str) + Send + Sync>;

/// The state that the monitor shares with other threads.
#[derive(Default)]
pub(super) struct Monitor {
    /// Held during each round, so that no repair follows [`Monitor::stop`].
    is_stopped: Mutex<bool>,
    must_check_firewalls: AtomicBool,
    listener: OnceLock<Listener>,
    /// The checks that currently fail, with the cause.
    problems: Mutex<BTreeMap<&'static str, String>>,
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

impl Monitor {
    pub fn stop(&self) {
        *self.is_stopped.lock() = true;
    }

    /// Checks the firewalls in the next round, even if the ruleset is unchanged.
    pub fn recheck_firewalls(&self) {
        self.must_check_firewalls.store(true, Ordering::Relaxed);
    }

    fn repaired(&self, object: &str) {
        tracing::warn!(object, "restored network configuration that was removed or changed");
        self.listener.get().inspect(|listener| listener(object));
    }

    /// Records the outcome of a check. A failure is logged once, although every round retries.
    fn record(&self, objects: &'static str, outcome: Result<()>) {
        let mut problems = self.problems.lock();
        let Err(error) = outcome else { return drop(problems.remove(objects)) };
        let cause = crate::chain(&error);
        if problems.insert(objects, cause.clone()).as_ref() != Some(&cause) {
            tracing::warn!(cause, "failed to update {objects}; retrying");
        }
    }
}

/// Starts the monitor's thread, which exits when `Networks` is dropped or taken down.
pub(super) fn start(networks: Weak<Networks>) {
    std::thread::spawn(move || {
        let (mut generation, mut rechecked) = (None, Instant::now());
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let Some(networks) = networks.upgrade() else { return };
            let (monitor, is_stopped) = (&networks.monitor, networks.monitor.is_stopped.lock());
            if *is_stopped {
                return;
            }
            monitor.record("Gantry's interfaces", networks.repair_links(&mut rechecked));
            monitor.record("the firewall rules", networks.repair_firewalls(&mut generation));
            monitor.record("the published ports", networks.repair_ports());
        }
    });
}

impl Networks {
    /// Sets the function that is called after each repair, with a description such as `interface gantry0`.
    /// Only the first call has an effect.
    pub fn on_repair(&self, listener: impl Fn(&str) + Send + Sync + 'static) {
        self.monitor.listener.get_or_init(|| Box::new(listener));
    }

    /// Describes what is currently wrong with this node's networking.
    pub fn problems(&self) -> Vec<String> {
        let failed = self.monitor.problems.lock().clone();
        let failed =
            failed.into_iter().map(|(objects, cause)| format!("failed to update {objects}: {cause}"));
        let yielded = self.lock().ports.yielded().into_iter();
        let conflicts = yielded.map(|(protocol, port, _)| crate::ports::describe_conflict(protocol, port));
        let closed = self.blocked_ports().into_iter().filter(|reason| reason.contains(UNCERTAIN));
        failed.chain(conflicts).chain(closed).chain(self.overlay.wireguard.problem()).collect()
    }

    fn repair_firewalls(&self, checked: &mut Option<u32>) -> Result<()> {
        let generation = Some(self.host.netfilter(nft::generation)?);
        let is_requested = self.monitor.must_check_firewalls.swap(false, Ordering::Relaxed);
        if checked.take() != generation || is_requested {
            let policy = self.host_firewall.read_policy(&self.host);
            let mut written = self.table.lock();
            let is_intact = written.as_ref().map_or(Ok(false), |rules| self.host.is_table_intact(rules))?;
            if !is_intact
                || written.as_ref().is_some_and(|rules| rules.accepted != self.host_firewall.accepted())
            {
                self.write_table(&mut written)?;
            }
            drop(written);
            if !is_intact {
                self.monitor.repaired(&format!("nftables table {}", self.config.table));
            }
            for object in self.host_firewall.allow(|| self.exceptions())? {
                self.monitor.repaired(&object);
            }
            policy?;
        }
        *checked = generation;
        Ok(())
    }

    fn repair_links(&self, rechecked: &mut Instant) -> Result<()> {
        if self.host.enable_forwarding()? {
            self.monitor.repaired("sysctl net.ipv4.ip_forward");
        }
        if self.overlay.wireguard.repair(&self.host) {
            self.monitor.repaired("WireGuard device");
        }
        let bridges = self.repair_bridges();
        let damage =
            self.overlay.find_damage(&self.host, || self.host.route("addresses", Socket::addresses))?;
        let interval = if self.overlay.needs_check() { RECHECK_INTERVAL } else { IDLE_RECHECK_INTERVAL };
        if damage.is_some() || rechecked.elapsed() >= interval {
            *rechecked = Instant::now();
            // Set elements expire without a change of the generation.
            self.monitor.recheck_firewalls();
            self.check_overlay()?;
            self.repair_endpoints()?;
        }
        damage.inspect(|object| self.monitor.repaired(object));
        bridges
    }

    fn repair_bridges(&self) -> Result<()> {
        let _alone = self.definitions.lock();
        let locals: Vec<LocalNetworkState> = self.lock().networks.values().cloned().collect();
        let mut subnets =
            locals.iter().filter_map(|local| local.driven.rules()).flat_map(|rules| rules.subnets);
        let is_ipv6 = |subnet: Subnet| subnet.family() == IpFamily::V6;
        let needs_ipv6 = subnets.any(is_ipv6) || self.overlay.forwards_ipv6();
        if needs_ipv6 && self.host.forward_ipv6()? {
            self.monitor.repaired("sysctl net.ipv6.conf.all.forwarding");
        }
        let present = self.host.route("addresses", Socket::addresses)?;
        let own_links = self.exceptions().links;
        let mut outcome = Ok(());
        for local in &locals {
            let Some(name) = local.driven.own_link().filter(|name| own_links.contains(*name)) else {
                continue;
            };
            let layouts = local.driven.layouts().iter();
            let gateways: Vec<Subnet> = layouts
                .filter_map(|layout| Some(Subnet::new(layout.gateway?, layout.subnet.prefix())))
                .collect();
            if !self.host.is_link_intact(name, &gateways, &present)? {
                let repaired = self.ensure_links(local).and_then(|()| self.repair_endpoints());
                outcome =
                    outcome.and(repaired.inspect(|()| self.monitor.repaired(&format!("interface {name}"))));
            }
        }
        outcome
    }

    /// Attaches containers to bridges that were recreated, and gives them their overlay network's current
    /// MTU.
    pub(super) fn repair_endpoints(&self) -> Result<()> {
        let records: Vec<_> = {
            let inner = self.lock();
            inner
                .sandboxes
                .values()
                .filter(|record| !inner.building.contains(&record.spec.id))
                .cloned()
                .collect()
        };
        let links = self.host.route("links", Socket::links)?;
        let links: HashMap<&str, &Link> = links.iter().map(|link| (link.name.as_str(), link)).collect();
        for (record, e) in records.iter().flat_map(|record| record.endpoints.iter().map(move |e| (record, e)))
        {
            let Some(veth) = links.get(e.link.as_str()) else { continue };
            let (network, publishes) = (&e.endpoint.network_id, !record.spec.publish.is_empty());
            let local = self.lock().networks.get(network).map(|local| local.driven.wiring(publishes));
            let (wiring, is_overlay) = match (local, self.overlay.network(network.as_str())) {
                (Some(wiring), _) => (wiring?, false),
                (None, Some(network)) => (self.overlay_wiring(&network)?, true),
                (None, None) => continue,
            };
            let crate::drivers::Wiring::Veth { bridge, mtu, port } = wiring else { continue };
            let Some(bridge) = links.get(bridge.as_str()) else { continue };
            let mtu = mtu.filter(|mtu| is_overlay && *mtu != veth.mtu);
            let update = || -> Result<()> {
                if mtu.is_some() {
                    let inside = |socket: &mut Socket| {
                        let index = socket.link(&e.endpoint.interface)?.map_or(0, |link| link.index);
                        socket.request(change(index, Change { mtu, ..Change::default() }))
                    };
                    let netns = NetNs::open(&self.store.netns(&record.spec.id))?;
                    netns.run(|| inside(&mut Socket::route()?))?.map_err(kernel(&e.endpoint.interface))?;
                }
                self.host.route(&e.link, |socket| {
                    socket.request(change(
                        veth.index,
                        Change { mtu, master: Some(bridge.index), ..Change::default() },
                    ))?;
                    if port == Port::default() {
                        Ok(())
                    } else {
                        socket.request(configure_port(veth.index, port))
                    }
                })
            };
            if (veth.master == 0 || mtu.is_some())
                && let Err(error) = update()
            {
                tracing::debug!(container = %record.spec.id, cause = crate::chain(&error), "failed to update an interface, probably because its container has stopped");
            }
        }
        Ok(())
    }

    fn repair_ports(&self) -> Result<()> {
        let yielded = self.lock().ports.yielded();
        if !yielded.is_empty() {
            let followed = self.overlay.followed();
            self.hold_ingress_ports(followed.clone().or_else(|| self.overlay.state()).as_deref())?;
            if self.lock().ports.yielded() != yielded {
                self.follow_table()?;
                self.forward_ports()?;
            }
        }
        if self.forwarder.as_ref().is_some_and(Forwarder::has_failed) {
            self.forward_ports()?;
            self.monitor.repaired("port forwarder");
        }
        Ok(())
    }
}
