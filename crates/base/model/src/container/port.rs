//! Ports of a container, and the host addresses on which they are published.

use crate::overlay::Transport;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The text is not a valid port.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid port specification: {0:?}")]
pub struct InvalidPort(String);

/// A port of a container, in the form `80/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Port {
    /// Number, 1 to 65535.
    pub number: u16,
    /// Protocol.
    pub protocol: Transport,
}

impl FromStr for Port {
    type Err = InvalidPort;

    /// Parses `80/udp`. `80` alone means TCP.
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

/// The requested place of a published port on the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Address of the host; `None`: all addresses.
    pub address: Option<IpAddr>,
    /// Range of ports from which the first free one is taken; `(0, 0)` means any free port.
    pub ports: (u16, u16),
}

/// The actual place of a published port on the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BoundAddress {
    /// Address of the host; `0.0.0.0` or `::` means all.
    pub address: IpAddr,
    /// Port of the host.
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
