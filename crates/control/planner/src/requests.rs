//! Client requests: lookups, validation, and the objects that a write stores.

pub mod edit;
pub mod error;
pub mod find;
pub mod kinds;
pub mod reserved_ports;
pub mod validate;
pub mod write;
