//! Network and IPAM plugins (libnetwork's remote driver and remote IPAM protocols), and CNI plugins.
//!
//! No lock is held during plugin calls. Every resource obtained from a Docker plugin is registered in
//! `gantry_plugin::PendingCleanups` under its network or endpoint, so it is released even if the daemon or
//! plugin crashes.

mod cni;
mod driver;
mod ipam;

pub(crate) use driver::{move_in, return_links};

use crate::error::{NetworkError, Result};
use crate::ipam::{DEFAULT_IPAM, NULL_IPAM};
use crate::networks::Networks;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::NetworkSpec;
use gantry_plugin::{Kind, PendingCleanups, Plugin};

const NETWORK: &str = "network ";
const ENDPOINT: &str = "endpoint ";

fn network_holder(network: &NetworkId) -> String {
    format!("{NETWORK}{network}")
}

fn endpoint_holder(sandbox: &SandboxId, network: &NetworkId) -> String {
    format!("{ENDPOINT}{sandbox} {network}")
}

/// Returns the name of a network's IPAM plugin, if it uses one.
fn ipam_of(spec: &NetworkSpec) -> Option<&str> {
    Some(spec.ipam.driver.as_str()).filter(|name| !matches!(*name, "" | DEFAULT_IPAM | NULL_IPAM))
}

/// Returns whether creating the network may block on a network or IPAM plugin.
pub fn needs_plugin(spec: &NetworkSpec) -> bool {
    crate::drivers::find(&spec.driver).is_err() || ipam_of(spec).is_some()
}

impl Networks {
    fn pending_cleanups(&self) -> PendingCleanups<'_> {
        self.config.plugins.pending_cleanups()
    }

    fn plugin(&self, kind: Kind, name: &str) -> Result<Plugin> {
        let find = async {
            let plugin = self.config.plugins.find(kind, name).await?;
            self.pending_cleanups().catch_up(&plugin).await.map(|()| plugin)
        };
        gantry_plugin::wait(find).map_err(|error| match error {
            gantry_plugin::Error::NotFound(name) => NetworkError::UnknownDriver(name),
            other => other.into(),
        })
    }

    /// Returns whether the network's driver is a plugin. Plugins receive all endpoint options.
    pub fn is_of_plugin(&self, network: &NetworkId) -> bool {
        self.lock()
            .networks
            .get(network)
            .is_some_and(|it| crate::drivers::find(&it.network.spec.driver).is_err())
    }

    /// Releases a network's plugin resources. Blocks on the plugin calls.
    pub(crate) fn settle_network(&self, network: &NetworkId) {
        self.pending_cleanups().release(&network_holder(network));
    }

    /// Releases a network's plugin resources in the background.
    pub(crate) fn settle_network_later(&self, network: &NetworkId) {
        self.pending_cleanups().release_orphans(NETWORK, |other| other != network.as_str());
    }

    /// Releases an endpoint's plugin resources. Blocks on the plugin calls.
    pub(crate) fn settle_endpoint(&self, sandbox: &SandboxId, network: &NetworkId) {
        self.pending_cleanups().release(&endpoint_holder(sandbox, network));
    }

    /// Releases plugin resources whose network or endpoint no longer exists.
    pub(crate) fn settle_strays(&self) {
        let inner = self.lock();
        self.pending_cleanups().release_orphans(ENDPOINT, |holder| {
            let (sandbox, network) = holder.split_once(' ').unwrap_or_default();
            let record = SandboxId::parse(sandbox).ok().and_then(|id| inner.sandboxes.get(&id));
            let endpoints = record.into_iter().flat_map(|record| &record.endpoints);
            endpoints.into_iter().any(|it| it.endpoint.network_id.as_str() == network)
        });
        self.pending_cleanups().release_orphans(NETWORK, |network| {
            NetworkId::parse(network).is_ok_and(|id| inner.networks.contains_key(&id))
        });
    }
}
