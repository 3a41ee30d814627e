//! The client of a connection: its address, and the entry point that accepted it.

use crate::protocol::EntryPoint;
use std::net::SocketAddr;

/// The connection on which a request came.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    /// The client's address.
    pub address: SocketAddr,
    /// The door through which it came.
    pub entry_point: EntryPoint,
}
