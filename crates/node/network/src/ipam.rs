//! IP address management (IPAM): allocates addresses within networks. Performs no I/O.

use gantry_model::overlay::{IpFamily, Subnet};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Name of the built-in IPAM driver.
pub(crate) const DEFAULT_IPAM: &str = "default";
/// Name of the IPAM driver that leaves address assignment to the network plugin.
pub(crate) const NULL_IPAM: &str = "null";

/// An address allocator for one subnet.
#[derive(Debug, Clone)]
pub struct Addresses {
    subnet: Subnet,
    range: Subnet,
    used: BTreeSet<IpAddr>,
    next: u128,
}

/// Addresses that are not in use but are reserved for other containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReservedAddresses {
    /// Other containers' static addresses, which are never allocated automatically.
    pub fixed: BTreeSet<IpAddr>,
    /// Addresses last used by other containers. They are allocated only if no other address is free.
    pub last: BTreeSet<IpAddr>,
}

/// The reason a requested address cannot be allocated.
#[derive(Debug, PartialEq, Eq)]
pub enum AllocationError {
    /// The address is already allocated or reserved.
    Taken,
    /// The address is outside the subnet.
    Outside,
}

impl Addresses {
    /// Creates an allocator that assigns addresses from `range`, or from the whole subnet if it is `None`.
    /// The network address and IPv4 broadcast address are reserved, unless the subnet has at most two
    /// addresses.
    pub fn new(subnet: Subnet, range: Option<Subnet>) -> Self {
        let mut used = BTreeSet::new();
        if subnet.size() > 2 {
            used.insert(subnet.network().address());
            if subnet.family() == IpFamily::V4 {
                used.insert(subnet.last());
            }
        }
        Self { subnet, range: range.unwrap_or(subnet), used, next: 0 }
    }

    /// Returns the subnet that this allocator manages.
    pub fn subnet(&self) -> Subnet {
        self.subnet
    }

    /// Allocates a specific address.
    ///
    /// # Errors
    ///
    /// Fails if the address is outside the subnet or already allocated.
    pub fn take(&mut self, address: IpAddr) -> Result<(), AllocationError> {
        if !self.subnet.contains(address) {
            return Err(AllocationError::Outside);
        }
        if self.used.insert(address) { Ok(()) } else { Err(AllocationError::Taken) }
    }

    /// Allocates the next free address, or returns `None` if no address is free. Allocation is round-robin to
    /// delay the reuse of addresses. A recently released address may still belong to a namespace that the
    /// kernel has not destroyed yet.
    pub fn give(&mut self, kept: &ReservedAddresses) -> Option<IpAddr> {
        let unclaimed = |address: &IpAddr| !kept.fixed.contains(address) && !kept.last.contains(address);
        self.next_free(unclaimed).or_else(|| self.next_free(|address| !kept.fixed.contains(address)))
    }

    fn next_free(&mut self, good: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
        let size = self.range.size();
        (0..size).find_map(|step| {
            let n = self.next.wrapping_add(step) % size;
            let address = self.range.nth(n)?;
            if !self.subnet.contains(address) || !good(&address) || !self.used.insert(address) {
                return None;
            }
            self.next = n.wrapping_add(1);
            Some(address)
        })
    }

    /// Releases an address for reuse.
    pub fn release(&mut self, address: IpAddr) {
        self.used.remove(&address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> Subnet {
        Subnet::parse(text).expect(text)
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().expect(text)
    }

    #[test]
    fn addresses_are_given_in_turn_and_come_back() {
        let mut pool = Addresses::new(net("10.0.0.0/29"), None);
        assert_eq!(pool.take(ip("10.0.0.1")), Ok(()));
        assert_eq!(pool.take(ip("10.0.0.1")), Err(AllocationError::Taken));
        assert_eq!(pool.take(ip("10.0.1.1")), Err(AllocationError::Outside));
        let given: Vec<_> = std::iter::from_fn(|| pool.give(&ReservedAddresses::default())).collect();
        assert_eq!(given, ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6"].map(ip));
        pool.release(ip("10.0.0.4"));
        assert_eq!(pool.give(&ReservedAddresses::default()), Some(ip("10.0.0.4")));
        assert_eq!(pool.give(&ReservedAddresses::default()), None);
        pool.release(ip("10.0.0.2"));
        assert_eq!(pool.give(&ReservedAddresses::default()), Some(ip("10.0.0.2")));
    }

    #[test]
    fn a_large_subnet_gives_its_first_addresses() {
        let mut pool = Addresses::new(net("fd00::/64"), None);
        assert_eq!(pool.take(ip("fd00::1")), Ok(()));
        assert_eq!(pool.give(&ReservedAddresses::default()), Some(ip("fd00::2")));
        assert_eq!(pool.take(ip("10.0.0.1")), Err(AllocationError::Outside));
    }

    #[test]
    fn an_address_just_returned_is_not_given_next() {
        let mut pool = Addresses::new(net("10.0.0.0/24"), None);
        let first = pool.give(&ReservedAddresses::default()).expect("free");
        pool.release(first);
        assert_ne!(pool.give(&ReservedAddresses::default()), Some(first));
    }

    #[test]
    fn what_others_have_a_claim_to_is_given_last_or_never() {
        let mut pool = Addresses::new(net("10.0.0.0/29"), None);
        let kept = ReservedAddresses {
            fixed: [ip("10.0.0.1")].into(),
            last: [ip("10.0.0.2"), ip("10.0.0.3")].into(),
        };
        let given: Vec<_> = std::iter::from_fn(|| pool.give(&kept)).collect();
        assert_eq!(given, ["10.0.0.4", "10.0.0.5", "10.0.0.6", "10.0.0.2", "10.0.0.3"].map(ip));
        assert_eq!(pool.take(ip("10.0.0.1")), Ok(()), "its owner gets it");
    }

    #[test]
    fn a_range_limits_what_is_given_but_not_what_is_asked() {
        let mut pool = Addresses::new(net("10.0.0.0/24"), Some(net("10.0.0.128/30")));
        assert_eq!(pool.give(&ReservedAddresses::default()), Some(ip("10.0.0.128")));
        assert_eq!(pool.take(ip("10.0.0.5")), Ok(()));
    }
}
