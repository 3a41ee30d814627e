//! Container ports and their host bindings.

use crate::overlay::Transport;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The error returned for an invalid port specification.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid port specification: {0:?}")]
pub struct InvalidPort(String);

/// A container port, such as `80/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Port {
    /// Port number, 1 to 65535.
    pub number: u16,
    /// Transport protocol.
    pub protocol: Transport,
}

impl FromStr for Port {
    type Err = InvalidPort;

    /// Parses `PORT[/PROTOCOL]`, such as `80/udp`. The protocol defaults to TCP.
    fn from_str(text: &str) -> Result<Self, InvalidPort> {
        let invalid = || InvalidPort(text.to_owned());
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = Transport::parse(protocol).ok_or_else(invalid)?;
        match number.parse() {
            Ok(0) | Err(_) => Err(invalid()),
            Ok(number) => Ok(Self { number, protocol }),
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}

impl TryFrom<String> for Port {
    type Error = InvalidPort;

    fn try_from(text: String) -> Result<Self, InvalidPort> {
        text.parse()
    }
}

impl From<Port> for String {
    fn from(port: Port) -> String {
        port.to_string()
    }
}

/// The host binding requested for a published port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Host address, or `None` for all addresses.
    pub address: Option<IpAddr>,
    /// Range of host ports. The first free port in the range is allocated. If the range is `(0, 0)`, any free
    /// port may be allocated.
    pub ports: (u16, u16),
}

/// The host address to which a published port is bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BoundAddress {
    /// Host address; `0.0.0.0` or `::` means all addresses.
    pub address: IpAddr,
    /// Host port.
    pub port: u16,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_and_written() {
        let port = |text: &str| text.parse::<Port>().map(|port| port.to_string());
        assert_eq!(port("80").unwrap(), "80/tcp");
        assert_eq!(port("53/UDP").unwrap(), "53/udp");
        for bad in ["", "0", "70000", "80/icmp", "http", "80-90/tcp"] {
            assert!(port(bad).is_err(), "{bad}");
        }
    }
}
