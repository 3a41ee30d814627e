//! A node's view of the cluster networks: endpoints, services and the routing mesh.
//!
//! The planner computes this state for each node, and the node's network layer reconciles the kernel with it.
//! Addresses are lists because a network can use IPv4, IPv6 or both, with IPv4 first.
//!
//! Successive states share their unchanged parts in memory, so cloning and comparing them is cheap.

pub mod change;

use crate::id::{NetworkId, NodeId, ServiceId};
use crate::shared::Shared;
pub use crate::subnet::{InvalidSubnet, IpFamily, Subnet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The desired state of the cluster networks on one node. It covers the routing mesh and every network that a
/// local container uses. Each network lists its endpoints on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayState {
    /// ID of this node.
    pub node_id: NodeId,
    /// This node's own tunnel endpoint address.
    pub node_address: IpAddr,
    /// Overlay networks used by this node's containers.
    #[serde(default)]
    pub networks: Vec<Shared<OverlayNetwork>>,
    /// The routing mesh, or `None` if the cluster has no routing mesh.
    #[serde(default)]
    pub ingress: Option<Shared<IngressState>>,
}

/// One overlay network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayNetwork {
    /// Network ID.
    pub id: NetworkId,
    /// Network name.
    pub name: String,
    /// The team that owns the network, unless it is the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// VXLAN network identifier.
    pub vni: u32,
    /// Subnets, one per IP family.
    pub subnets: Vec<Subnet>,
    /// Default gateway addresses, one per subnet. Every node assigns the same addresses to its own bridge for
    /// this network. The addresses have no VXLAN forwarding entries, so packets for the gateway are never
    /// sent to another node. Each container therefore uses the gateway on its own node.
    pub gateways: Vec<IpAddr>,
    /// User-configured MTU. Defaults to the smallest MTU of the nodes minus the tunnel's overhead.
    #[serde(default)]
    pub mtu: Option<u32>,
    /// Whether the network is isolated from external networks.
    #[serde(default)]
    pub internal: bool,
    /// Whether traffic between nodes is sent through WireGuard.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// Whether this is the ingress network, whose containers cannot connect to each other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ingress: bool,
    /// Endpoints on all nodes.
    #[serde(default)]
    pub endpoints: Vec<Shared<OverlayEndpoint>>,
    /// Services attached to the network.
    #[serde(default)]
    pub services: Vec<Shared<ServiceVip>>,
}

/// One container (or task) in an overlay network. Its MAC address is derived from its first address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayEndpoint {
    /// Addresses in the network.
    pub addresses: Vec<IpAddr>,
    /// Tunnel endpoint address of the container's node. In an encrypted network, this is the node's
    /// [`wireguard_address`].
    pub node_address: IpAddr,
    /// DNS names for these addresses (container name, short ID, aliases).
    #[serde(default)]
    pub names: Vec<String>,
    /// For a member of a service with fast failover, whether its node is lost. Connections to it then fail at
    /// once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_lost: Option<bool>,
}

/// A service's virtual IPs and backends on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceVip {
    /// Service ID.
    pub service_id: ServiceId,
    /// Name of the service. `tasks.NAME` resolves to the backends' addresses.
    pub name: String,
    /// Additional DNS names.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Whether only the aliases resolve, because the network is another team's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hides_name: bool,
    /// The service's virtual IP addresses. If the service uses `endpoint_mode: dnsrr`, the list is empty and
    /// the service name resolves directly to the backend addresses.
    pub vips: Vec<IpAddr>,
    /// Addresses of the tasks that accept requests.
    #[serde(default)]
    pub backends: Vec<IpAddr>,
    /// Addresses of draining tasks, which finish in-flight requests but receive no new ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<IpAddr>,
    /// Whether the service scales up from zero on demand. If so, each node's reverse proxy holds incoming
    /// connections until a task is available.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wakes: bool,
}

impl ServiceVip {
    /// Returns the DNS names. Reverse lookups return the first one.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        (!self.hides_name).then_some(&self.name).into_iter().chain(&self.aliases).map(String::as_str)
    }
}

/// The routing mesh: the ports published on every node and the tasks behind them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressState {
    /// VXLAN network identifier reserved for the mesh. No container network uses it.
    pub vni: u32,
    /// Whether mesh traffic is sent through WireGuard.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// The cluster's VXLAN port, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vxlan_port: Option<u16>,
    /// All nodes of the cluster, including this one, sorted by index.
    pub nodes: Vec<Shared<MeshNode>>,
    /// Published ports.
    #[serde(default)]
    pub ports: Vec<IngressPort>,
}

/// One node of the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshNode {
    /// Node ID.
    pub id: NodeId,
    /// The node's name.
    #[serde(default)]
    pub hostname: String,
    /// Node index, from 1 to [`MAX_MESH_NODES`]. It is unique in the cluster and stable while the node is a
    /// member.
    pub index: u16,
    /// Tunnel endpoint address.
    pub address: IpAddr,
    /// MTU of the node's uplink in bytes, if the node reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// The node's WireGuard public key in base64. Empty unless the cluster has an encrypted network.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub public_key: String,
}

/// The highest node index that has mesh addresses.
pub const MAX_MESH_NODES: u16 = (1 << 14) - 2;

/// The highest node index that has addresses in [`MESH_POOL`].
pub const MAX_SMALL_MESH_NODES: u16 = 254;

