//! Runs the test suites of third-party Docker clients against a node.
//!
//! Each client has a list of expected failures, grouped by reason. A case fails if an unlisted test fails or
//! a listed test passes, so the lists can only shrink. The tests come from the clients' packages.

mod dockerode;
mod expected_failures;
mod fixture;
mod images;
mod moby;

use acceptance::suite::Suite;

pub mod packages;
mod python;
mod relay;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("clients", || (), &[python::CASES, dockerode::CASES, moby::CASES]);
}
