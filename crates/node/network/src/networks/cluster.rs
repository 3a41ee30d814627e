//! Applies the cluster state ([`crate::overlay`]) to this node's links, firewall table, ports, sandboxes and
//! names.

use super::Networks;
use crate::error::Result;
use crate::forwarder::Forwarder;
use crate::overlay::mesh;
use crate::overlay::vip::Updates;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::{IpamConfig, Network, NetworkSpec};
use gantry_model::overlay::{
    IngressPort, IngressTask, IpFamily, OverlayNetwork, OverlayState, Subnet, Transport,
};
use gantry_model::shared::Shared;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// Builds the API representation of an overlay network. It is incomplete because only managers have the full
/// spec.
fn described(network: &OverlayNetwork) -> Network {
    let config = |subnet: &Subnet| {
        let gateway = network.gateways.iter().find(|gateway| subnet.contains(**gateway));
        IpamConfig {
            subnet: subnet.to_string(),
            gateway: gateway.map(ToString::to_string).unwrap_or_default(),
            ..IpamConfig::default()
        }
    };
    let has_ipv6 = network.subnets.iter().any(|subnet| subnet.family() == IpFamily::V6);
    let mut spec = NetworkSpec {
        name: network.name.clone(),
        driver: "overlay".to_owned(),
        scope: "swarm".to_owned(),
        internal: network.internal,
        enable_ipv6: Some(has_ipv6),
        ..NetworkSpec::default()
    };
    spec.options.extend(network.encrypted.then(|| ("encrypted".to_owned(), String::new())));
    spec.labels.extend(network.team.clone().map(|team| (gantry_model::team::TEAM_LABEL.to_owned(), team)));
    spec.ipam.driver = "default".to_owned();
    spec.ipam.config = network.subnets.iter().map(config).collect();
    Network { id: network.id.clone(), created: gantry_model::time::NEVER.to_owned(), spec }
}

impl Networks {
    /// Lists the overlay networks used by containers on this node, with only the fields known to a worker.
    pub fn overlays(&self) -> Vec<Network> {
        let Some(state) = self.overlay.state() else { return Vec::new() };
        let is_used = |network: &&Shared<OverlayNetwork>| !self.members(&network.id).is_empty();
        state.networks.iter().filter(is_used).map(|network| described(network)).collect()
    }

    /// Returns an overlay network that this node knows, even if no container uses it yet.
    pub fn overlay_network(&self, id: &NetworkId) -> Option<Network> {
        self.overlay.network(id.as_str()).map(|network| described(&network))
    }

    /// Reconciles this node's tunnels, services, DNS names and routing mesh with the cluster state. The call
    /// is idempotent. The state is persisted and reapplied after a restart, even if no manager is reachable.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`Networks::follow_overlay`].
    pub fn apply_overlay(&self, state: OverlayState) -> Result<()> {
        self.learn_overlay(state);
        self.follow_overlay()
    }

    /// Records the latest cluster state. New containers use the state immediately. Existing resources are not
    /// updated until [`Networks::follow_overlay`] is called.
    pub fn learn_overlay(&self, state: OverlayState) {
        self.overlay.learn(Some(state));
    }

