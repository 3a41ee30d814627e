//! Per-connection client information: the remote address and the entry point.

use crate::protocol::EntryPoint;
use std::net::SocketAddr;

/// The client end of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    /// The client's address.
    pub address: SocketAddr,
    /// The entry point that accepted the connection.
    pub entry_point: EntryPoint,
}
