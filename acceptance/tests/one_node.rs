//! Single-node tests of every command listed in the README, driven by the Docker CLI.

mod api_versions;
mod clients;
mod dockerd_compat;
mod environment;
mod execs;
mod faults;
mod files;
mod images;
mod invalid_requests;
mod lifecycle;
mod logs;
mod nesting;
mod networks;
mod options;
mod registries;
mod runtime_behavior;
mod s3;
mod signatures;
mod streams;
mod terminal;
mod volumes;

use acceptance::nodes::Nodes;
use acceptance::suite::Suite;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let make = || {
        let nodes = Nodes::up(1);
        nodes.import_sample(1);
        nodes
    };
    suite.add(
        "one_node",
        make,
        &[
            lifecycle::CASES,
            options::CASES,
            environment::CASES,
            logs::CASES,
            streams::CASES,
            signatures::CASES,
            execs::CASES,
            terminal::CASES,
            networks::CASES,
            volumes::CASES,
            files::CASES,
            dockerd_compat::CASES,
            images::CASES,
            registries::CASES,
            s3::CASES,
            invalid_requests::CASES,
            clients::CASES,
            api_versions::CASES,
            runtime_behavior::CASES,
            nesting::CASES,
            faults::CASES,
        ],
    );
}
