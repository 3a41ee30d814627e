//! Calls between nodes: TLS connections in both directions, and errors that arrive unchanged.

pub mod codec;
pub mod dial;
pub mod leader;
pub mod link;
pub mod listen;
pub mod relay;
pub mod socket;
pub mod status;
pub mod stream;
