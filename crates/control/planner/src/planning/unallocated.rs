//! Address and port allocation errors, shown in the status of pending tasks.

use gantry_model::overlay::{Subnet, Transport};
use std::net::IpAddr;

/// The reason that allocation is blocked.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unallocated {
    #[error("network {0} not found")]
    UnknownNetwork(String),
    #[error("waiting for network {0} to be allocated a subnet")]
    NoSubnet(String),
    #[error("no free address in network {network} ({subnet})")]
    NoFreeAddress { network: String, subnet: Subnet },
    #[error("no free {protocol} port between {first} and {last}")]
    NoFreePort { protocol: Transport, first: u16, last: u16 },
    #[error("invalid address {address:?} requested in network {network}")]
    InvalidAddress { address: String, network: String },
    #[error("address {address} is not in a subnet of network {network}")]
    OutsideSubnets { address: IpAddr, network: String },
    #[error("address {address} is already in use in network {network}")]
    AddressInUse { address: IpAddr, network: String },
}
