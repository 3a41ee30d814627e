//! The requests of the daemon to the resolver.

use gantry_helper::Identity;
use gantry_model::id::{NetworkId, SandboxId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The resolver among the helper processes. Raise the last part of the version with every change of requests or
/// behaviour.
pub const IDENTITY: Identity =
    Identity { name: "resolver", version: concat!(env!("CARGO_PKG_VERSION"), "-5") };

/// A request of the daemon.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Asks which sandboxes are served.
    Sandboxes,
    /// Serves a sandbox, with its UDP and TCP socket. Without sockets, it updates the data of a known
    /// sandbox.
    Add(SandboxNames),
    /// Stops serving a sandbox.
    Remove(SandboxId),
    /// Replaces the names of all cluster networks, by network id.
    Cluster(BTreeMap<NetworkId, Zone>),
    /// Changes the names that were sent before; `None` means that the network was removed.
    Change(BTreeMap<NetworkId, Option<ZoneChange>>),
}

/// A reply of the resolver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    /// Answer to [`Request::Sandboxes`]: their ids.
    Sandboxes(Vec<SandboxId>),
    /// The request was carried out.
    Done,
    /// The request failed.
    Failed(Failure),
}

/// Why a request failed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    /// The error message.
    pub message: String,
}

/// The names of one sandbox.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxNames {
    /// The sandbox's id.
    pub id: SandboxId,
    /// Its networks, in the order of lookups.
    pub networks: Vec<EndpointNames>,
    /// Servers to forward to.
    pub servers: Vec<IpAddr>,
}

/// A sandbox's endpoint in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointNames {
    /// Network id.
    pub network: NetworkId,
    /// Network name.
    pub network_name: String,
    /// Addresses of both families.
    pub addresses: Vec<IpAddr>,
    /// Its names. The first one is for reverse lookups.
    pub names: Vec<String>,
    /// Names for other containers that only this sandbox uses, in lower case.
    #[serde(default)]
    pub links: BTreeMap<String, String>,
}

/// The names of one cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// Addresses by name, in lower case.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    /// Name by address.
    pub reverse: BTreeMap<IpAddr, String>,
}

/// The difference between the names of two states of a network. `None` removes an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneChange {
    names: BTreeMap<String, Option<Vec<IpAddr>>>,
    reverse: BTreeMap<IpAddr, Option<String>>,
}

impl ZoneChange {
    /// The difference between two zones.
    pub fn between(old: &Zone, new: &Zone) -> Self {
        Self { names: differing(&old.names, &new.names), reverse: differing(&old.reverse, &new.reverse) }
    }

    /// Applies the difference.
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
