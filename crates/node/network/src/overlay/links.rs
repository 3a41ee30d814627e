//! Reconciles bridges, VXLAN devices and their neighbor and FDB entries with the cluster state.

use super::plan::{self, DesiredLinks, ObservedLinks, Peer, Step, TunnelLink};
use super::{Overlay, mesh};
use crate::error::{NetworkError, Result};
use crate::host::{self, Host};
use gantry_linux::netlink::Message;
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::link::{Change, Kind, NewLink, OuterFragments, change};
use gantry_linux::netlink::neighbour::{FdbEntry, Neighbour};
use gantry_model::id::NetworkId;
use gantry_model::overlay::IpFamily;
use parking_lot::MutexGuard;
use std::collections::BTreeSet;
use std::os::fd::AsFd;

/// The link configuration most recently applied to the kernel.
#[derive(Debug)]
pub(super) struct Links {
    desired: DesiredLinks,
    /// Whether the links have been verified against the kernel since the last change.
    is_checked: bool,
}

impl Overlay {
    fn links(&self) -> MutexGuard<'_, Option<Links>> {
        self.applying.lock()
    }

    /// Returns whether the links have changed since they were last verified against the kernel.
    pub(crate) fn needs_check(&self) -> bool {
        self.links().as_ref().is_none_or(|links| !links.is_checked)
    }

    /// Returns whether a bridge or the mesh needs IPv6 forwarding.
    pub(crate) fn forwards_ipv6(&self) -> bool {
        self.links().as_ref().is_some_and(|Links { desired, .. }| {
            desired.bridges.iter().flat_map(|bridge| &bridge.addresses).any(|it| it.family() == IpFamily::V6)
                || desired.mesh.as_ref().is_some_and(|mesh| mesh.families.contains(&IpFamily::V6))
        })
    }

    /// Describes a link or the routing rules if other software has removed or changed them. `addresses` is
    /// called under the links lock, and lists the node's addresses.
    pub(crate) fn find_damage(
        &self,
        host: &Host,
        addresses: impl FnOnce() -> Result<Vec<Address>>,
    ) -> Result<Option<String>> {
        let links = self.links();
        let Some(Links { desired, .. }) = &*links else { return Ok(None) };
        let present = addresses()?;
        for bridge in &desired.bridges {
            if !host.is_link_intact(&bridge.name, &bridge.addresses, &present)? {
                return Ok(Some(format!("interface {}", bridge.name)));
            }
        }
        for tunnel in desired.tunnels.iter().filter(|tunnel| tunnel.bridge.is_some()) {
            if !host.link(&tunnel.name)?.is_some_and(|link| link.up && link.master != 0) {
                return Ok(Some(format!("interface {}", tunnel.name)));
            }
        }
        desired.mesh.as_ref().map_or(Ok(None), |mesh| mesh::find_damage(host, mesh, &present))
    }

    /// Returns whether an overlay network's bridge exists. If a link update is in progress, waits for the
    /// update to finish first. That update may not know about the caller's new container yet, and so may
    /// delete the bridge as unused.
    pub(crate) fn has_link(&self, host: &Host, bridge: &str) -> Result<bool> {
        let _order = self.links();
        Ok(host.link(bridge)?.is_some())
    }

    /// Reconciles links, tunnel entries and routes, incrementally if possible. The callback `used_networks`
    /// must return the IDs of the networks that have a sandbox on this node. The callback runs while the
    /// links lock is held.
    pub(crate) fn sync(
        &self,
        host: &Host,
        used_networks: impl FnOnce() -> BTreeSet<NetworkId>,
    ) -> Result<()> {
        self.sync_from(host, &mut self.links(), used_networks)
    }

    /// Performs a full reconciliation against the kernel's actual state. The cost grows with the number of
    /// containers.
    pub(crate) fn check(
        &self,
        host: &Host,
        used_networks: impl FnOnce() -> BTreeSet<NetworkId>,
    ) -> Result<()> {
        let mut links = self.links();
        *links = None;
        self.sync_from(host, &mut links, used_networks)
    }

    fn sync_from(
        &self,
        host: &Host,
        links: &mut Option<Links>,
        used_networks: impl FnOnce() -> BTreeSet<NetworkId>,
    ) -> Result<()> {
        let state = self.state();
        let local = used_networks();
        let believed = links.take();
        if believed.is_none() {
            // The uplink may have changed.
            self.lock().underlay = None;
        }
        let desired = match &state {
            Some(state) => plan::desired(state, &local, self.underlay(host)?),
            None => DesiredLinks::default(),
        };
        if let Some(config) = &desired.wireguard {
            self.wireguard.set(host, config);
        }
        if let Some(Links { desired: old, .. }) = believed
            && plan::differ_in_peers_only(&old, &desired)
            && old.wireguard.is_some() == desired.wireguard.is_some()
        {
            match change_peers(host, &old, &desired) {
                Ok(()) => {
                    *links = Some(Links { desired, is_checked: false });
                    return Ok(());
                }
                Err(error) => {
                    tracing::debug!(
                        cause = crate::chain(&error),
                        "incremental tunnel update failed; reconciling all links"
                    );
                }
            }
        }
        self.sync_links(host, &desired)?;
        *links = Some(Links { desired, is_checked: true });
        Ok(())
    }

    /// Reconciles all links with `desired`.
    fn sync_links(&self, host: &Host, desired: &DesiredLinks) -> Result<()> {
        let observed = observe(host)?;
        let has_new_mtu = |bridge: &plan::BridgeLink| {
            observed.bridges.get(&bridge.name).is_some_and(|mtu| *mtu != bridge.mtu)
        };
        self.lock().is_mtu_changed |= desired.bridges.iter().any(has_new_mtu);
        let mut failure = None;
        for step in plan::plan(desired, &observed) {
            // Continue after a failed step. The next call retries it.
            if let Err(error) = self.apply_step(host, &step) {
                tracing::warn!(
                    ?step,
                    cause = crate::chain(&error),
                    "failed to update an overlay network link"
                );
                failure = Some(error);
            }
        }
        if let Err(error) = apply_entries(host, desired) {
            failure = Some(error);
        }
        if let Err(error) = mesh::apply(host, desired) {
            failure = Some(error);
        }
        if desired.wireguard.is_none() {
            failure = self.wireguard.remove().err().or(failure);
        }
        failure.map_or(Ok(()), Err)
    }

    fn apply_step(&self, host: &Host, step: &Step) -> Result<()> {
        match step {
            Step::Delete(names) => host.delete_links(names),
            Step::Bridge(bridge) => {
                let alias = format!("{}:vni-{}", self.table, bridge.vni);
                host.ensure_bridge(&bridge.name, &bridge.addresses, bridge.mtu, &alias)
            }
            Step::Tunnel(tunnel) => self.make_tunnel(host, tunnel),
            Step::Mtu(name, mtu) => host.route(name, |socket| {
                let Some(link) = socket.link(name)? else { return Ok(()) };
                socket.request(change(link.index, Change { mtu: Some(*mtu), ..Change::default() }))
            }),
        }
    }

    fn make_tunnel(&self, host: &Host, tunnel: &TunnelLink) -> Result<()> {
        let name = tunnel.name.as_str();
        let master = match &tunnel.bridge {
            Some(bridge) => host.link(bridge)?.map(|link| link.index),
            None => None,
        };
        let kind = Kind::Vxlan {
            vni: tunnel.vni,
            port: tunnel.port,
            local: tunnel.local,
            proxy: tunnel.bridge.is_some(),
            // Mesh packets inherit the inner DF bit, so that probes and TCP detect a low path MTU.
            // Encapsulated container traffic may be fragmented, which is slow but works.
            fragments: if tunnel.bridge.is_some() || tunnel.encrypted {
                OuterFragments::Allowed
            } else {
                OuterFragments::Inherit
            },
        };
        let mac = tunnel.mac;
        let new = NewLink { mtu: Some(tunnel.mtu), mac, ..NewLink::new(name, kind) };
        if tunnel.encrypted {
            // The device's UDP socket stays in the namespace that the request is sent from.
            self.wireguard.request(NewLink { netns: Some(host.netns().as_fd()), ..new }.message())?;
        } else {
            host.route(name, |socket| socket.request(new.message()))?;
        }
        host.route(name, |socket| {
            let index = socket.link(name)?.map_or(0, |link| link.index);
            socket.request(change(index, Change { up: Some(true), master, ..Change::default() }))
        })
    }
}

