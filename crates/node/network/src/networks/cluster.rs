//! Applies the cluster state ([`crate::overlay`]) to this node's links, firewall table, ports, sandboxes and names.

use super::Networks;
use crate::error::Result;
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
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A change assumes that the links are as they were left. But someone else may have changed them, so they are
/// checked within this time after it.
const LINK_RECHECK_DELAY: Duration = Duration::from_secs(5);

/// Starts the thread that checks the links after changes, so that no change waits for that. It ends with the last user of the
/// network layer.
pub(super) fn watch(networks: Weak<Networks>) {
    std::thread::spawn(move || {
        while let Some(networks) = networks.upgrade() {
            if networks.overlay.needs_check()
                && let Err(error) = networks.check_overlay()
            {
                let cause = crate::chain(&error);
                tracing::warn!(cause, "cluster networks are not whole; trying again");
            }
            drop(networks);
            std::thread::sleep(LINK_RECHECK_DELAY);
        }
    });
}

/// A worker's description of an overlay network. Only managers know the rest.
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
    spec.ipam.driver = "default".to_owned();
    spec.ipam.config = network.subnets.iter().map(config).collect();
    Network { id: network.id.clone(), created: gantry_model::time::NEVER.to_owned(), spec }
}

impl Networks {
    /// The cluster's networks that containers of this node use, as far as a worker knows them.
    pub fn overlays(&self) -> Vec<Network> {
        let Some(state) = self.overlay.state() else { return Vec::new() };
        let is_used = |network: &&Shared<OverlayNetwork>| !self.members(&network.id).is_empty();
        state.networks.iter().filter(is_used).map(|network| described(network)).collect()
    }

    /// Makes this node match the cluster's state: tunnels, services, names, mesh. May be repeated. The state
    /// is kept on disk, and applied again after a restart even without a manager.
    pub fn apply_overlay(&self, state: OverlayState) -> Result<()> {
        self.learn_overlay(state);
        self.follow_overlay()
    }

    /// Stores the cluster's state. From now on, new containers are created for it.
    /// [`Networks::follow_overlay`] does the rest.
    pub fn learn_overlay(&self, state: OverlayState) {
        self.overlay.learn(Some(state));
    }

    /// Makes this node match the last state that was stored.
    pub fn follow_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.followed();
        let Some(state) = self.overlay.state() else { return Ok(()) };
        // After a failure the present state is unknown, so everything is derived again.
        let old = followed.take();
        self.apply_known(old.as_deref(), Some(&state))?;
        // This comes last. If the node dies before, it gets the state again; and the other nodes wait for
        // this one.
        self.store.overlay.keep(&state)?;
        *followed = Some(state);
        Ok(())
    }

    /// Leaves the cluster: removes all its networks, names and ports from this node.
    pub fn leave_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.followed();
        self.store.overlay.forget()?;
        self.overlay.learn(None);
        self.apply_known(followed.take().as_deref(), None)
    }

    /// Takes the cluster's networks out of the kernel. The saved state stays for the next start.
    pub(crate) fn withdraw_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.followed();
        self.overlay.learn(None);
        self.apply_known(followed.take().as_deref(), None)
    }

    /// Updates the node from one state to another.
    pub(crate) fn apply_known(&self, old: Option<&OverlayState>, state: Option<&OverlayState>) -> Result<()> {
        self.overlay.sync(&self.host, || self.used_networks())?;
        self.follow_table()?;
        self.hold_ingress_ports(state)?;
        let updated = self.update_sandboxes(&self.sandboxes());
        self.dns.set_cluster(state.map_or(&[], |state| &state.networks));
        // The table may have been written from a newer state than `state`, and lead to tasks that only that one has.
        if let Some(newest) = self.overlay.state() {
            mesh::forget_stale(&self.host, old, &newest);
        }
        updated
    }

    fn hold_ingress_ports(&self, state: Option<&OverlayState>) -> Result<()> {
        let ports =
            state.and_then(|state| state.ingress.as_ref()).map_or(&[] as &[_], |ingress| &ingress.ports);
        let wanted: BTreeSet<_> =
            ports.iter().map(|port| (port.protocol, port.published, port.host_ip)).collect();
        let mut inner = self.lock();
        let ports = &mut inner.ports;
        self.outside(|| ports.hold_ingress(&wanted))?;
        drop(inner);
        self.forward_ports()
    }

    /// Fails if a container or a process of this node already answers at a port that is to join the routing mesh.
    pub fn check_mesh_port(&self, protocol: Transport, port: u16, host_ip: Option<IpAddr>) -> Result<()> {
        let inner = self.lock();
        self.outside(|| inner.ports.check_ingress(protocol, port, host_ip))?
    }

    /// The ports of the routing mesh at which this node answers for a container with one of these addresses.
    pub fn mesh_ports(&self, addresses: &[IpAddr]) -> Vec<IngressPort> {
        let Some(state) = self.overlay.state() else { return Vec::new() };
        let leads_there = |task: &IngressTask| {
            task.node == state.node_id && task.addresses.iter().any(|address| addresses.contains(address))
        };
        let ports = state.ingress.iter().flat_map(|ingress| &ingress.ports);
        ports.filter(|port| port.tasks.iter().chain(&port.leaving).any(leads_there)).cloned().collect()
    }

    /// Is called before a task with these addresses is stopped. Until then it takes what other nodes still send
    /// to it through the mesh. From now on that is passed on.
    pub fn close_in_mesh(&self, addresses: &[IpAddr]) -> Result<()> {
        if !self.overlay.close(addresses) {
            return Ok(());
        }
        self.follow_table()?;
        // Datagrams stay with their target until it is forgotten.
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

    /// Compares the overlay links in the kernel with the state, and corrects them.
    pub(crate) fn check_overlay(&self) -> Result<()> {
        self.overlay.check(&self.host, || self.used_networks())
    }

    /// The ids of the networks that have a sandbox on this node.
    fn used_networks(&self) -> BTreeSet<NetworkId> {
        let inner = self.lock();
        let endpoints = inner.sandboxes.values().flat_map(|r| &r.endpoints);
        endpoints.map(|e| e.endpoint.network_id.clone()).collect()
    }

    /// Makes a sandbox's table match the services of its present networks.
    pub(crate) fn update_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.update_sandboxes(std::slice::from_ref(id))
    }

    /// The same for several sandboxes. Continues after a failure, and returns the last one.
    fn update_sandboxes(&self, ids: &[SandboxId]) -> Result<()> {
        let (mut updates, mut failure) = (Updates::default(), None);
        for id in ids.iter().filter(|id| self.is_outdated(id)) {
            failure = self.update_one(id, &mut updates).err().or(failure);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Whether the table of a sandbox may need an update. A table that is being written counts as unknown, so
    /// that no change is missed.
    fn is_outdated(&self, id: &SandboxId) -> bool {
        let inner = self.lock();
        inner.sandboxes.get(id).is_some_and(|record| self.overlay.is_outdated(record))
    }

    /// Skips sandboxes that are being created, because their creator writes the table, and those that are
    /// being removed.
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
