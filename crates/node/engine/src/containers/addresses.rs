//! Reserves each container's static IP addresses and the addresses that the container used most recently.
//!
//! Some clients resolve a container's address only once. A reservation keeps that address valid when the
//! container is restarted, or is replaced by a new container with the same name. Reservations cannot become
//! stale, because the engine derives them from the container records on every start.

use super::Containers;
use crate::container::Container;
use crate::record::Record;
use gantry_model::id::NetworkId;
use gantry_network::Attachment;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

/// Maximum number of removed or renamed containers whose addresses are remembered. A small limit suffices
/// because replacements are usually created right away.
const MAX_FORMER_NAMES: usize = 200;

/// Last addresses of removed or renamed containers, keyed by the container's former name. The oldest entry
/// comes first.
#[derive(Debug, Default)]
pub(crate) struct FormerAddresses(VecDeque<(String, BTreeMap<NetworkId, Vec<IpAddr>>)>);

impl FormerAddresses {
    /// Records a container's addresses under `name`.
    pub fn remember(&mut self, name: &str, addresses: &BTreeMap<NetworkId, Vec<IpAddr>>) {
        if addresses.is_empty() {
            return;
        }
        self.0.retain(|(known, _)| known != name);
        if self.0.len() == MAX_FORMER_NAMES {
            self.0.pop_front();
        }
        self.0.push_back((name.to_owned(), addresses.clone()));
    }

    fn get(&self, name: &str, network: &NetworkId) -> Vec<IpAddr> {
        let known = self.0.iter().find(|(known, _)| known == name);
        known.and_then(|(_, addresses)| addresses.get(network).cloned()).unwrap_or_default()
    }
}

impl Containers {
    /// Adds two hints for dynamic address allocation to each network attachment. The first hint lists the
    /// addresses that this container used last. The second hint lists the addresses that are reserved for
    /// other containers.
    pub(crate) fn claim_addresses(&self, own: &Record, places: &mut [Attachment]) {
        // Nothing to allocate if both address families have a static address.
        if places.iter().all(|place| place.addresses.len() == 2) {
            return;
        }
        {
            let departed = self.former_addresses();
            for place in places.iter_mut() {
                let Ok(network) = &NetworkId::parse(&place.network) else { continue };
                let last = own.addresses.get(network).cloned();
                place.last = last.unwrap_or_else(|| departed.get(&own.name, network));
                let others = departed.0.iter().filter(|(name, _)| *name != own.name);
                place.kept.last.extend(others.filter_map(|(_, addresses)| addresses.get(network)).flatten());
            }
        }
        for other in self.index.all().iter().filter(|other| other.id != own.id) {
            claims_of(other, places);
        }
    }
}

fn claims_of(other: &Container, places: &mut [Attachment]) {
    let record = other.record();
    for place in places {
        let last = record.addresses.iter().find(|(id, _)| id.as_str() == place.network);
        place.kept.last.extend(last.into_iter().flat_map(|(_, addresses)| addresses));
        let here = record
            .networks
            .iter()
            .filter(|(name, one)| one.network_id.as_str() == place.network || **name == place.network);
        place.kept.fixed.extend(here.flat_map(|(_, one)| &one.wanted.addresses));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_departed_are_remembered() {
        let mut departed = FormerAddresses::default();
        let [net, other] = ["net", "other"].map(|id| NetworkId::parse(id).unwrap());
        let address = |n: u8| BTreeMap::from([(net.clone(), vec![IpAddr::from([10, 0, 0, n])])]);
        departed.remember("web", &address(1));
        departed.remember("web", &address(2));
        departed.remember("bare", &BTreeMap::new());
        assert_eq!(departed.get("web", &net), [IpAddr::from([10, 0, 0, 2])]);
        assert!(departed.get("web", &other).is_empty() && departed.get("bare", &net).is_empty());
        for n in 0..MAX_FORMER_NAMES {
            departed.remember(&format!("c{n}"), &address(3));
        }
        assert_eq!((departed.0.len(), departed.get("web", &net)), (MAX_FORMER_NAMES, vec![]));
    }
}
