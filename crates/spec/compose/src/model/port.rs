//! Published ports.

use crate::model::field::record;
use crate::model::text::{Text, string_enum};
use std::fmt;

string_enum! {
    /// Publish mode of a port in a cluster.
    PortMode {
        /// Published on every node through the routing mesh.
        Ingress = "ingress",
        /// Published only on nodes that run a task.
        Host = "host",
    }
}

string_enum! {
    /// The protocol of a port.
    Protocol {
        /// TCP.
        Tcp = "tcp",
        /// UDP.
        Udp = "udp",
        /// SCTP.
        Sctp = "sctp",
    }
}

record! {
    /// A mapping from a host port to a container port.
    Port {
        /// Human-readable name.
        name: String = "name",
        /// Publish mode.
        mode: Option<PortMode> = "mode",
        /// Host address to bind. Empty means all addresses.
        host_ip: String = "host_ip",
        /// The port in the container.
        target: u16 = "target",
        /// Host port or range. `None` selects a free port.
        published: Option<Ports> = "published",
        /// Transport protocol.
        protocol: Option<Protocol> = "protocol",
        /// Application protocol hint, such as `http`.
        app_protocol: String = "app_protocol",
    }
}

/// A single port, or a range to allocate a port from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// First port of the range.
    pub first: u16,
    /// Last port of the range, inclusive.
    pub last: u16,
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { self.first.fmt(f) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

impl Text for Ports {
    const EXPECTED: &'static str = "a port or a range such as 8000-8010";

    fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let (first, last) = (first.parse().ok()?, last.parse().ok()?);
        (first <= last).then_some(Ports { first, last })
    }
}
