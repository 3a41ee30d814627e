//! A sandbox: the network namespace of one container, with its endpoints and published ports.

use crate::ipam::ReservedAddresses;
pub use gantry_model::endpoint::{Endpoint, EndpointAddress};
use gantry_model::id::SandboxId;
use gantry_model::overlay::Transport;
use gantry_model::qos_class::NetworkQos;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

/// The desired network configuration of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SandboxSpec {
    /// The sandbox ID.
    pub id: SandboxId,
    /// The container's name, shown in error messages and in the network's container list.
    pub name: String,
    /// The container's hostname. If empty, the short ID is used.
    pub hostname: String,
    /// The container's domain name, or empty for none.
    pub domainname: String,
    /// The networks to connect to. If empty, the namespace only has a loopback interface, as with network
    /// `none`.
    pub networks: Vec<Attachment>,
    /// Ports to publish.
    pub publish: Vec<PortSpec>,
    /// DNS settings of the container.
    pub dns: DnsSettings,
    /// Extra `/etc/hosts` entries, as name and address. The address `host-gateway` stands for the host as
    /// seen from the container.
    pub extra_hosts: Vec<(String, String)>,
    /// The `net.*` sysctls to set in the namespace.
    pub sysctls: BTreeMap<String, String>,
    /// Bandwidth settings from the container's QoS class.
    #[serde(skip_serializing_if = "has_no_class")]
    pub rates: NetworkQos,
    /// Path of the user namespace that owns the network namespace, or `None` to use the node's user
    /// namespace. Only used during creation.
    #[serde(skip)]
    pub owner: Option<PathBuf>,
}

fn has_no_class(rates: &NetworkQos) -> bool {
    *rates == NetworkQos::default()
}

/// The request to connect a container to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// Name or ID of the network.
    pub network: String,
    /// Requested addresses, at most one per address family. Required for overlay networks, where the cluster
    /// assigns them.
    pub addresses: Vec<IpAddr>,
    /// Requested MAC address.
    pub mac: Option<String>,
    /// DNS names in addition to the container's name and short ID, from `--network-alias` and services.
    pub names: Vec<String>,
    /// The container's team, which decides the suffix of its DNS names. `None` for no suffix.
    pub team: Option<String>,
    /// Link aliases visible only to this container. `--link db:database` maps `database` to `db`.
    pub links: BTreeMap<String, String>,
    /// Gateway priority. The network with the highest value provides the default route.
    pub priority: i64,
    /// Addresses last used by a container with this name. Reused if free, because clients may have cached
    /// them.
    pub last: Vec<IpAddr>,
    /// Addresses on the network that are reserved for other containers.
    #[serde(skip)]
    pub kept: ReservedAddresses,
    /// Additional link-local addresses.
    pub link_local: Vec<IpAddr>,
    /// Interface name inside the container, or `None` for the next free name.
    pub interface: Option<String>,
    /// Interface sysctls, as parsed by [`crate::options::endpoint`].
    pub sysctls: Vec<(String, String)>,
    /// User-supplied driver options, passed to network plugins.
    #[serde(skip)]
    pub options: BTreeMap<String, String>,
}

impl Attachment {
    /// Returns a copy of this attachment to store in the sandbox record. The copy omits the list of reserved
    /// addresses (`kept`). That list is needed only during allocation, and it grows with the number of
    /// containers.
    pub(crate) fn recorded(&self) -> Attachment {
        Attachment { kept: ReservedAddresses::default(), ..self.clone() }
    }
}

/// A container's DNS overrides, from `--dns`, `--dns-search` and `--dns-option`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsSettings {
    /// DNS servers that replace the servers in the node's `resolv.conf`.
    pub servers: Vec<IpAddr>,
    /// Search domains to use instead of the node's (`.` means none).
    pub search: Vec<String>,
    /// Resolver options that replace the options in the node's `resolv.conf`.
    pub options: Vec<String>,
}

/// A port to publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSpec {
    /// The host IP, which also selects the address family. `None` uses the network's default, usually all
    /// IPv4 and IPv6 addresses.
    pub host_ip: Option<IpAddr>,
    /// Inclusive range of host ports to choose from. `(0, 0)` means any free port.
    pub host_ports: (u16, u16),
    /// Port in the container.
    pub container_port: u16,
    /// The transport protocol.
    pub protocol: Transport,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundPort {
    /// Host address. `0.0.0.0` and `::` mean all addresses of the family.
    pub host_ip: IpAddr,
    /// Host port.
    pub host_port: u16,
    /// Port in the container.
    pub container_port: u16,
    /// The transport protocol.
    pub protocol: Transport,
}

/// An existing sandbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    /// The sandbox ID.
    pub id: SandboxId,
    /// Path of the bind-mounted network namespace, for the OCI runtime spec.
    pub netns: PathBuf,
    /// The sandbox's endpoints, one per network.
    pub endpoints: Vec<Endpoint>,
    /// Published ports.
    pub ports: Vec<BoundPort>,
    /// Content of the container's `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// Content of the container's `/etc/hosts`.
    pub hosts: String,
}
