//! Tests of a three-node cluster driven by the Docker CLI: services, networks, the routing mesh and manager
//! status.

mod autolock;
mod managers;
mod membership;
mod mesh;
mod overlay;
mod private_images;
mod services;
mod updates;

use acceptance::cluster::{up_with_image, with_image};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, Suite};

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let cases = &[
        managers::CASES,
        services::CASES,
        updates::CASES,
        overlay::CASES,
        mesh::CASES,
        private_images::CASES,
        autolock::CASES,
        membership::CASES,
    ];
    suite.add("cluster", || up_with_image(3), cases);
    suite.add_with("cluster::etcd", || with_image(Nodes::up(3).on_etcd()), cases, Case::in_full_tier);
}
