//! The system tests: the real executables, driven by real clients. Each module is an area.
//!
//! Run them with `cargo xtask test`. See [`acceptance::suite`] for tiers and tags.

mod applications;
mod builds;
mod classes;
mod clients;
mod cluster;
mod cluster_faults;
mod collection;
mod engines;
mod everyday;
mod front;
mod game_day;
mod gantry_cli;
mod handover;
mod ipv6_cluster;
mod isolation;
mod jobs;
mod kills;
mod log_drivers;
mod oci;
mod one_node;
mod package;
mod panel;
mod plugins;
mod rights;
mod stores;
mod switching;
mod teams;
mod upgrade;
mod vm;

fn main() -> std::process::ExitCode {
    let mut suite = acceptance::suite::Suite::from_args();
    applications::register(&mut suite);
    builds::register(&mut suite);
    classes::register(&mut suite);
    clients::register(&mut suite);
    cluster::register(&mut suite);
    cluster_faults::register(&mut suite);
    collection::register(&mut suite);
    engines::register(&mut suite);
    everyday::register(&mut suite);
    front::register(&mut suite);
    game_day::register(&mut suite);
    gantry_cli::register(&mut suite);
    handover::register(&mut suite);
    ipv6_cluster::register(&mut suite);
    isolation::register(&mut suite);
    jobs::register(&mut suite);
    kills::register(&mut suite);
    log_drivers::register(&mut suite);
    oci::register(&mut suite);
    one_node::register(&mut suite);
    package::register(&mut suite);
    panel::register(&mut suite);
    plugins::register(&mut suite);
    rights::register(&mut suite);
    stores::register(&mut suite);
    switching::register(&mut suite);
    teams::register(&mut suite);
    upgrade::register(&mut suite);
    vm::register(&mut suite);
    suite.run()
}
