//! Controllers that need only the public interface of `gantry_cluster`.
//!
//! Only the daemon depends on this crate, so a change here rebuilds little else. Other crates see the results in
//! the status of resources.

pub mod acme;
pub mod deployments;
pub mod faults;
pub mod update_spans;