/// IPv4 pool for the mesh addresses that do not fit into [`MESH_POOL`], because a node index is above
/// [`MAX_SMALL_MESH_NODES`]. Only this reserved range (RFC 1112, section 4) has room for two 14-bit indexes.
/// The addresses never leave the tunnel.
pub const LARGE_MESH_POOL: Subnet = Subnet::from_ipv4(Ipv4Addr::new(240, 0, 0, 0), 4);

/// Returns the address of the node with `index` inside WireGuard. It exists only in a private network
/// namespace, so it cannot conflict with the host's networks.
pub fn wireguard_address(index: u16) -> Ipv4Addr {
    let [high, low] = index.to_be_bytes();
    Ipv4Addr::new(198, 19, high, low)
}

/// IPv4 pool for mesh addresses. It lies in the RFC 2544 benchmarking range, which real hosts do not use.
pub const MESH_POOL: Subnet = Subnet::from_ipv4(Ipv4Addr::new(198, 18, 0, 0), 16);

/// IPv6 pool for mesh addresses: a unique local prefix (RFC 4193) whose global ID spells `gantr`.
pub const MESH_POOL_6: Subnet = Subnet::from_ipv6(Ipv6Addr::new(0xfd67, 0x616e, 0x7472, 0, 0, 0, 0, 0), 48);

impl MeshNode {
    /// Creates a node that reports neither an MTU nor a WireGuard key.
    pub fn new(id: NodeId, hostname: String, index: u16, address: IpAddr) -> Self {
        Self { id, hostname, index, address, mtu: None, public_key: String::new() }
    }

    /// Returns this node's subnet that contains [`Self::entered_at`] for `entry`: a /24 of [`MESH_POOL`], a
    /// /18 of [`LARGE_MESH_POOL`] or a /64 of [`MESH_POOL_6`].
    pub fn prefix(&self, entry: &Self, family: IpFamily) -> Subnet {
        let (pool, prefix, host_bits) = match family {
            IpFamily::V4 if self.index.max(entry.index) <= MAX_SMALL_MESH_NODES => (MESH_POOL, 24, 8),
            IpFamily::V4 => (LARGE_MESH_POOL, 18, 14),
            IpFamily::V6 => (MESH_POOL_6, 64, 64),
        };
        Subnet::new(pool.nth(u128::from(self.index) << host_bits).unwrap_or(pool.address()), prefix)
    }

    /// Returns the destination address for traffic that enters the routing mesh at the node `entry` and is
    /// forwarded to this node. Every pair of nodes has its own address.
    pub fn entered_at(&self, entry: &Self, family: IpFamily) -> IpAddr {
        let prefix = self.prefix(entry, family);
        prefix.nth(entry.index.into()).unwrap_or(prefix.address())
    }

    /// Returns this node's own address in the routing mesh. Other nodes use the address as the next hop in
    /// their routes to this node, and send their probes to it.
    pub fn gateway(&self, family: IpFamily) -> IpAddr {
        self.entered_at(self, family)
    }
}

/// A transport protocol.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Transport {
    /// Parses `tcp`, `udp` or `sctp`. An empty string means TCP.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "" | "tcp" => Some(Self::Tcp),
            "udp" => Some(Self::Udp),
            "sctp" => Some(Self::Sctp),
            _ => None,
        }
    }

    /// Returns the IP protocol number.
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// TCP port on which each node's reverse proxy accepts connections for services that have no tasks. The
/// number is the same as VXLAN's UDP port number, so services are unlikely to publish it.
pub const WAKE_PORT: u16 = crate::ports::WAKE;

/// One published port of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressPort {
    /// Port published on every node.
    pub published: u16,
    /// Transport protocol.
    pub protocol: Transport,
    /// Container port.
    pub target: u16,
    /// Host address to which the port is restricted, or `None` for all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
    /// Tasks that accept requests.
    #[serde(default)]
    pub tasks: Vec<IngressTask>,
    /// Draining tasks, as in [`ServiceVip::leaving`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<IngressTask>,
    /// Whether incoming connections wait for a task to start if the service has no tasks. See
    /// [`ServiceVip::wakes`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wakes: bool,
}

/// One task behind a published port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IngressTask {
    /// ID of the node that runs the task.
    pub node: NodeId,
    /// The container's addresses on the network that provides the container's default gateway. That network
    /// is a bridge network or an overlay network (including `ingress`). Both kinds have a bridge on the
    /// task's node, so the node can always reach these addresses.
    pub addresses: Vec<IpAddr>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pair_of_nodes_has_its_own_mesh_address() {
        use IpFamily::{V4, V6};
        let node = |index| MeshNode::new(NodeId::default(), String::new(), index, [192, 0, 2, 1].into());
        let entered = |at, from, family| node(at).entered_at(&node(from), family).to_string();
        assert_eq!(node(2).prefix(&node(3), V4).to_string(), "198.18.2.0/24");
        assert_eq!(entered(2, 3, V4), "198.18.2.3");
        assert_eq!(entered(254, 1, V4), "198.18.254.1");
        assert_eq!(node(2).gateway(V4), IpAddr::from([198, 18, 2, 2]));
        assert_eq!(node(2).prefix(&node(3), V6).to_string(), "fd67:616e:7472:2::/64");
        assert_eq!(entered(254, 10, V6), "fd67:616e:7472:fe::a");
        assert_eq!(entered(1, 255, V4), "240.0.64.255");
        assert_eq!(entered(255, 1, V4), "240.63.192.1");
        assert_eq!(entered(MAX_MESH_NODES, MAX_MESH_NODES, V4), "255.255.191.254");
        assert_eq!(entered(10_000, 9_999, V6), "fd67:616e:7472:2710::270f");
    }
}
