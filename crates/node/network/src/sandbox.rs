//! A sandbox: the network namespace of one container, with its endpoints and published ports.

use crate::ipam::ReservedAddresses;
pub use gantry_model::endpoint::{Endpoint, EndpointAddress};
use gantry_model::id::SandboxId;
use gantry_model::one_or_many;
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
    /// The sandbox's id.
    pub id: SandboxId,
    /// The container's name, for messages and the network's list of containers.
    pub name: String,
    /// Host name.
    pub hostname: String,
    /// Domain name.
    pub domainname: String,
    /// Its networks. Without any, the namespace has only a loopback link (network `none`).
    pub networks: Vec<Attachment>,
    /// Ports to publish.
    pub publish: Vec<PortSpec>,
    /// DNS settings of the container.
    pub dns: DnsSettings,
    /// Additional lines of the hosts file. The address `host-gateway` means the host as seen from the
    /// container.
    pub extra_hosts: Vec<(String, String)>,
    /// Kernel settings below `net.` for the namespace.
    pub sysctls: BTreeMap<String, String>,
    /// What its class says about the network.
    #[serde(skip_serializing_if = "has_no_class")]
    pub rates: NetworkQos,
    /// The user namespace to which it belongs, if that is not the node's. The path counts only while it is created.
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
    /// Name or id of the network.
    pub network: String,
    /// Requested addresses, at most one in each family. For overlay networks these are required: the cluster
    /// has assigned them.
    #[serde(rename = "address", with = "one_or_many")]
    pub addresses: Vec<IpAddr>,
    /// Requested MAC address.
    pub mac: Option<String>,
    /// DNS names besides the container's name and short id: those of `--network-alias`, and of services.
    pub names: Vec<String>,
    /// Names that only this container uses for others in the network: `--link db:database` is `database` →
    /// `db`.
    pub links: BTreeMap<String, String>,
    /// The network with the highest priority gives the default gateway.
    pub priority: i64,
    /// The last addresses of the container, or of its predecessor with the same name. It gets them again if
    /// they are free, because others may have looked them up only once.
    #[serde(with = "one_or_many")]
    pub last: Vec<IpAddr>,
    /// Addresses of the network that others have a claim to.
    #[serde(skip)]
    pub kept: ReservedAddresses,
    /// Additional link-local addresses.
    pub link_local: Vec<IpAddr>,
    /// Name of the interface inside the container; `None`: the next free one.
    pub interface: Option<String>,
    /// Settings of the interface, as [`crate::options::endpoint`] reads them.
    pub sysctls: Vec<(String, String)>,
    /// The user's options, for a plug-in.
    #[serde(skip)]
    pub options: BTreeMap<String, String>,
}

impl Attachment {
    /// What a sandbox remembers of it. The claims of others count only while its addresses are chosen, and there is one for each
    /// container of the network.
    pub(crate) fn recorded(&self) -> Attachment {
        Attachment { kept: ReservedAddresses::default(), ..self.clone() }
    }
}

/// Settings of `--dns`, `--dns-search`, `--dns-option`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsSettings {
    /// Servers to use instead of the node's.
    pub servers: Vec<IpAddr>,
    /// Search domains to use instead of the node's (`.` means none).
    pub search: Vec<String>,
    /// Options to use instead of the node's.
    pub options: Vec<String>,
}

/// A port to publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSpec {
    /// Host address, which also decides the family; `None`: the network's setting, usually all addresses of
    /// both families.
    pub host_ip: Option<IpAddr>,
    /// Range of host ports from which a free one is taken; `(0, 0)` means any free port.
    pub host_ports: (u16, u16),
    /// Port in the container.
    pub container_port: u16,
    /// Protocol.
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
    /// Protocol.
    pub protocol: Transport,
}

/// An existing sandbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    /// The sandbox's id.
    pub id: SandboxId,
    /// File on which the namespace is mounted, for the OCI configuration.
    pub netns: PathBuf,
    /// Its endpoints, one for each network.
    pub endpoints: Vec<Endpoint>,
    /// Published ports.
    pub ports: Vec<BoundPort>,
    /// Content of the container's `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// Content of the container's `/etc/hosts`.
    pub hosts: String,
}
