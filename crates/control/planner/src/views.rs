//! What is derived from the state for nodes, clients and garbage collection.

pub mod assignment;
pub mod operations;
pub mod silence;
pub mod status;
pub mod usage;