fn observe(host: &Host) -> Result<ObservedLinks> {
    let links = host.route("links", |socket| socket.links())?;
    Ok(plan::observed(&links))
}

/// Writes the tunnel entries that are missing or outdated in the kernel.
fn apply_entries(host: &Host, desired: &DesiredLinks) -> Result<()> {
    for tunnel in &desired.tunnels {
        host.route(&tunnel.name, |socket| {
            let Some(link) = socket.link(&tunnel.name)? else { return Ok(()) };
            let there = Entries {
                neighbours: socket.neighbours(link.index)?.into_iter().collect(),
                forwards: socket.fdb_entries(link.index)?.into_iter().collect(),
            };
            let wanted = Entries::for_peers(tunnel, link.index, &tunnel.peers);
            host::first(socket.batch(wanted.differences(&there))?)
        })?;
    }
    Ok(())
}

/// Adds tunnel entries for new peers and removes those of departed peers.
fn change_peers(host: &Host, old: &DesiredLinks, new: &DesiredLinks) -> Result<()> {
    for (old, new) in old.tunnels.iter().zip(&new.tunnels).filter(|(old, new)| old.peers != new.peers) {
        let (was, is): (BTreeSet<Peer>, BTreeSet<Peer>) =
            (old.peers.iter().copied().collect(), new.peers.iter().copied().collect());
        let there = host.route(&new.name, |socket| {
            let Some(link) = socket.link(&new.name)? else { return Ok(false) };
            let gone = Entries::for_peers(new, link.index, was.difference(&is));
            let come = Entries::for_peers(new, link.index, is.difference(&was));
            host::first(socket.batch(come.differences(&gone))?).map(|()| true)
        })?;
        if !there {
            return Err(NetworkError::NoBridge(new.name.clone()));
        }
    }
    Ok(())
}

