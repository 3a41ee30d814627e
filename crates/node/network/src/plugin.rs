//! Networks whose driver or whose addresses are a plug-in's (libnetwork's remote driver and remote IPAM).
//!
//! No lock is held while a plug-in is asked. Each thing that a plug-in gives is a debt of the network or the endpoint
//! (`gantry_plugin::PendingCleanups`), so it is given back whatever dies in between.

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

/// The plug-in that hands out the addresses of a network, if it has one.
fn ipam_of(spec: &NetworkSpec) -> Option<&str> {
    Some(spec.ipam.driver.as_str()).filter(|name| !matches!(*name, "" | DEFAULT_IPAM | NULL_IPAM))
}

/// Whether making a network may mean waiting for a plug-in.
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

    /// Whether a plug-in drives the network with this id. It gets all options of an endpoint.
    pub fn is_of_plugin(&self, network: &NetworkId) -> bool {
        self.lock()
            .networks
            .get(network)
            .is_some_and(|it| crate::drivers::find(&it.network.spec.driver).is_err())
    }

    /// Gives back what plug-ins have given a network. Blocks.
    pub(crate) fn settle_network(&self, network: &NetworkId) {
        self.pending_cleanups().release(&network_holder(network));
    }

    /// The same without waiting.
    pub(crate) fn settle_network_later(&self, network: &NetworkId) {
        self.pending_cleanups().release_orphans(NETWORK, |other| other != network.as_str());
    }

    /// Gives back what plug-ins have given a sandbox in a network. Blocks.
    pub(crate) fn settle_endpoint(&self, sandbox: &SandboxId, network: &NetworkId) {
        self.pending_cleanups().release(&endpoint_holder(sandbox, network));
    }

    /// Gives back what belongs to no network and no endpoint any more.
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
