//! Subnet arithmetic and tracking of allocated addresses.

use gantry_model::overlay::{IpFamily, Subnet};
use gantry_model::subnet::{from_bits, to_bits};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Parses the address in `10.0.1.7/24` or `10.0.1.7`.
pub fn address_of(text: &str) -> Option<IpAddr> {
    text.split_once('/').map_or(text, |(address, _)| address).parse().ok()
}

/// Returns the first and last host address. In a network with one or two addresses, all are usable (RFC 3021,
/// RFC 6164).
pub fn hosts(of: Subnet) -> (IpAddr, IpAddr) {
    let (first, last) = (of.network().address(), of.last());
    match of.nth(1) {
        Some(second) if of.size() > 2 && of.family() == IpFamily::V6 => (second, last),
        Some(second) if of.size() > 2 => (second, from_bits(to_bits(last) - 1)),
        _ => (first, last),
    }
}

/// A reference-counted address set, stored as bitmaps of 256 addresses. A /16 takes at most 8 KiB.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressSet {
    blocks: BTreeMap<u128, [u64; 4]>,
    /// For each address with more than one holder, the number of additional holders. An address can briefly
    /// have two holders, because a batch may add the new holder before removing the old holder.
    shared: BTreeMap<u128, u32>,
    /// Most recently allocated IPv4 and IPv6 address.
    cursors: [u128; 2],
}

impl AddressSet {
    /// Adds a reference to an address and returns whether the address was free. The allocation cursor moves
    /// only if the address was free, so rewriting an existing object does not move the cursor back.
    pub fn insert(&mut self, address: IpAddr) -> bool {
        let (block, word, bit) = place(to_bits(address));
        let word = &mut self.blocks.entry(block).or_default()[word];
        let new = *word & bit == 0;
        *word |= bit;
        if new {
            self.cursors[usize::from(address.is_ipv6())] = to_bits(address);
        } else {
            *self.shared.entry(to_bits(address)).or_default() += 1;
        }
        new
    }

    /// Removes a reference to an address and returns whether the address was in use.
    pub fn remove(&mut self, address: IpAddr) -> bool {
        if let Some(others) = self.shared.get_mut(&to_bits(address)) {
            *others -= 1;
            if *others == 0 {
                self.shared.remove(&to_bits(address));
            }
            return true;
        }
        let (block, word, bit) = place(to_bits(address));
        let Some(words) = self.blocks.get_mut(&block) else { return false };
        let old = words[word] & bit != 0;
        words[word] &= !bit;
        if *words == [0; 4] {
            self.blocks.remove(&block);
        }
        old
    }

    /// Iterates over the addresses in use.
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.blocks.keys().flat_map(|&block| (0..256_u128).map(move |n| from_bits(block << 8 | n)));
        all.filter(|address| self.contains(*address))
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns whether `address` is in use.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (block, word, bit) = place(to_bits(address));
        self.blocks.get(&block).is_some_and(|words| words[word] & bit != 0)
    }

    /// Returns the next free address after the most recently allocated one, wrapping around within the range.
    /// This delays the reuse of freed addresses, which clients may have cached.
    pub fn next_free(&self, first: IpAddr, last: IpAddr) -> Option<IpAddr> {
        let cursor = self.cursors[usize::from(first.is_ipv6())];
        let (first, last) = (to_bits(first), to_bits(last));
        let start = cursor.checked_add(1).filter(|next| (first..=last).contains(next)).unwrap_or(first);
        self.free_between(start, last).or_else(|| self.free_between(first, last)).map(from_bits)
    }

    fn free_between(&self, first: u128, last: u128) -> Option<u128> {
        let mut at = first;
        while at <= last {
            let (block, word, _) = place(at);
            let Some(words) = self.blocks.get(&block) else { return Some(at) };
            // The bits below `at` count as taken.
            let taken = words[word] | ((1u64 << (at & 63)) - 1);
            let free = taken.trailing_ones();
            if free < 64 {
                let found = (at & !63) + u128::from(free);
                return (found <= last).then_some(found);
            }
            at = (at | 63).checked_add(1)?;
        }
        None
    }
}

fn place(address: u128) -> (u128, usize, u64) {
    (address >> 8, usize::from((address >> 6 & 3) as u8), 1 << (address & 63))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> Subnet {
        Subnet::parse(text).expect("a network")
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn families_are_given_out_side_by_side() {
        let (four, six) = (hosts(net("10.0.0.0/24")), hosts(net("fd00::/64")));
        let mut set = AddressSet::default();
        for n in 1..4 {
            for (first, last) in [four, six] {
                let address = set.next_free(first, last).expect("a free address");
                assert_eq!(to_bits(address) - to_bits(first) + 1, n);
                assert!(set.insert(address));
                assert!(set.remove(first) || n > 1, "one that is free again rests");
            }
        }
    }

    #[test]
    fn host_addresses_exclude_the_reserved_ones() {
        assert_eq!(hosts(net("10.0.0.0/30")), (ip("10.0.0.1"), ip("10.0.0.2")));
        assert_eq!(hosts(net("10.0.0.0/31")), (ip("10.0.0.0"), ip("10.0.0.1")));
        // The first address is the Subnet-Router anycast address (RFC 4291, section 2.6.1). IPv6 has no
        // broadcast address.
        assert_eq!(hosts(net("fd00::/126")), (ip("fd00::1"), ip("fd00::3")));
        assert_eq!(address_of("10.0.0.7/24"), Some(ip("10.0.0.7")));
        assert_eq!(address_of("x"), None);
    }

    #[test]
    fn an_address_is_free_when_its_last_holder_goes() {
        let address = ip("10.0.0.9");
        let mut set = AddressSet::default();
        assert!(set.insert(address) && !set.insert(address));
        assert!(set.remove(address) && set.contains(address));
        assert!(set.remove(address) && !set.contains(address));
        assert!(!set.remove(address));
    }

    #[test]
    fn a_freed_address_is_the_last_to_be_given_again() {
        let (first, last) = hosts(net("10.0.0.0/22"));
        let mut set = AddressSet::default();
        for n in 1..1023 {
            let address = set.next_free(first, last).expect("a free address");
            assert_eq!(to_bits(address) - to_bits(first) + 1, n);
            assert!(set.insert(address) && set.contains(address));
            if n == 5 {
                assert!(set.remove(first));
            }
        }
        assert_eq!(set.next_free(first, last), Some(first));
        set.insert(first);
        assert_eq!(set.next_free(first, last), None);
        assert!(set.remove(last) && !set.remove(last));
        assert_eq!(set.next_free(first, last), Some(last));
    }
}
