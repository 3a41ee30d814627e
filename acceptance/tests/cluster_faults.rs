//! Cluster resilience to daemon, manager, node, link and network path failures.

mod daemons;
mod managers;
mod observer;
mod paths;

use acceptance::cluster::up_with_image;
use acceptance::suite::Suite;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("cluster_faults", || up_with_image(3), &[daemons::CASES, paths::CASES, managers::CASES]);
}
