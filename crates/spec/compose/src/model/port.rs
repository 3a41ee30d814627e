//! A port that a service publishes.

use crate::model::field::record;
use crate::model::text::{Text, string_enum};
use std::fmt;

string_enum! {
    /// Who answers at a published port of a cluster.
    PortMode {
        /// Every node.
        Ingress = "ingress",
        /// Only nodes on which the service runs.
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
    /// A port of a container, and where the host offers it.
    Port {
        /// A name for people.
        name: String = "name",
        /// Who answers in a cluster.
        mode: Option<PortMode> = "mode",
        /// The host's address; all if empty.
        host_ip: String = "host_ip",
        /// The port in the container.
        target: u16 = "target",
        /// The host's port; any free one if there is none.
        published: Option<Ports> = "published",
        /// The protocol.
        protocol: Option<Protocol> = "protocol",
        /// The protocol above it, such as `http`; a hint for tools.
        app_protocol: String = "app_protocol",
    }
}

/// A port, or a range from which one is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// The first port.
    pub first: u16,
    /// The last port.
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