    /// Reconciles this node with the most recently recorded cluster state.
    ///
    /// # Errors
    ///
    /// Fails if links, nftables rules or forwarded ports cannot be updated, or the state cannot be persisted.
    pub fn follow_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.followed();
        let Some(state) = self.overlay.state() else { return Ok(()) };
        // After a failure the applied state is unknown, so clear it to force a full reconciliation.
        let old = followed.take();
        self.apply_known(old.as_deref(), Some(&state))?;
        // Persist last, because other nodes are waiting for this one. After a crash, the state is simply sent
        // again.
        self.store.overlay.keep(&state)?;
        *followed = Some(state);
        Ok(())
    }

    /// Removes all cluster networks, DNS names and mesh ports when this node leaves the cluster.
    ///
    /// # Errors
    ///
    /// Fails if the saved state cannot be deleted, or links, nftables rules or forwarded ports cannot be
    /// updated.
    pub fn leave_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.followed();
        self.store.overlay.forget()?;
        self.overlay.learn(None);
        self.apply_known(followed.take().as_deref(), None)
    }

    /// Removes the cluster networks from the kernel, but keeps the saved state for the next start.
    pub(crate) fn withdraw_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.followed();
        self.overlay.learn(None);
        self.apply_known(followed.take().as_deref(), None)
    }

    /// Applies the transition from `old` to `state` on this node.
    pub(crate) fn apply_known(&self, old: Option<&OverlayState>, state: Option<&OverlayState>) -> Result<()> {
        self.overlay.sync(&self.host, || self.used_networks())?;
        self.hold_ingress_ports(state)?;
        self.follow_table()?;
        self.forward_ports()?;
        if self.overlay.take_mtu_change() {
            self.repair_endpoints()?;
        }
        let updated = self.update_sandboxes(&self.sandboxes());
        self.dns.set_cluster(state.map_or(&[], |state| &state.networks));
        self.follow_lost_members(old, state);
        // The table may reflect a newer state than `state`, with tasks whose connections must not be deleted.
        if let Some(newest) = self.overlay.state() {
            mesh::forget_stale(&self.host, old, &newest);
        }
        updated
    }

    pub(super) fn hold_ingress_ports(&self, state: Option<&OverlayState>) -> Result<()> {
        let ports =
            state.and_then(|state| state.ingress.as_ref()).map_or(&[] as &[_], |ingress| &ingress.ports);
        let wanted: BTreeSet<_> =
            ports.iter().map(|port| (port.protocol, port.published, port.host_ip)).collect();
        let before = self.lock().ports.yielded();
        let has_released = self.lock().ports.release_ingress(&wanted);
        if has_released {
            // The forwarder's copy of a socket would keep the port from being bound on other addresses.
            self.forward_ports()?;
        }
        let forwarded = self.forwarder.as_ref().map(Forwarder::ports).unwrap_or_default();
        let ports = &mut self.lock().ports;
        self.outside(|| ports.hold_ingress(&wanted, &forwarded, Instant::now()))?;
        // A shutdown withdraws the state, and the next start needs the list.
        if state.is_some()
            && ports.yielded() != before
            && let Err(error) = self.store.keep_yielded_ports(ports.yielded())
        {
            tracing::warn!(cause = crate::chain(&error), "failed to save the ports that host processes use");
        }
        Ok(())
    }

    /// Returns the MTU of the interface that connects this node to the others, in bytes.
    pub fn uplink_mtu(&self) -> Option<u32> {
        self.overlay.uplink_mtu(&self.host).ok()
    }

    /// Returns the WireGuard public key in base64 that other nodes should use for this node.
    ///
    /// # Errors
    ///
    /// Fails if the key file cannot be read, or the first key cannot be saved.
    pub fn wireguard_key(&self) -> Result<String> {
        self.overlay.wireguard.public_key()
    }

    /// Generates a new WireGuard key. The old key stays in use until the cluster state contains the new one.
    ///
    /// # Errors
    ///
    /// Fails if the key file cannot be read or written.
    pub fn rotate_wireguard_key(&self) -> Result<()> {
        self.overlay.wireguard.rotate_key()
    }

    /// Checks that a port is available for the routing mesh.
    ///
    /// # Errors
    ///
    /// Fails if a container or another process on this node is already using the port.
    pub fn check_mesh_port(&self, protocol: Transport, port: u16, host_ip: Option<IpAddr>) -> Result<()> {
        let inner = self.lock();
        self.outside(|| inner.ports.check_ingress(protocol, port, host_ip))?
    }

    /// Returns the routing mesh ports served by the local container that has one of `addresses`.
    pub fn mesh_ports(&self, addresses: &[IpAddr]) -> Vec<IngressPort> {
        let Some(state) = self.overlay.state() else { return Vec::new() };
        let leads_there = |task: &IngressTask| {
            task.node == state.node_id && task.addresses.iter().any(|address| addresses.contains(address))
        };
        let ports = state.ingress.iter().flat_map(|ingress| &ingress.ports);
        ports.filter(|port| port.tasks.iter().chain(&port.leaving).any(leads_there)).cloned().collect()
    }

    /// Stops routing mesh traffic to the draining task with these addresses. Call this just before stopping
    /// the task. Connections that other nodes still send here are then forwarded to other tasks.
    ///
    /// # Errors
    ///
    /// Fails if the nftables table cannot be updated.
    pub fn close_in_mesh(&self, addresses: &[IpAddr]) -> Result<()> {
        if !self.overlay.close(addresses) {
            return Ok(());
        }
        self.follow_table()?;
        // UDP flows stick to their target until their conntrack entry is deleted.
        let has_datagrams = |state: &Arc<OverlayState>| {
            state
                .ingress
                .iter()
                .flat_map(|ingress| &ingress.ports)
                .any(|port| port.protocol == Transport::Udp && !port.leaving.is_empty())
        };
        if let Some(state) = self.overlay.state().filter(has_datagrams) {
            mesh::forget_stale(&self.host, None, &state);
        }
        Ok(())
    }

    /// Reconciles the kernel's overlay links with the desired state.
    pub(crate) fn check_overlay(&self) -> Result<()> {
        self.overlay.check(&self.host, || self.used_networks())
    }

    /// Returns the IDs of the networks that have a sandbox on this node.
    fn used_networks(&self) -> BTreeSet<NetworkId> {
        let inner = self.lock();
        let endpoints = inner.sandboxes.values().flat_map(|r| &r.endpoints);
        endpoints.map(|e| e.endpoint.network_id.clone()).collect()
    }

    /// Reconciles a sandbox's nftables table with the services on its networks.
    pub(crate) fn update_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.follow_lost_members_in(id);
        self.update_sandboxes(std::slice::from_ref(id))
    }

    /// Reconciles the tables of several sandboxes. Continues after errors and returns the last one.
    fn update_sandboxes(&self, ids: &[SandboxId]) -> Result<()> {
        let (mut updates, mut failure) = (Updates::default(), None);
        for id in ids.iter().filter(|id| self.is_outdated(id)) {
            failure = self.update_one(id, &mut updates).err().or(failure);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Returns whether a sandbox's nftables table may need an update. If the table is being written, its
    /// contents are treated as unknown, because the write in progress may not include the latest change.
    fn is_outdated(&self, id: &SandboxId) -> bool {
        let inner = self.lock();
        inner.sandboxes.get(id).is_some_and(|record| self.overlay.is_outdated(record))
    }

    /// Updates one sandbox's nftables table. Skips a sandbox that is being removed or is still being created.
    /// A new sandbox's table is written when its creation completes.
    fn update_one(&self, id: &SandboxId, updates: &mut Updates) -> Result<()> {
        self.locks.hold(id, || {
            let wanted = {
                let inner = self.lock();
                let record = inner.sandboxes.get(id).filter(|_| !inner.building.contains(id));
                record.map(|record| self.overlay.rules_of(record))
            };
            let Some(wanted) = wanted else { return Ok(()) };
            match self.overlay.write_sandbox(id, &self.store.netns(id), wanted, updates) {
                Err(_) if !self.lock().sandboxes.contains_key(id) => Ok(()),
                other => other,
            }
        })
    }
}