/// A tunnel's neighbor and FDB entries.
struct Entries {
    neighbours: BTreeSet<Neighbour>,
    forwards: BTreeSet<FdbEntry>,
}

impl Entries {
    fn for_peers<'p>(
        tunnel: &TunnelLink,
        link: u32,
        peers: impl IntoIterator<Item = &'p Peer> + Clone,
    ) -> Self {
        let ports = tunnel.bridge.is_some();
        let neighbour = |peer: &Peer| Neighbour { link, ip: peer.ip, mac: peer.mac };
        let forwards = |peer: &Peer| {
            let own = FdbEntry { link, mac: peer.mac, tunnel: Some(peer.node) };
            [Some(own), ports.then_some(FdbEntry { tunnel: None, ..own })]
        };
        Self {
            neighbours: peers.clone().into_iter().map(neighbour).collect(),
            forwards: peers.into_iter().flat_map(forwards).flatten().collect(),
        }
    }

    /// Returns the netlink messages that change the existing entries (`there`) into the desired entries
    /// (`self`).
    fn differences(&self, there: &Self) -> Vec<Message> {
        differences(&self.neighbours, &there.neighbours, &self.forwards, &there.forwards)
    }
}

/// Returns the netlink messages that change the existing entries into the desired entries. Deletions are
/// ordered before additions. When an entry's tunnel endpoint changes, deleting the old entry last would
/// remove the entry that was just added.
fn differences(
    wanted_neighbours: &BTreeSet<Neighbour>,
    neighbours: &BTreeSet<Neighbour>,
    wanted_forwards: &BTreeSet<FdbEntry>,
    forwards: &BTreeSet<FdbEntry>,
) -> Vec<Message> {
    let mut batch = Vec::new();
    batch.extend(forwards.difference(wanted_forwards).map(FdbEntry::delete));
    batch.extend(neighbours.difference(wanted_neighbours).map(Neighbour::delete));
    batch.extend(wanted_forwards.difference(forwards).map(FdbEntry::add));
    batch.extend(wanted_neighbours.difference(neighbours).map(Neighbour::add));
    batch
}
