//! A node's data about the cluster's networks: members, services and the routing mesh.
//!
//! The planner creates it for each node, and the node's network layer makes the kernel match it. Addresses
//! are in lists, because a network can have IPv4 addresses, IPv6 addresses, or both. Then IPv4 comes first.
//!
//! Unchanged parts of successive states are the same object in memory. So a copy costs little, and a
//! comparison next to nothing.

pub mod change;

use crate::id::{NetworkId, NodeId, ServiceId};
use crate::one_or_many;
use crate::shared::Shared;
pub use crate::subnet::{InvalidSubnet, IpFamily, Subnet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Everything that one node needs to know about cluster networks: the networks of its own containers, with
/// their members on all nodes, and the routing mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayState {
    /// This node.
    pub node_id: NodeId,
    /// This node's own tunnel endpoint address.
    pub node_address: IpAddr,
    /// Networks.
    #[serde(default)]
    pub networks: Vec<Shared<OverlayNetwork>>,
    /// The routing mesh; `None` while the cluster has none.
    #[serde(default)]
    pub ingress: Option<Shared<IngressState>>,
}

/// One overlay network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayNetwork {
    /// Id.
    pub id: NetworkId,
    /// Name.
    pub name: String,
    /// VXLAN network identifier.
    pub vni: u32,
    /// Its subnets, one in each family.
    #[serde(rename = "subnet", with = "one_or_many")]
    pub subnets: Vec<Subnet>,
    /// The default gateways of its containers, one in each subnet. Every node's bridge for this network has
    /// the same addresses. They answer only on their own node, because no tunnel entry leads to them.
    #[serde(rename = "gateway", with = "one_or_many")]
    pub gateways: Vec<IpAddr>,
    /// MTU, if the user set one. The default is the underlay's minus 50.
    #[serde(default)]
    pub mtu: Option<u32>,
    /// Whether it has no connection to the outside.
    #[serde(default)]
    pub internal: bool,
    /// All members, on all nodes.
    #[serde(default)]
    pub endpoints: Vec<Shared<OverlayEndpoint>>,
    /// Services.
    #[serde(default)]
    pub services: Vec<Shared<ServiceVip>>,
}

/// One container (or task) in an overlay network. Its MAC address is derived from its first address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayEndpoint {
    /// Addresses in the network.
    #[serde(rename = "address", with = "one_or_many")]
    pub addresses: Vec<IpAddr>,
    /// Tunnel endpoint address of its node.
    pub node_address: IpAddr,
    /// DNS names for these addresses (container name, short id, aliases).
    #[serde(default)]
    pub names: Vec<String>,
}

/// A service in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceVip {
    /// Id of the service.
    pub service_id: ServiceId,
    /// Name of the service. `tasks.NAME` resolves to the backends' addresses.
    pub name: String,
    /// More names.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Virtual addresses. There are none with `endpoint_mode: dnsrr`, where the name resolves to the
    /// backends.
    #[serde(rename = "vip", with = "one_or_many")]
    pub vips: Vec<IpAddr>,
    /// Addresses of the tasks that accept requests.
    #[serde(default)]
    pub backends: Vec<IpAddr>,
    /// Addresses of the tasks that were told to stop but still run. They get no new requests, and finish the
    /// open ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<IpAddr>,
    /// Whether connections wait for a task while there is none. Each node's router takes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wakes: bool,
}

/// The routing mesh: the ports that every node answers on, and the addresses of their tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressState {
    /// VXLAN network identifier of the mesh. No network with containers has it.
    pub vni: u32,
    /// All nodes of the cluster, including this one.
    pub nodes: Vec<MeshNode>,
    /// Published ports.
    #[serde(default)]
    pub ports: Vec<IngressPort>,
}

/// One node of the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshNode {
    /// Id of the node.
    pub id: NodeId,
    /// Host name, for messages.
    #[serde(default)]
    pub hostname: String,
    /// Number of the node, 1 to 254. It is unique in the cluster, and does not change while the node belongs
    /// to it.
    pub index: u16,
    /// Tunnel endpoint address.
    pub address: IpAddr,
}

/// The network for mesh addresses: the benchmark range of RFC 2544, which no real host uses.
pub const MESH_POOL: Subnet = Subnet::from_ipv4(Ipv4Addr::new(198, 18, 0, 0), 16);

/// The same for IPv6: a unique local network (RFC 4193) whose global id spells `gantr`.
pub const MESH_POOL_6: Subnet = Subnet::from_ipv6(Ipv6Addr::new(0xfd67, 0x616e, 0x7472, 0, 0, 0, 0, 0), 48);

impl MeshNode {
    /// The node's mesh addresses in the pool's family. Address *i* of this network means "this node, entered
    /// at node *i*".
    pub fn prefix(&self, pool: Subnet) -> Subnet {
        let (prefix, host_bits) = match pool.family() {
            IpFamily::V4 => (24, 8),
            IpFamily::V6 => (64, 64),
        };
        let first = pool.nth(u128::from(self.index.min(255)) << host_bits);
        Subnet::new(first.unwrap_or(pool.address()), prefix)
    }

