//! Upgrades from an older build to the current one: a running cluster, node by node, and the files of a node
//! that was switched off.
//!
//! `cargo xtask test --full` builds the older commit and sets `GANTRY_BEFORE` to its `gantry`. The default
//! tier restarts a cluster of the current build, and starts a node from saved files.

mod builds;
mod cluster;
mod containers;
pub mod files;
mod inventory;
mod labeled_services;

use acceptance::suite::Suite;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("upgrade", || (), &[cluster::CASES, files::CASES]);
}
