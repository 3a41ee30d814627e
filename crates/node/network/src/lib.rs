//! Container networking for one node: bridges, overlay networks, published ports, DNS and load balancing.
//!
//! [`Networks`] is the entry point. It reconciles the kernel with two sources of desired state: the networks
//! and sandboxes that clients requested (persisted by [`store`]), and the cluster's
//! [`gantry_model::overlay::OverlayState`]. A [`Sandbox`] is a container's network namespace with its
//! endpoints and published ports.
//!
//! # Modules
//!
//! - [`networks`]: shared state, crash recovery, and coordination of the other modules.
//! - [`local`], [`drivers`], [`plugin`]: local networks and their drivers.
//! - [`attach`], `endpoint`: sandbox lifecycle and endpoint planning.
//! - [`definition`], [`settings`], [`options`], [`ipam`], [`firewall`], [`etc_files`], [`overlay::plan`],
//!   [`overlay::vip`]: validation and planning, with no I/O.
//! - [`host`], `conntrack`, `ports`, [`store`]: netlink operations, host port reservations and state files.
//! - [`overlay`], [`overlay::mesh`]: overlay networks and the routing mesh.
//! - `shaping`: bandwidth guarantees and limits.
//! - `host_firewall`: coexistence with ufw, firewalld and other firewalls.
//! - `wireguard`: the tunnel for encrypted overlay networks.
//! - [`probe`], [`diagnostics`]: tunnel connectivity probes, and the traffic tests of `gantry doctor`.
//! - [`dns`], [`resolver`], [`forwarder`]: DNS and port forwarding, in processes that outlive the daemon.
//!
//! # Invariants
//!
//! Sandboxes are recorded before the kernel is modified, so the daemon can recover from a crash at any point.
//! Background threads supervise the helper processes, repair changes made by other software, and probe other
//! nodes. They exit when the last `Arc<Networks>` is dropped. The only external programs are wireguard-go and
//! CNI plugins. The only host sysctls changed are `net.ipv4.ip_forward` and, once a network needs IPv6, those
//! described in [`host::Host::forward_ipv6`].
//!
//! # Examples
//!
//! ```
//! use gantry_network::DnsSettings;
//! use gantry_network::etc_files::{ResolvConf, own_resolv_conf};
//!
//! let node = ResolvConf::parse("nameserver 192.0.2.53\nsearch example.org\n");
//! let container = own_resolv_conf(&node, &DnsSettings::default());
//! assert!(container.contains("nameserver 127.0.0.11\nsearch example.org\n"));
//! ```

pub mod attach;
pub mod config;
mod conntrack;
pub mod definition;
pub mod diagnostics;
pub mod dns;
pub mod drivers;
mod echo;
mod endpoint;
pub mod error;
pub mod etc_files;
pub mod firewall;
pub mod forwarder;
pub mod host;
mod host_firewall;
mod id;
pub mod ipam;
mod load_balance;
pub mod local;
mod locks;
pub mod networks;
pub mod options;
pub mod overlay;
pub mod plugin;
mod ports;
pub mod probe;
pub mod resolver;
pub mod sandbox;
pub mod settings;
mod shaping;
pub mod store;
mod wireguard;

pub use config::{AddressPool, DefaultBridge, FirewallMode, LinkRate, NetworkConfig};
pub use drivers::sublinks::parent_of;
pub use error::{ErrorKind, NetworkError};
pub use ipam::ReservedAddresses;
pub use local::Member;
pub use networks::Networks;
pub use plugin::needs_plugin;
pub use probe::{Direction, PathReport, PathState};
pub use sandbox::{Attachment, BoundPort, DnsSettings, Endpoint, PortSpec, Sandbox, SandboxSpec};

pub(crate) use gantry_model::error::chain;
