//! Subnets: an IP address of either family, and the length of its prefix.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The text is not a valid subnet.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid CIDR address: {0}")]
pub struct InvalidSubnet(String);

/// The families of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum IpFamily {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl IpFamily {
    /// The family of an address.
    pub fn from_address(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Number of bits in an address.
    pub fn width(self) -> u8 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }

    /// The unspecified address: `0.0.0.0` or `::`.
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

/// An IPv4 or IPv6 subnet: an address and a prefix length. The bits after the prefix are kept, so it can also
/// stand for one address in a subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Subnet {
    address: IpAddr,
    prefix: u8,
}

/// An address as a number. IPv4 addresses use their range in IPv6 (RFC 4291, 2.5.5.2), so one type of number
/// is enough.
pub fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The inverse of [`to_bits`].
pub fn from_bits(bits: u128) -> IpAddr {
    Ipv6Addr::from_bits(bits).to_canonical()
}

fn width(address: IpAddr) -> u8 {
    IpFamily::from_address(address).width()
}

/// A unique local /48 (RFC 4193) for a random id. The same id always gives the same network.
pub fn unique_local(id: &str) -> Subnet {
    // The hash is FNV-1a. Forty of its bits are the global id.
    let hash = id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    Subnet::new(from_bits((0xfd << 120) | (u128::from(hash >> 24) << 80)), 48)
}

impl Subnet {
    /// A subnet with these parts. A prefix that is longer than an address is shortened.
    pub fn new(address: impl Into<IpAddr>, prefix: u8) -> Self {
        let address = address.into();
        Self { address, prefix: prefix.min(width(address)) }
    }

    /// The same as a constant.
    pub const fn from_ipv4(address: Ipv4Addr, prefix: u8) -> Self {
        Self { address: IpAddr::V4(address), prefix }
    }

    /// The same as a constant.
    pub const fn from_ipv6(address: Ipv6Addr, prefix: u8) -> Self {
        Self { address: IpAddr::V6(address), prefix }
    }

    /// Parses `10.0.0.0/24` or `fd00::/64`.
    pub fn parse(text: &str) -> Result<Self, InvalidSubnet> {
        let invalid = || InvalidSubnet(text.to_owned());
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        match prefix.parse() {
            Ok(prefix) if prefix <= width(address) => Ok(Self { address, prefix }),
            _ => Err(invalid()),
        }
    }

    /// The address, including the bits after the prefix.
    pub fn address(self) -> IpAddr {
        self.address
    }

    /// Length of the prefix.
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    /// The family of its addresses.
    pub fn family(self) -> IpFamily {
        IpFamily::from_address(self.address)
    }

    /// The same subnet, with the bits after the prefix cleared.
    pub fn network(self) -> Self {
        Self { address: from_bits(to_bits(self.address) & self.mask()), prefix: self.prefix }
    }

    /// Number of addresses, including the first and the last.
    pub fn size(self) -> u128 {
        1u128.checked_shl(self.host_bits()).unwrap_or(u128::MAX)
    }

    /// The `n`-th address; `None` after the end.
    pub fn nth(self, n: u128) -> Option<IpAddr> {
        (n < self.size()).then(|| from_bits(to_bits(self.network().address) + n))
    }

    /// The last address. For IPv4 this is the broadcast address.
    pub fn last(self) -> IpAddr {
        from_bits(to_bits(self.address) | !self.mask())
    }

    /// Whether it contains an address.
    pub fn contains(self, address: IpAddr) -> bool {
        IpFamily::from_address(address) == self.family()
            && to_bits(address) & self.mask() == to_bits(self.address) & self.mask()
    }

    /// Whether it has an address in common with another.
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
}
