//! Docker clients by other authors: their own tests run against a node, and the failures are compared with a
//! list.
//!
//! Each list names the tests that are expected to fail, grouped by reason. A case fails if a test fails
//! that is not listed, and also if a listed test passes, so the lists can only shrink. The tests come from
//! the clients' packages.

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
