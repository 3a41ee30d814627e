//! The networks of one node: bridges, overlay networks, published ports, names, balancing.
//!
//! [`Networks`] is the entry point. It separates three things: what clients requested (networks and
//! sandboxes, in the files of [`store`]), the cluster's state ([`gantry_model::overlay::OverlayState`]), and
//! the kernel, which must match both.
//!
//! | module | what it holds |
//! |---|---|
//! | [`networks`] | opening, recovery after the daemon died at any point, the shared records; drives the overlay, resolver, forwarder and probes |
//! | [`local`] | networks of this node: create, list, inspect, remove |
//! | [`attach`], `endpoint` | sandboxes: create, connect, disconnect, remove; the plan of an endpoint |
//! | [`drivers`] | the kinds of local networks |
//! | [`definition`], [`settings`], [`options`], [`ipam`], [`firewall`], [`etc_files`], [`overlay::plan`], [`overlay::vip`] | decisions, pure |
//! | [`host`], [`ports`], [`store`] | effects: netlink, host ports, files |
//! | [`overlay`], [`overlay::mesh`] | cluster networks and the routing mesh |
//! | `shaping` | promised and limited bandwidth |
//! | [`probe`] | whether the tunnel carries packets to and from every other node |
//! | [`doctor`] | what this node's kernel and settings lack |
//! | [`dns`], [`resolver`] | names: the daemon's side, and the process that also answers without the daemon |
//!
//! There are three background threads: one watches the resolver, one the links of overlays, and one probes the paths to other nodes. All
//! end with the last `Arc<Networks>`. No command is called. The only setting of the host that is changed is
//! `net.ipv4.ip_forward`.

pub mod attach;
pub mod config;
pub mod definition;
pub mod dns;
pub mod doctor;
pub mod drivers;
mod endpoint;
pub mod error;
pub mod etc_files;
pub mod firewall;
pub mod forwarder;
pub mod host;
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

pub use config::{AddressPool, DefaultBridge, IsolatedNetns, LinkRate, NetworkConfig};
pub use drivers::sublinks::parent_of;
pub use error::{ErrorKind, NetworkError};
pub use ipam::ReservedAddresses;
pub use local::Member;
pub use networks::Networks;
pub use plugin::needs_plugin;
pub use probe::{Direction, PathReport, PathState};
pub use sandbox::{Attachment, BoundPort, DnsSettings, Endpoint, PortSpec, Sandbox, SandboxSpec};

pub(crate) use gantry_model::error::chain;
