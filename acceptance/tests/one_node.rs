//! One node, controlled with the stock docker command: every command that the README promises, as a user sees
//! it.

mod clients;
mod execs;
mod faults;
mod files;
mod habits;
mod images;
mod lifecycle;
mod logs;
mod networks;
mod options;
mod refusals;
mod registries;
mod s3;
mod signatures;
mod streams;
mod surroundings;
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
            surroundings::CASES,
            logs::CASES,
            streams::CASES,
            signatures::CASES,
            execs::CASES,
            terminal::CASES,
            networks::CASES,
            volumes::CASES,
            files::CASES,
            habits::CASES,
            images::CASES,
            registries::CASES,
            s3::CASES,
            refusals::CASES,
            clients::CASES,
            faults::CASES,
        ],
    );
}
