//! IPv4 and IPv6 subnets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The error returned for invalid CIDR notation.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid CIDR address: {0}")]
pub struct InvalidSubnet(String);

/// An IP address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum IpFamily {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl IpFamily {
    /// Returns the family of `address`.
    pub fn from_address(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Returns the address length in bits.
    pub fn width(self) -> u8 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }

    /// Returns the unspecified address: `0.0.0.0` or `::`.
    pub fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::UNSPECIFIED.into(),
            Self::V6 => Ipv6Addr::UNSPECIFIED.into(),
        }
    }
}

impl fmt::Display for IpFamily {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

/// An IPv4 or IPv6 address with a prefix length. Host bits are preserved, so the type can represent a subnet
/// (`10.0.0.0/24`) or a host address (`10.0.0.7/24`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Subnet {
    address: IpAddr,
    prefix: u8,
}

/// Converts an address to an integer. IPv4 addresses are mapped into IPv6 (RFC 4291, section 2.5.5.2), so one
/// type covers both families.
pub fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Converts an integer from [`to_bits`] back to an address.
pub fn from_bits(bits: u128) -> IpAddr {
    Ipv6Addr::from_bits(bits).to_canonical()
}

fn width(address: IpAddr) -> u8 {
    IpFamily::from_address(address).width()
}

/// Derives an IPv6 unique local /48 prefix (RFC 4193) from `id`, which should be random. The same ID always
/// yields the same prefix.
pub fn unique_local(id: &str) -> Subnet {
    // Use 40 bits of the FNV-1a hash as the global ID.
    let hash = id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    Subnet::new(from_bits((0xfd << 120) | (u128::from(hash >> 24) << 80)), 48)
}

impl Subnet {
    /// Creates a subnet, clamping `prefix` to the address length.
    pub fn new(address: impl Into<IpAddr>, prefix: u8) -> Self {
        let address = address.into();
        Self { address, prefix: prefix.min(width(address)) }
    }

    /// Creates a subnet that contains only `address`.
    pub fn single(address: IpAddr) -> Self {
        Self { address, prefix: width(address) }
    }

    /// Creates an IPv4 subnet in a const context. `prefix` must be at most 32.
    pub const fn from_ipv4(address: Ipv4Addr, prefix: u8) -> Self {
        Self { address: IpAddr::V4(address), prefix }
    }

    /// Creates an IPv6 subnet in a const context. `prefix` must be at most 128.
    pub const fn from_ipv6(address: Ipv6Addr, prefix: u8) -> Self {
        Self { address: IpAddr::V6(address), prefix }
    }

    /// Parses CIDR notation, such as `10.0.0.0/24` or `fd00::/64`.
    ///
    /// # Errors
    ///
    /// Fails if the address is invalid, or the prefix length is missing, malformed or too large.
    pub fn parse(text: &str) -> Result<Self, InvalidSubnet> {
        let invalid = || InvalidSubnet(text.to_owned());
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        match prefix.parse() {
            Ok(prefix) if prefix <= width(address) => Ok(Self { address, prefix }),
            _ => Err(invalid()),
        }
    }

