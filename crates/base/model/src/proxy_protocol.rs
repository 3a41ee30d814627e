//! PROXY protocol version 2 headers, which convey the client address of a proxied TCP connection.

use crate::subnet::to_bits;
use std::net::{IpAddr, SocketAddr};

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// The header's version and command byte: protocol version 2, command `PROXY`.
const PROXY: u8 = 0x21;
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;
/// Header length for IPv4.
const MIN_HEADER_LEN: usize = 16 + 12;
/// Maximum header length, which is the length for IPv6.
pub const MAX_HEADER_LEN: usize = 16 + 36;

/// Encodes the header for a connection from `client` to `server`.
pub fn encode(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let ports = [client.port().to_be_bytes(), server.port().to_be_bytes()].concat();
    let (kind, addresses) = match (client.ip().to_canonical(), server.ip().to_canonical()) {
        (IpAddr::V4(client), IpAddr::V4(server)) => (TCP4, [client.octets(), server.octets()].concat()),
        (client, server) => (TCP6, [client, server].map(|ip| to_bits(ip).to_be_bytes()).concat()),
    };
    let length = u16::try_from(addresses.len() + ports.len()).unwrap_or_default().to_be_bytes();
    [&SIGNATURE[..], &[PROXY, kind], &length, &addresses, &ports].concat()
}

/// The result of checking the first bytes of a connection for a PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParsedHeader {
    /// A complete header: the client address and the header length.
    Client(IpAddr, usize),
    /// More bytes are needed.
    Unknown,
    /// Application data rather than a PROXY header.
    Other,
}

/// Parses a PROXY header from the first bytes of a connection.
pub fn read(bytes: &[u8]) -> ParsedHeader {
    let seen = bytes.len().min(SIGNATURE.len());
    if bytes[..seen] != SIGNATURE[..seen] {
        return ParsedHeader::Other;
    }
    match bytes.get(12..14) {
        None => ParsedHeader::Unknown,
        Some([PROXY, TCP4]) => client::<4>(bytes, MIN_HEADER_LEN),
        Some([PROXY, TCP6]) => client::<16>(bytes, MAX_HEADER_LEN),
        Some(_) => ParsedHeader::Other,
    }
}

/// Extracts the client address from a PROXY header that is `length` bytes long. The client address is the
/// first address in the header.
fn client<const N: usize>(bytes: &[u8], length: usize) -> ParsedHeader
where
    IpAddr: From<[u8; N]>,
{
    let ip = bytes.get(16..length).and_then(|addresses| addresses.first_chunk::<N>());
    ip.map_or(ParsedHeader::Unknown, |ip| ParsedHeader::Client(IpAddr::from(*ip).to_canonical(), length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_is_known_again() {
        for (client, server) in [("192.0.2.7:5000", "10.0.0.1:80"), ("[fd00::7]:5000", "[fd00::1]:80")] {
            let (client, server): (SocketAddr, SocketAddr) =
                (client.parse().unwrap(), server.parse().unwrap());
            let bytes = encode(client, server);
            assert_eq!(read(&bytes), ParsedHeader::Client(client.ip(), bytes.len()));
            for end in 0..bytes.len() {
                assert_eq!(read(&bytes[..end]), ParsedHeader::Unknown, "{end}");
            }
        }
        assert_eq!(read(b"GET / HTTP/1.1"), ParsedHeader::Other);
        assert_eq!(read(b"\r\n\r\n\0\r\nQUIT\n\x20\x00\0\0"), ParsedHeader::Other);
    }
}
