//! Leader controllers that depend only on the public API of `gantry_cluster`.
//!
//! - [`acme`] orders and renews TLS certificates.
//! - [`deployments`] rolls out applications.
//! - [`faults`] coordinates fault injection across nodes.
//! - [`fleet`] upgrades and reboots nodes, rebalances services and replaces lost managers.
//! - [`node_pools`] creates and deletes machines.
//! - [`recovery`] restores the images and services of a lost cluster.
//! - [`removals`] deletes what removed applications leave behind.
//! - [`state_backup`] backs up the cluster state.
//! - [`update_spans`] exports service updates as tracing spans.
//!
//! Each controller lives for one leadership term. Only the daemon depends on this crate, so changes here
//! rebuild little else. Other crates read the results from resource status.

pub mod acme;
pub mod deployments;
pub mod faults;
pub mod fleet;
pub mod node_pools;
mod process_group;
pub mod recovery;
pub mod removals;
pub mod state_backup;
pub mod update_spans;
