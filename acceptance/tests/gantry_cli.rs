//! Tests of Gantry's CLI against real daemons, including comparisons with the Docker CLI.

mod applications;
mod as_docker;
mod containers;
mod errors;
mod flags;
mod images;
mod laptop;
mod lists;
mod runs;
mod services;
mod shells;
mod status;
mod swarm;

use acceptance::cluster::up_with_image;
use acceptance::suite::Suite;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("gantry_cli", || (), &[flags::CASES, laptop::BUILD_CASES]);
    suite.add(
        "gantry_cli",
        || up_with_image(3).with_client(),
        &[
            shells::CASES,
            runs::CASES,
            containers::CASES,
            images::CASES,
            lists::CASES,
            errors::CASES,
            services::CASES,
            status::CASES,
            swarm::CASES,
            applications::CASES,
            as_docker::CASES,
            laptop::CASES,
        ],
    );
}
