//! The address ranges that hosts already use, and the choice of subnets that avoid them.
//!
//! A node has a route to each of its container networks. If such a subnet overlaps a range that the host
//! reaches otherwise, the host or its containers lose that range.

use crate::subnet::{IpFamily, Subnet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The usual prefix length of a site's or a cloud's private IPv4 network. A host reaches the other subnets of
/// that network through its default route, so its routing table does not show them.
const SITE_PREFIX: u8 = 16;
/// The number of routed ranges above which [`HostNetworks::summarized`] widens them further.
const MAX_ROUTED: usize = 128;

/// The address ranges that one host or several hosts use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostNetworks {
    /// Directly connected networks: the subnets of interface addresses, and gateways.
    pub connected: BTreeSet<Subnet>,
    /// The destinations of other routes, such as those of a VPN.
    pub routed: BTreeSet<Subnet>,
}

/// A container network whose subnet overlaps a network that a host is connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlap {
    /// Name of the container network.
    pub network: String,
    /// Its subnet.
    pub subnet: Subnet,
    /// The host's network.
    pub connected: Subnet,
}

impl HostNetworks {
    /// Collects the ranges that matter for the choice of a subnet.
    pub fn new(
        connected: impl IntoIterator<Item = Subnet>,
        routed: impl IntoIterator<Item = Subnet>,
    ) -> Self {
        let connected = outermost(connected);
        let is_connected = |range: &Subnet| {
            connected.range(..=range).next_back().is_some_and(|network| covers(*network, *range))
        };
        let routed = outermost(routed).into_iter().filter(|range| !is_connected(range)).collect();
        Self { connected, routed }
    }

    /// Widens the routed ranges, so that a large or busy routing table gives a short list that rarely
    /// changes.
    #[must_use]
    pub fn summarized(mut self) -> Self {
        for longest in [[24, 64], [16, 48], [8, 16]] {
            self.routed = outermost(self.routed.iter().map(|range| widened(*range, longest)));
            if self.routed.len() <= MAX_ROUTED {
                break;
            }
        }
        self
    }

    /// Chooses a subnet that overlaps neither `taken` nor a connected network. Each of the `pools` comes with
    /// the prefix length of its subnets. Routed ranges are used only if no pool has anything else.
    pub fn free_subnet(&self, pools: &[(Subnet, u8)], taken: &[Subnet]) -> Option<Subnet> {
        let sites = outermost(self.connected.iter().map(|network| widened(*network, [SITE_PREFIX, 64])));
        let none = BTreeSet::new();
        let preferences = [
            (&sites, &self.routed),
            (&self.connected, &self.routed),
            (&sites, &none),
            (&self.connected, &none),
        ];
        preferences.into_iter().find_map(|(near, far)| {
            let avoided = Vec::from_iter(near.iter().chain(far).chain(taken).copied());
            pools.iter().find_map(|(pool, prefix)| pool.first_free(*prefix, &avoided))
        })
    }

    /// Returns a connected network that overlaps `subnet`.
    pub fn connected_in(&self, subnet: Subnet) -> Option<Subnet> {
        self.connected.iter().copied().find(|network| network.overlaps(subnet))
    }

    /// Returns how `subnet` of the container network `network` overlaps a connected network, if it does.
    pub fn overlap(&self, network: &str, subnet: Subnet) -> Option<Overlap> {
        self.connected_in(subnet).map(|connected| Overlap { network: network.to_owned(), subnet, connected })
    }

    /// Returns a warning if `subnet` of the container network `network` overlaps any range in use.
    pub fn warning(&self, network: &str, subnet: Subnet) -> Option<String> {
        let range = self.connected.iter().chain(&self.routed).find(|range| range.overlaps(subnet))?;
        Some(format!(
            "subnet {subnet} of network {network} overlaps {range}, which a node already has a route to. Hosts \
             in {subnet} may become unreachable. To avoid that, specify an unused subnet or address pool"
        ))
    }
}