    /// Parses CIDR notation or a single IP address, and clears the host bits.
    ///
    /// # Errors
    ///
    /// Fails if `text` is neither.
    pub fn parse_range(text: &str) -> Result<Self, InvalidSubnet> {
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(Self::single(address)),
            Err(_) => Self::parse(text).map(Self::network),
        }
    }

    /// Returns the address, including its host bits.
    pub fn address(self) -> IpAddr {
        self.address
    }

    /// Returns the prefix length.
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    /// Returns the IP family.
    pub fn family(self) -> IpFamily {
        IpFamily::from_address(self.address)
    }

    /// Returns the subnet with its host bits cleared.
    pub fn network(self) -> Self {
        Self { address: from_bits(to_bits(self.address) & self.mask()), prefix: self.prefix }
    }

    /// Returns the number of addresses in the subnet, including the network and broadcast addresses.
    pub fn size(self) -> u128 {
        1u128.checked_shl(self.host_bits()).unwrap_or(u128::MAX)
    }

    /// Returns the address at offset `n`, or `None` if it is outside the subnet.
    pub fn nth(self, n: u128) -> Option<IpAddr> {
        (n < self.size()).then(|| from_bits(to_bits(self.network().address) + n))
    }

    /// Returns the last address, which for IPv4 is the broadcast address.
    pub fn last(self) -> IpAddr {
        from_bits(to_bits(self.address) | !self.mask())
    }

    /// Returns whether the subnet contains `address`.
    pub fn contains(self, address: IpAddr) -> bool {
        IpFamily::from_address(address) == self.family()
            && to_bits(address) & self.mask() == to_bits(self.address) & self.mask()
    }

    /// Returns whether this only requests a size, as `0.0.0.0/27` asks for any free /27.
    pub fn is_unspecified(self) -> bool {
        self.address().is_unspecified() && self.prefix() > 0
    }

    /// Returns the first subnet of length `prefix` within this one that overlaps none of `taken`.
    pub fn first_free(self, prefix: u8, taken: &[Subnet]) -> Option<Subnet> {
        if prefix < self.prefix() {
            return None;
        }
        let mut taken = Vec::from_iter(taken.iter().map(|it| it.network()));
        taken.sort_unstable_by_key(|it| it.address());
        let mut candidate = Subnet::new(self.network().address(), prefix);
        // In this order, a subnet that the candidate has passed cannot overlap a later candidate.
        for other in taken {
            if other.overlaps(candidate) {
                // Skip all of `other`, because an IPv6 subnet can contain too many candidates to try each.
                let next = from_bits(to_bits(other.last().max(candidate.last())).checked_add(1)?);
                candidate = Subnet::new(Some(next).filter(|it| self.contains(*it))?, prefix);
            }
        }
        Some(candidate)
    }

    /// Returns whether the two subnets have any address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) && self.prefix <= other.prefix
            || other.contains(self.address) && other.prefix <= self.prefix
    }

    fn host_bits(self) -> u32 {
        u32::from(width(self.address) - self.prefix)
    }

    fn mask(self) -> u128 {
        u128::MAX.checked_shl(self.host_bits()).unwrap_or(0)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl TryFrom<String> for Subnet {
    type Error = InvalidSubnet;
    fn try_from(text: String) -> Result<Self, InvalidSubnet> {
        Self::parse(&text)
    }
}

impl From<Subnet> for String {
    fn from(subnet: Subnet) -> String {
        subnet.to_string()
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
    fn subnets_are_parsed_and_compared() {
        assert_eq!(net("10.0.1.7/24").network(), net("10.0.1.0/24"));
        assert_eq!(net("10.0.1.0/24").nth(5), Some(ip("10.0.1.5")));
        assert_eq!(net("10.0.1.0/24").nth(256), None);
        assert_eq!(net("10.0.1.0/24").last(), ip("10.0.1.255"));
        assert!(net("10.0.0.0/8").overlaps(net("10.3.0.0/16")));
        assert!(net("10.3.0.0/16").overlaps(net("10.0.0.0/8")));
        assert!(!net("10.3.0.0/16").overlaps(net("10.4.0.0/16")));
        assert!(net("0.0.0.0/0").contains(ip("1.2.3.4")));
        assert_eq!(net("0.0.0.0/0").size(), 1 << 32);
        for bad in ["10.0.0.0", "10.0.0.0/33", "10.0.0/8", "x/8", "10.0.0.0/", "fd00::/129", "fd00::"] {
            assert!(Subnet::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn networks_of_ipv6_are_counted_in_the_same_way() {
        assert_eq!(net("fd00:1::7/64").network(), net("fd00:1::/64"));
        assert_eq!(net("fd00:1::/64").nth(0x1_0000), Some(ip("fd00:1::1:0")));
        assert_eq!(net("fd00:1::/126").nth(4), None);
        assert_eq!(net("fd00:1::/112").last(), ip("fd00:1::ffff"));
        assert!(net("::/0").overlaps(net("fd00::/8")) && net("::/0").size() == u128::MAX);
    }

    #[test]
    fn a_unique_local_network_follows_from_an_id() {
        let one = unique_local("0123");
        assert_eq!((one, one.prefix()), (unique_local("0123"), 48));
        assert!(net("fd00::/8").contains(one.address()) && one != unique_local("0124"));
        assert_eq!(one, one.network());
    }

    #[test]
    fn families_have_nothing_in_common() {
        assert!(!net("::/0").contains(ip("10.0.0.1")) && !net("0.0.0.0/0").contains(ip("::1")));
        assert!(!net("::/0").overlaps(net("0.0.0.0/0")));
    }

    #[test]
    fn the_first_free_subnet_is_aligned_and_within_the_pool() {
        for (pool, prefix, taken, free) in [
            ("10.0.0.0/22", 24, "10.0.0.7/32", Some("10.0.1.0/24")),
            ("10.0.0.0/24", 16, "fd00::/64", None),
            ("255.255.255.0/24", 25, "255.0.0.0/8", None),
            ("fd00::/48", 120, "fd00::/64", Some("fd00:0:0:1::/120")),
            ("ffff::/16", 64, "ffff::/16", None),
        ] {
            let parse = |text: &str| Subnet::parse(text).unwrap();
            assert_eq!(parse(pool).first_free(prefix, &[parse(taken)]), free.map(parse));
        }
    }
}
