//! Controllers that need more than the cluster state: an ACME server, the nodes' APIs or a trace collector.
//!
//! Only the daemon depends on this crate, so a change here rebuilds little else. Other crates see the results in
//! the status of resources.

pub mod acme;
pub mod faults;
pub mod update_spans;
