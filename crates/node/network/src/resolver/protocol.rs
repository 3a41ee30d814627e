//! The control protocol between the daemon and the resolver.

use gantry_helper::Identity;
use gantry_model::id::{NetworkId, SandboxId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The resolver's helper process identity. Increment the version suffix whenever the protocol or behavior
/// changes.
pub const IDENTITY: Identity =
    Identity { name: "resolver", version: concat!(env!("CARGO_PKG_VERSION"), "-8") };

/// A request from the daemon to the resolver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Lists the sandboxes registered with the resolver.
    Sandboxes,
    /// Registers or updates a sandbox. If UDP and TCP sockets are attached to the request, the resolver
    /// starts serving the sandbox on those sockets. If no sockets are attached, the resolver updates the
    /// sandbox's existing registration.
    Add(SandboxNames),
    /// Stops serving a sandbox.
    Remove(SandboxId),
    /// Replaces all cluster zones, keyed by network ID.
    Cluster(BTreeMap<NetworkId, Zone>),
    /// Updates cluster zones incrementally. `None` removes a network's zone.
    Change(BTreeMap<NetworkId, Option<ZoneChange>>),
}

/// A reply from the resolver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    /// The sandbox IDs requested by [`Request::Sandboxes`].
    Sandboxes(Vec<SandboxId>),
    /// The request succeeded.
    Done,
    /// The request failed.
    Failed(Failure),
}

/// An error reported by the resolver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    /// The error message.
    pub message: String,
}

/// The DNS configuration of one sandbox.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxNames {
    /// The sandbox ID.
    pub id: SandboxId,
    /// The sandbox's endpoints, in lookup order.
    pub networks: Vec<EndpointNames>,
    /// Upstream DNS servers, used for names that the resolver cannot answer itself.
    pub servers: Vec<IpAddr>,
    /// The interface name or index of each link-local server.
    #[serde(default)]
    pub zones: BTreeMap<IpAddr, String>,
}

/// A sandbox's endpoint in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointNames {
    /// The network ID.
    pub network: NetworkId,
    /// The network name, which also serves as a DNS suffix.
    pub network_name: String,
    /// The endpoint's IPv4 and IPv6 addresses.
    pub addresses: Vec<IpAddr>,
    /// The endpoint's DNS names. Reverse lookups return the first one.
    pub names: Vec<String>,
    /// The lowercase suffix of the names. The sandbox's lookups try it first.
    #[serde(default)]
    pub suffix: String,
    /// Lowercase link aliases visible only to this sandbox, mapped to their target containers.
    #[serde(default)]
    pub links: BTreeMap<String, String>,
}

/// The DNS records of one cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// Forward records, keyed by lowercase name.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    /// Reverse records, keyed by address.
    pub reverse: BTreeMap<IpAddr, String>,
}

/// An incremental update to a [`Zone`]. `None` removes an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneChange {
    names: BTreeMap<String, Option<Vec<IpAddr>>>,
    reverse: BTreeMap<IpAddr, Option<String>>,
}

impl ZoneChange {
    /// Computes the change from `old` to `new`.
    pub fn between(old: &Zone, new: &Zone) -> Self {
        Self { names: differing(&old.names, &new.names), reverse: differing(&old.reverse, &new.reverse) }
    }

    /// Applies the change to `zone`.
    pub fn apply(self, zone: &mut Zone) {
        replace(&mut zone.names, self.names);
        replace(&mut zone.reverse, self.reverse);
    }
}

fn differing<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> BTreeMap<K, Option<V>> {
    let gone = old.keys().filter(|key| !new.contains_key(key)).map(|key| (key.clone(), None));
    let come = new.iter().filter(|(key, value)| old.get(key) != Some(value));
    come.map(|(key, value)| (key.clone(), Some(value.clone()))).chain(gone).collect()
}

fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, changes: BTreeMap<K, Option<V>>) {
    for (key, value) in changes {
        match value {
            Some(value) => drop(map.insert(key, value)),
            None => drop(map.remove(&key)),
        }
    }
}