/// Shortens the prefix of `range` to at most the length that `longest` gives for IPv4 or IPv6.
fn widened(range: Subnet, longest: [u8; 2]) -> Subnet {
    Subnet::new(range.address(), range.prefix().min(longest[usize::from(range.family() == IpFamily::V6)]))
}

fn covers(outer: Subnet, inner: Subnet) -> bool {
    outer.prefix() <= inner.prefix() && outer.contains(inner.address())
}

/// Returns the significant ranges that no other one covers.
fn outermost(ranges: impl IntoIterator<Item = Subnet>) -> BTreeSet<Subnet> {
    let sorted: BTreeSet<Subnet> = ranges.into_iter().filter(is_significant).map(Subnet::network).collect();
    let mut kept = BTreeSet::new();
    for range in sorted {
        if kept.last().is_none_or(|last| !covers(*last, range)) {
            kept.insert(range);
        }
    }
    kept
}

/// Default routes say nothing about which addresses are in use. Neither do the two halves with which a VPN
/// overrides them, such as 0.0.0.0/1 and 128.0.0.0/1.
fn is_significant(range: &Subnet) -> bool {
    let address = range.address();
    let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    range.prefix() > 1 && !address.is_loopback() && !address.is_multicast() && !is_link_local
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(texts: &[&str]) -> Vec<Subnet> {
        texts.iter().map(|text| Subnet::parse(text).expect(text)).collect()
    }

    fn host(connected: &[&str], routed: &[&str]) -> HostNetworks {
        HostNetworks::new(parse(connected), parse(routed))
    }

    #[test]
    fn a_subnet_avoids_what_the_host_uses_as_far_as_the_pools_allow() {
        let pools = Vec::from_iter(parse(&["10.0.0.0/15", "172.16.0.0/16"]).into_iter().zip([24, 20]));
        for (connected, routed, expected, warns) in [
            (&[][..], &["0.0.0.0/0", "0.0.0.0/1", "128.0.0.0/1"][..], Some("10.0.0.0/24"), false),
            (&["10.0.0.11/16"], &[], Some("10.1.0.0/24"), false),
            (&["10.0.5.11/24"], &[], Some("10.1.0.0/24"), false),
            (&["10.0.0.11/8"], &[], Some("172.16.0.0/20"), false),
            (&[], &["10.0.0.0/8"], Some("172.16.0.0/20"), false),
            (&["172.16.0.5/24"], &["10.0.0.0/8"], Some("172.16.16.0/20"), false),
            (&["10.0.0.11/24"], &["10.0.0.0/8", "172.16.0.0/12"], Some("10.1.0.0/24"), true),
            (&["10.0.0.11/8", "172.16.0.5/12"], &[], None, false),
        ] {
            let host = host(connected, routed);
            let subnet = host.free_subnet(&pools, &[]);
            assert_eq!(subnet.map(String::from).as_deref(), expected, "{host:?}");
            assert_eq!(subnet.and_then(|subnet| host.warning("a", subnet)).is_some(), warns, "{host:?}");
        }
    }

    #[test]
    fn ipv6_subnets_avoid_the_host_and_each_other() {
        let host = host(&["fd00:1::7/64", "fe80::1/64"], &["fd00:1:0:1::/64", "::/1", "8000::/1"]);
        let free = host.free_subnet(&[(parse(&["fd00:1::/48"])[0], 64)], &parse(&["fd00:1:0:2::/64"]));
        assert_eq!(Vec::from_iter(free), parse(&["fd00:1:0:3::/64"]));
    }

    #[test]
    fn a_large_routing_table_has_a_short_summary() {
        let summary = |count: u32| {
            let routes = (0..count).map(|n| Subnet::new(std::net::Ipv4Addr::from_bits(0x0a00_0000 + n), 32));
            Vec::from_iter(HostNetworks::new([], routes).summarized().routed)
        };
        assert_eq!(summary(200), parse(&["10.0.0.0/24"]));
        assert_eq!(summary(40_000), parse(&["10.0.0.0/16"]));
    }
}
