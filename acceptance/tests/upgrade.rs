//! Upgrades of a running cluster, node by node, and of a node that was switched off.
//!
//! The nodes start from a copy of the current build, or from the `gantry` that `GANTRY_BEFORE` names.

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
