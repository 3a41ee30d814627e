//! Compares the subnets of container networks with the address ranges that the host uses.

use super::Networks;
use crate::error::Result;
use crate::overlay::MESH_LINK;
use gantry_model::host_networks::{HostNetworks, Overlap};
use gantry_model::id::NetworkId;

impl Networks {
    /// Returns the address ranges that the cluster's overlay networks must avoid on this node. They include
    /// the node's bridge networks.
    ///
    /// # Errors
    ///
    /// Fails if links, addresses or routes cannot be listed.
    pub fn host_networks(&self) -> Result<HostNetworks> {
        let overlay = format!("{}:vni-", self.config.table);
        Ok(self
            .host
            .networks(|link| link.name == MESH_LINK || link.alias.starts_with(&overlay))?
            .summarized())
    }

    /// Returns the address ranges that the host uses apart from container networks. `bridges` names further
    /// links of container networks, which the user may have created.
    pub(crate) fn foreign_networks(&self, bridges: &[&str]) -> Result<HostNetworks> {
        let own = format!("{}:", self.config.table);
        // VLAN interfaces have an alias too, but no address from Gantry.
        self.host.networks(|link| {
            link.kind == "bridge" && link.alias.starts_with(&own) || bridges.contains(&link.name.as_str())
        })
    }

    /// Returns the bridge networks that overlap a network that the host is connected to.
    ///
    /// # Errors
    ///
    /// Fails if links, addresses or routes cannot be listed.
    pub fn bridge_overlaps(&self) -> Result<Vec<Overlap>> {
        let bridges: Vec<_> = (self.lock().networks.values())
            .filter_map(|local| Some((local.network.spec.name.clone(), local.driven.rules()?)))
            .collect();
        let host = self.foreign_networks(&Vec::from_iter(bridges.iter().map(|(_, it)| it.link.as_str())))?;
        let overlaps = bridges.iter().filter_map(|(name, bridge)| {
            bridge.subnets.iter().find_map(|subnet| host.overlap(name, *subnet))
        });
        Ok(overlaps.collect())
    }

    /// Like [`Self::bridge_overlaps`], for the overlay networks that this node knows.
    ///
    /// # Errors
    ///
    /// Fails if links, addresses or routes cannot be listed.
    pub fn overlay_overlaps(&self) -> Result<Vec<Overlap>> {
        let Some(state) = self.overlay.state() else { return Ok(Vec::new()) };
        let host = self.host_networks()?;
        let overlaps = (state.networks.iter())
            .filter_map(|network| network.subnets.iter().find_map(|it| host.overlap(&network.name, *it)));
        Ok(overlaps.collect())
    }

    /// Returns a warning for each subnet of a bridge network that the host also has another route to.
    pub fn subnet_warnings(&self, id: &NetworkId) -> Vec<String> {
        let Some(local) = self.lock().networks.get(id).cloned() else { return Vec::new() };
        let Some(bridge) = local.driven.rules() else { return Vec::new() };
        let host = self.foreign_networks(&[&bridge.link]).unwrap_or_default();
        bridge.subnets.iter().filter_map(|subnet| host.warning(&local.network.spec.name, *subnet)).collect()
    }
}
