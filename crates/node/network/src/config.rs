//! The configuration of the network layer.

use gantry_model::overlay::Subnet;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

/// An address range from which subnets are allocated to networks that do not specify one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressPool {
    /// The range to divide into subnets.
    pub base: Subnet,
    /// Prefix length of each allocated subnet.
    pub size: u8,
}

/// Settings for the default `bridge` network. If the network already exists, it keeps its current subnets,
/// and only the other settings are applied.
#[derive(Debug, Clone)]
pub struct DefaultBridge {
    /// Whether the default `bridge` network is disabled. When disabled, the network behaves like `none` and
    /// has no bridge interface or subnets.
    pub is_off: bool,
    /// Name of the bridge interface.
    pub link: String,
    /// Whether IPv6 is enabled.
    pub ipv6: bool,
    /// The bridge's address and prefix, at most one per address family. Defaults to the first free subnet in
    /// the pools.
    pub addresses: Vec<Subnet>,
    /// The ranges from which container addresses are allocated, at most one per address family.
    pub ranges: Vec<Subnet>,
    /// Bridge driver options.
    pub options: BTreeMap<String, String>,
}

/// How Gantry works with the host's own firewall.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FirewallMode {
    /// Container traffic is allowed, and the firewall's input rules apply to published ports.
    #[default]
    Enforce,
    /// Container traffic is allowed, and published ports are open to all clients, as in Docker.
    Bypass,
    /// The firewall is neither changed nor read. Its forwarding rules decide.
    Unmanaged,
}

/// The bandwidth of the node's network interface, which applies separately to each direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkRate {
    /// The interface name, or `None` for the uplink.
    pub link: Option<String>,
    /// Capacity in bits per second.
    pub rate: u64,
}

/// Configuration of [`crate::Networks`].
#[derive(Debug, Clone)]
pub struct NetworkConfig {
    /// Directory for network records, which persist across reboots.
    pub state_dir: PathBuf,
    /// Directory for runtime state (namespaces, sandboxes and the resolver's socket), ideally on a tmpfs.
    pub run_dir: PathBuf,
    /// This node's address as seen by other nodes. Used to select the uplink, the interface that carries
    /// external traffic.
    pub node_address: Option<IpAddr>,
    /// Settings for the default `bridge` network.
    pub default_bridge: DefaultBridge,
    /// Address pools for networks that do not specify a subnet.
    pub pools: Vec<AddressPool>,
    /// MTU of bridge networks, or `None` to use the uplink's.
    pub mtu: Option<u32>,
    /// The link capacity available for bandwidth guarantees, if configured.
    pub link_rate: Option<LinkRate>,
    /// UDP port for VXLAN traffic, unless the cluster has chosen one.
    pub vxlan_port: u16,
    /// UDP port for connectivity probes, both inside and outside the tunnel.
    pub probe_port: u16,
    /// Name of Gantry's nftables table.
    pub table: String,
    /// Command that starts the resolver process, such as `[/proc/self/exe, resolver]`. `--dir DIR` is
    /// appended. If `None`, containers use the node's DNS servers directly.
    pub resolver: Option<Vec<OsString>>,
    /// The plugins available on this node.
    pub plugins: gantry_plugin::Plugins,
    /// The configuration and plugins for networks of the `cni` driver.
    pub cni: gantry_plugin::cni::Cni,
    /// Command that starts the [`crate::forwarder`] process. If `None`, published ports accept IPv6 clients
    /// only for containers that have an IPv6 address.
    pub forwarder: Option<Vec<OsString>>,
    /// The path of the node's dedicated network namespace, or `None` to use the caller's. A daemon needs one
    /// if it may not modify the host's namespace. The forwarder relays published ports into it.
    pub isolated_netns: Option<PathBuf>,
    /// How to treat the host's own firewall.
    pub host_firewall: FirewallMode,
    /// Whether containers are kept from the metadata services of clouds.
    pub blocks_cloud_metadata: bool,
}

impl NetworkConfig {
    /// Returns the default configuration for the given directories.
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
            vxlan_port: gantry_model::ports::VXLAN,
            probe_port: gantry_model::ports::PROBE,
            table: "gantry".to_owned(),
            resolver: None,
            plugins: gantry_plugin::Plugins::default(),
            cni: gantry_plugin::cni::Cni::default(),
            forwarder: None,
            isolated_netns: None,
            host_firewall: FirewallMode::default(),
            blocks_cloud_metadata: false,
        }
    }
}