    /// The mesh address at which entry node `entry` reaches this node.
    pub fn entered_at(&self, entry: &Self, pool: Subnet) -> IpAddr {
        self.prefix(pool).nth(u128::from(entry.index.min(255))).unwrap_or(pool.address())
    }

    /// The node's own address in the mesh. It is the next hop of routes to the node, and the target of
    /// probes.
    pub fn gateway(&self, pool: Subnet) -> IpAddr {
        self.entered_at(self, pool)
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
    /// Parses `tcp`, `udp` or `sctp`. The empty text means TCP.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "" | "tcp" => Some(Self::Tcp),
            "udp" => Some(Self::Udp),
            "sctp" => Some(Self::Sctp),
            _ => None,
        }
    }

    /// Protocol number in the IP header.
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

/// The TCP port at which each node's router takes connections to services without a task. VXLAN has the same number for
/// UDP, so no service publishes it.
pub const WAKE_PORT: u16 = 4789;

/// One published port of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressPort {
    /// Port on every node.
    pub published: u16,
    /// Protocol.
    pub protocol: Transport,
    /// Port of the container.
    pub target: u16,
    /// The only address of a node at which it answers; `None` means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
    /// Tasks that accept requests.
    #[serde(default)]
    pub tasks: Vec<IngressTask>,
    /// Tasks that were told to stop but still run, as in [`ServiceVip::leaving`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<IngressTask>,
    /// Whether connections wait for a task while there is none, as in [`ServiceVip::wakes`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wakes: bool,
}

/// One task behind a published port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IngressTask {
    /// Id of its node.
    pub node: NodeId,
    /// Addresses at which that node reaches its container through one of its bridges. They belong to an
    /// overlay network (possibly `ingress`) or bridge network that gives the container its default gateway.
    #[serde(rename = "address", with = "one_or_many")]
    pub addresses: Vec<IpAddr>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pair_of_nodes_has_its_own_mesh_address() {
        let node = |index| MeshNode {
            id: NodeId::default(),
            hostname: String::new(),
            index,
            address: IpAddr::from([192, 0, 2, 1]),
        };
        let entered = |at, from, pool| node(at).entered_at(&node(from), pool).to_string();
        assert_eq!(node(2).prefix(MESH_POOL).to_string(), "198.18.2.0/24");
        assert_eq!(entered(2, 3, MESH_POOL), "198.18.2.3");
        assert_eq!(entered(254, 1, MESH_POOL), "198.18.254.1");
        assert_eq!(node(2).gateway(MESH_POOL), IpAddr::from([198, 18, 2, 2]));
        assert_eq!(node(2).prefix(MESH_POOL_6).to_string(), "fd67:616e:7472:2::/64");
        assert_eq!(entered(254, 10, MESH_POOL_6), "fd67:616e:7472:fe::a");
    }

    /// The files on a node's disk and its assignment outlive the program that wrote them.
    #[test]
    fn one_address_of_each_thing_is_written_as_it_always_was() {
        let old = serde_json::json!({
            "id": "net1", "name": "my", "vni": 4097, "subnet": "10.0.1.0/24", "gateway": "10.0.1.1",
            "endpoints": [{"address": "10.0.1.5", "node_address": "192.0.2.1"}],
            "services": [
                {"service_id": "s1", "name": "web", "vip": "10.0.1.2", "backends": ["10.0.1.5"]},
                {"service_id": "s2", "name": "db", "vip": null},
            ],
        });
        let read: OverlayNetwork = serde_json::from_value(old).expect("the old form");
        assert_eq!(read.subnets, [Subnet::parse("10.0.1.0/24").expect("a subnet")]);
        assert_eq!(read.gateways, [IpAddr::from([10, 0, 1, 1])]);
        assert_eq!(read.endpoints[0].addresses, [IpAddr::from([10, 0, 1, 5])]);
        assert_eq!((read.services[0].vips.len(), read.services[1].vips.len()), (1, 0));
        let written = serde_json::to_value(&read).expect("json");
        assert_eq!((&written["subnet"], &written["gateway"]), (&"10.0.1.0/24".into(), &"10.0.1.1".into()));
        assert_eq!(written["endpoints"][0]["address"], "10.0.1.5");
        assert!(written["services"][1]["vip"].is_null());
        let mut both = read;
        both.subnets.push(Subnet::parse("fd00::/64").expect("a subnet"));
        let written = serde_json::to_value(&both).expect("json");
        assert_eq!(written["subnet"], serde_json::json!(["10.0.1.0/24", "fd00::/64"]));
        assert_eq!(serde_json::from_value::<OverlayNetwork>(written).expect("a list"), both);
    }
}
