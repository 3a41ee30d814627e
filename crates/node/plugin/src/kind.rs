//! The kinds of plug-ins, with their names in the protocol.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The first call to a plug-in that was found in a folder.
pub(crate) const ACTIVATE: &str = "Plugin.Activate";

/// What a plug-in does. One plug-in may be of several kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// It keeps volumes.
    Volume,
    /// It connects containers.
    Network,
    /// It hands out subnets and addresses.
    Ipam,
    /// It allows or denies requests to the API.
    Authorization,
    /// It takes the output of containers.
    Log,
    /// It reads the node's figures.
    Metrics,
}

impl Kind {
    const ALL: [Kind; 6] =
        [Kind::Volume, Kind::Network, Kind::Ipam, Kind::Authorization, Kind::Log, Kind::Metrics];

    /// The word in the answer to an activation, and in the types of a managed plug-in.
    pub fn capability(self) -> &'static str {
        match self {
            Kind::Volume => "VolumeDriver",
            Kind::Network => "NetworkDriver",
            Kind::Ipam => "IpamDriver",
            Kind::Authorization => "authz",
            Kind::Log => "LogDriver",
            Kind::Metrics => "MetricsCollector",
        }
    }

    /// The kind with this capability, in any case.
    pub fn from_capability(capability: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.capability().eq_ignore_ascii_case(capability))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Volume => "volume",
            Kind::Network => "network",
            Kind::Ipam => "IPAM",
            Kind::Authorization => "authorization",
            Kind::Log => "log",
            Kind::Metrics => "metrics",
        })
    }
}
