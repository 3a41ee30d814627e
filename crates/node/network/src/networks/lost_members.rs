//! Makes connections to the members on a lost node fail at once (`gantry.stateful.fast-failover`).
//!
//! Each sandbox on one of their networks gets an `unreachable` route for their addresses, and its connections
//! with them are aborted. A database's other members can take such a route as the signal to fail over.

use super::Networks;
use gantry_linux::netlink::{Socket, sock_diag};
use gantry_linux::netns::NetNs;
use gantry_model::error::chain;
use gantry_model::id::SandboxId;
use gantry_model::overlay::{OverlayNetwork, OverlayState};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Namespace(#[from] gantry_linux::netns::Error),
    #[error(transparent)]
    Netlink(#[from] gantry_linux::netlink::Error),
}

fn lost_addresses(network: &OverlayNetwork) -> impl Iterator<Item = IpAddr> {
    network.endpoints.iter().filter(|it| it.is_lost == Some(true)).flat_map(|it| it.addresses.iter().copied())
}

fn all_lost(state: &OverlayState) -> impl Iterator<Item = IpAddr> {
    state.networks.iter().flat_map(|it| lost_addresses(it))
}

/// Returns whether a network has other lost members in `new` than in `old`.
fn differ(old: &OverlayState, new: &OverlayState) -> bool {
    let is_kept = |own: &gantry_model::shared::Shared<OverlayNetwork>, other: &OverlayState| match other
        .networks
        .iter()
        .find(|it| it.id == own.id)
    {
        Some(other) => own.is_same(other) || lost_addresses(own).eq(lost_addresses(other)),
        None => lost_addresses(own).next().is_none(),
    };
    !new.networks.iter().all(|it| is_kept(it, old)) || !old.networks.iter().all(|it| is_kept(it, new))
}

fn apply(netns: &Path, addresses: &BTreeSet<IpAddr>) -> Result<(), Error> {
    NetNs::open(netns)?.run(|| {
        Socket::route()?.set_unreachable(addresses)?;
        if !addresses.is_empty() {
            sock_diag::abort_connections(&mut Socket::sock_diag()?, addresses)?;
        }
        Ok(())
    })?
}

impl Networks {
    /// Applies the transition from `old` to `state`. Without `old`, the routes are unknown.
    pub(super) fn follow_lost_members(&self, old: Option<&OverlayState>, state: Option<&OverlayState>) {
        let is_changed = match (old, state) {
            (Some(old), Some(state)) => differ(old, state),
            (Some(old), None) => all_lost(old).next().is_some(),
            (None, state) => state.is_some(),
        };
        if is_changed {
            self.sandboxes().iter().for_each(|id| self.set_unreachable(id, state));
        }
    }

    /// Updates the routes of a sandbox that has joined or left a network.
    pub(super) fn follow_lost_members_in(&self, id: &SandboxId) {
        // A change that is applied meanwhile may have come first.
        let mut state = self.overlay.state().filter(|it| all_lost(it).next().is_some());
        while let Some(applied) = state {
            self.set_unreachable(id, Some(&applied));
            state = self.overlay.state().filter(|newest| differ(&applied, newest));
        }
    }

    /// A failure is only logged, because connections then time out as they do without fast failover.
    fn set_unreachable(&self, id: &SandboxId, state: Option<&OverlayState>) {
        let Some(record) = self.lock().sandboxes.get(id).cloned() else { return };
        let endpoints = || record.endpoints.iter().map(|it| &it.endpoint);
        let networks = state.iter().flat_map(|it| &it.networks);
        let networks = networks.filter(|it| endpoints().any(|own| own.network_id == it.id));
        let mut addresses = BTreeSet::from_iter(networks.flat_map(|it| lost_addresses(it)));
        // The verdict may be about this node.
        addresses.retain(|it| endpoints().flat_map(|own| &own.addresses).all(|own| own.ip.address() != *it));
        if let Err(error) = apply(&self.store.netns(id), &addresses)
            && self.lock().sandboxes.contains_key(id)
        {
            tracing::warn!(sandbox = %id, error = chain(&error), "failed to update the routes to lost members");
        }
    }
}
