//! Detection of public IP addresses, used to prevent server-side request forgery (SSRF).

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

/// Returns whether `address` is globally routable and does not belong to this host.
pub fn is_public(address: IpAddr) -> bool {
    // Binding succeeds only for this host's own addresses. Exclude them, because the firewall admits local
    // connections.
    is_global(address) && UdpSocket::bind((address.to_canonical(), 0)).is_err()
}

fn is_global(address: IpAddr) -> bool {
    match address.to_canonical() {
        // RFC 6890: "this network", private, shared (RFC 6598), loopback, link-local, multicast and reserved
        // ranges.
        IpAddr::V4(address) => !matches!(
            address.octets(),
            [0 | 10 | 127 | 224.., ..]
                | [100, 64..128, ..]
                | [169, 254, ..]
                | [172, 16..32, ..]
                | [192, 168, ..]
        ),
        IpAddr::V6(address) => match address.segments() {
            // RFC 6052: a NAT64 gateway forwards to the embedded IPv4 address.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
                is_global(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)).into())
            }
            // RFC 4291: global unicast is 2000::/3.
            [first, ..] => (0x2000..0x4000).contains(&first),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_private_address_is_public() {
        let private = "0.0.0.0 127.0.0.2 10.1.2.3 172.17.0.2 192.168.0.1 169.254.169.254 100.100.100.200 224.0.0.1 \
                       :: ::1 ::ffff:127.0.0.1 fd00::1 fe80::1 64:ff9b::a00:1";
        for address in private.split(' ') {
            assert!(!is_global(address.parse().unwrap()), "{address}");
        }
        for address in ["1.1.1.1", "172.32.0.1", "::ffff:1.1.1.1", "2606:4700::1", "64:ff9b::101:101"] {
            assert!(is_global(address.parse().unwrap()), "{address}");
        }
    }
}
