//! Inter-node RPC transport: inbound and outbound TLS connections, and lossless error propagation.

pub mod codec;
pub mod dial;
pub mod leader;
pub mod link;
pub mod listen;
pub mod relay;
pub mod socket;
pub mod status;
pub mod stream;
