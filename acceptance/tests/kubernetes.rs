//! Tests of the CRI with a real kubelet and control plane.

mod docker_api;
mod faults;
mod pods;
mod protocol;
mod runtimes;
mod specifications;
mod static_pods;
mod streaming;
mod systemd;
mod workloads;

use acceptance::suite::Suite;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let cases = [
        static_pods::CASES,
        streaming::CASES,
        pods::CASES,
        protocol::CASES,
        runtimes::CASES,
        docker_api::CASES,
        specifications::CASES,
        faults::CASES,
        workloads::CASES,
        systemd::CASES,
    ];
    suite.add_with("kubernetes", || (), &cases, |case| case.requires(acceptance::kubernetes::requirement));
}
