//! The configuration of the network layer.

use gantry_model::overlay::Subnet;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

/// A range for the subnets of networks that request none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressPool {
    /// The whole range.
    pub base: Subnet,
    /// Length of the prefix of each network.
    pub size: u8,
}

/// Settings of the network `bridge`. They also apply if it already exists, except that it keeps its subnets.
#[derive(Debug, Clone)]
pub struct DefaultBridge {
    /// Whether it connects nothing. It then has the driver of `none`, and gives up its link and its subnets.
    pub is_off: bool,
    /// Name of its link.
    pub link: String,
    /// Whether it has IPv6 addresses, too.
    pub ipv6: bool,
    /// Its own address and prefix, at most one in each family. Otherwise it gets the first free subnet of the pools.
    pub addresses: Vec<Subnet>,
    /// The parts of its subnets from which containers get addresses, at most one in each family.
    pub ranges: Vec<Subnet>,
    /// Options.
    pub options: BTreeMap<String, String>,
}

/// A node that has a network namespace of its own, because its daemon may not change the host's.
#[derive(Debug, Clone)]
pub struct IsolatedNetns {
    /// The path of the namespace.
    pub netns: PathBuf,
    /// Command that starts the process which brings published ports there ([`crate::forwarder`]).
    pub forwarder: Vec<OsString>,
}

/// What the node's link carries in each direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkRate {
    /// Its name; `None`: the uplink.
    pub link: Option<String>,
    /// Bits in a second.
    pub rate: u64,
}

/// Configuration of [`crate::Networks`].
#[derive(Debug, Clone)]
pub struct NetworkConfig {
    /// Folder for the networks, which survive a restart of the machine.
    pub state_dir: PathBuf,
    /// Folder for the rest, best on a tmpfs: namespaces, sandboxes, the resolver's socket.
    pub run_dir: PathBuf,
    /// The address at which other nodes reach this one. It determines the uplink.
    pub node_address: Option<IpAddr>,
    /// The network `bridge`.
    pub default_bridge: DefaultBridge,
    /// Pools for networks that request no subnet.
    pub pools: Vec<AddressPool>,
    /// MTU of bridge networks; `None`: that of the uplink.
    pub mtu: Option<u32>,
    /// The link of which parts can be promised.
    pub link_rate: Option<LinkRate>,
    /// UDP port of VXLAN.
    pub vxlan_port: u16,
    /// UDP port of the control probes outside the tunnel, and of the probes inside.
    pub probe_port: u16,
    /// Name of our nftables table.
    pub table: String,
    /// Command that starts the resolver process (`--dir DIR` is appended), such as
    /// `[/proc/self/exe, resolver]`; `None`: containers get the node's DNS servers only.
    pub resolver: Option<Vec<OsString>>,
    /// The plug-ins of the node.
    pub plugins: gantry_plugin::Plugins,
    /// `None`: the node's namespace is that of the caller.
    pub isolated_netns: Option<IsolatedNetns>,
}

impl NetworkConfig {
    /// The default settings with these two folders.
    pub fn new(state_dir: impl Into<PathBuf>, run_dir: impl Into<PathBuf>) -> Self {
        let pool =
            |second, size| AddressPool { base: Subnet::new(Ipv4Addr::new(172, second, 0, 0), 16), size };
        let mut pools: Vec<AddressPool> = (17..=31).map(|second| pool(second, 16)).collect();
        pools.push(AddressPool { base: Subnet::new(Ipv4Addr::new(192, 168, 0, 0), 16), size: 20 });
        Self {
            state_dir: state_dir.into(),
            run_dir: run_dir.into(),
            node_address: None,
            default_bridge: DefaultBridge {
                is_off: false,
                link: "gantry0".to_owned(),
                ipv6: false,
                addresses: Vec::new(),
                ranges: Vec::new(),
                options: BTreeMap::new(),
            },
            pools,
            mtu: None,
            link_rate: None,
            vxlan_port: 4789,
            probe_port: 7946,
            table: "gantry".to_owned(),
            resolver: None,
            plugins: gantry_plugin::Plugins::default(),
            isolated_netns: None,
        }
    }
}
