//! Parses the PROXY protocol header, with which a load balancer passes on the client's address. See
//! <https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt>.

use std::net::{IpAddr, SocketAddr};

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Maximum length of a version 1 header, including the CRLF (section 2.1).
const MAX_V1_LEN: usize = 107;
/// Length of the fixed part of a version 2 header (section 2.2).
const V2_PREFIX_LEN: usize = 16;
/// Maximum length of a header. The format allows 64 KiB, but senders must fit it into one TCP segment.
pub const MAX_HEADER_LEN: usize = 4096;

/// What the first bytes of a connection hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parsed {
    /// A complete header.
    Header {
        /// The client's address. `None` for a health check of the proxy, or a protocol other than TCP.
        source: Option<SocketAddr>,
        /// The length of the header in bytes.
        len: usize,
    },
    /// More bytes are needed. Never returned for [`MAX_HEADER_LEN`] bytes or more.
    Incomplete,
    /// Application data without a header.
    Absent,
}

/// A header that has a valid signature but cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The header exceeds the limit for its version.
    #[error("the PROXY protocol header is too long")]
    TooLong,
    /// A field is missing or invalid.
    #[error("the PROXY protocol header is malformed")]
    Malformed,
}

/// Parses a version 1 or version 2 header at the start of `bytes`.
///
/// # Errors
///
/// Fails if `bytes` starts with a signature that is not followed by a valid header.
pub fn parse(bytes: &[u8]) -> Result<Parsed, ParseError> {
    if bytes.starts_with(V1_SIGNATURE) {
        parse_v1(bytes)
    } else if bytes.starts_with(V2_SIGNATURE) {
        parse_v2(bytes)
    } else if V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
        Ok(Parsed::Incomplete)
    } else {
        Ok(Parsed::Absent)
    }
}

fn parse_v1(bytes: &[u8]) -> Result<Parsed, ParseError> {
    let Some(end) = bytes.iter().take(MAX_V1_LEN).position(|byte| *byte == b'\n') else {
        return if bytes.len() < MAX_V1_LEN { Ok(Parsed::Incomplete) } else { Err(ParseError::TooLong) };
    };
    let line = std::str::from_utf8(&bytes[..end]).ok().and_then(|line| line.strip_suffix('\r'));
    let fields: Vec<&str> = line.ok_or(ParseError::Malformed)?.split(' ').collect();
    let source = match fields[..] {
        [_, "UNKNOWN", ..] => None,
        [_, family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let address = |ip: &str, port: &str| {
                let ip = ip.parse::<IpAddr>().ok().filter(|ip| ip.is_ipv4() == (family == "TCP4"))?;
                let port = port.parse().ok().filter(|_| !port.starts_with('+'))?;
                Some(SocketAddr::new(ip.to_canonical(), port))
            };
            let source = address(destination, destination_port).and(address(source, source_port));
            Some(source.ok_or(ParseError::Malformed)?)
        }
        _ => return Err(ParseError::Malformed),
    };
    Ok(Parsed::Header { source, len: end + 1 })
}

fn parse_v2(bytes: &[u8]) -> Result<Parsed, ParseError> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const TCP4: u8 = 0x11;
    const TCP6: u8 = 0x21;
    let Some(&[.., command, protocol, high, low]) = bytes.first_chunk::<V2_PREFIX_LEN>() else {
        return Ok(Parsed::Incomplete);
    };
    let len = V2_PREFIX_LEN + usize::from(u16::from_be_bytes([high, low]));
    if len > MAX_HEADER_LEN {
        return Err(ParseError::TooLong);
    }
    let Some(payload) = bytes.get(V2_PREFIX_LEN..len) else { return Ok(Parsed::Incomplete) };
    let source = match (command, protocol) {
        (PROXY, TCP4) => Some(v2_source::<4>(payload).ok_or(ParseError::Malformed)?),
        (PROXY, TCP6) => Some(v2_source::<16>(payload).ok_or(ParseError::Malformed)?),
        // The unspecified protocol, UDP and Unix sockets.
        (LOCAL, _) | (PROXY, 0x00 | 0x12 | 0x22 | 0x31 | 0x32) => None,
        _ => return Err(ParseError::Malformed),
    };
    Ok(Parsed::Header { source, len })
}

/// Reads the source from two addresses of `N` bytes and two ports. Ignores the extensions (TLVs) after them.
fn v2_source<const N: usize>(payload: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; N]>,
{
    let ip = IpAddr::from(*payload.first_chunk::<N>()?);
    let [high, low, _, _] = *payload.get(2 * N..)?.first_chunk::<4>()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes([high, low])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v2(rest: &[u8]) -> Vec<u8> {
        [V2_SIGNATURE, rest].concat()
    }

    #[test]
    fn a_header_is_incomplete_until_its_last_byte() {
        let ipv6: SocketAddr = "[fd00::7]:5".parse().unwrap();
        for (header, source) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 5 80\r\n".to_vec(), "192.0.2.7:5"),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 5 80\r\n".to_vec(), "192.0.2.7:5"),
            (b"PROXY UNKNOWN anything\r\n".to_vec(), ""),
            (v2(&[0x21, 0x11, 0, 15, 192, 0, 2, 7, 10, 0, 0, 1, 0, 5, 0, 80, 4, 0, 0]), "192.0.2.7:5"),
            (gantry_model::proxy_protocol::encode(ipv6, ipv6), "[fd00::7]:5"),
            (v2(&[0x20, 0, 0, 0]), ""),
        ] {
            let expected = Parsed::Header { source: source.parse().ok(), len: header.len() };
            assert_eq!(parse(&[&header[..], b"GET /"].concat()), Ok(expected));
            assert!((0..header.len()).all(|end| parse(&header[..end]) == Ok(Parsed::Incomplete)));
        }
        assert_eq!(parse(b"PROPFIND /"), Ok(Parsed::Absent));
    }

    #[test]
    fn invalid_headers_are_rejected() {
        for header in [
            b"PROXY TCP4 ::1 ::1 5 80\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 5 65536\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 5 80\n".to_vec(),
            v2(&[0x21, 0x11, 0, 4, 192, 0, 2, 7]),
            v2(&[0x31, 0, 0, 0]),
        ] {
            assert_eq!(parse(&header), Err(ParseError::Malformed), "{header:?}");
        }
        assert_eq!(parse(&V1_SIGNATURE.repeat(20)), Err(ParseError::TooLong));
        assert_eq!(parse(&v2(&[0x21, 0x11, 255, 255])), Err(ParseError::TooLong));
    }
}
