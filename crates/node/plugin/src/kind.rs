//! Plugin types and their protocol names.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The handshake method for unmanaged plugins.
pub(crate) const ACTIVATE: &str = "Plugin.Activate";

/// A plugin interface. A plugin may implement several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A volume driver.
    Volume,
    /// A network driver.
    Network,
    /// An IPAM driver, which allocates subnets and addresses.
    Ipam,
    /// An authorization plugin, which allows or denies API requests.
    Authorization,
    /// A logging driver, which receives container output.
    Log,
    /// A collector for the node's metrics.
    Metrics,
    /// The controller service of a CSI driver.
    CsiController,
    /// The node service of a CSI driver.
    CsiNode,
}

impl Kind {
    const ALL: [Kind; 8] = [
        Kind::Volume,
        Kind::Network,
        Kind::Ipam,
        Kind::Authorization,
        Kind::Log,
        Kind::Metrics,
        Kind::CsiController,
        Kind::CsiNode,
    ];

    /// Returns the protocol name of this plugin kind, such as `VolumeDriver`. The name appears in activation
    /// responses and in the interface types of managed plugins.
    pub fn capability(self) -> &'static str {
        match self {
            Kind::Volume => "VolumeDriver",
            Kind::Network => "NetworkDriver",
            Kind::Ipam => "IpamDriver",
            Kind::Authorization => "authz",
            Kind::Log => "LogDriver",
            Kind::Metrics => "MetricsCollector",
            Kind::CsiController => "csicontroller",
            Kind::CsiNode => "csinode",
        }
    }

    /// Parses a capability name, ignoring case.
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
            Kind::CsiController => "CSI controller",
            Kind::CsiNode => "CSI node",
        })
    }
}
