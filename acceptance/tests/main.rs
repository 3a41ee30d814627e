//! The system tests: the real executables, driven by real clients. Each module is an area.
//!
//! Run them with `cargo xtask test`. See [`acceptance::suite`] for tiers and tags.

mod applications;
mod builds;
mod clients;
mod cluster;
mod cluster_faults;
mod crash_recovery;
mod dashboard;
mod docker_migration;
mod engines;
mod everyday;
mod fleet;
mod game_day;
mod gantry_cli;
mod gc;
mod git_deployments;
mod handover;
mod hosts;
mod http_ingress;
mod image_distribution;
mod ipv6_cluster;
mod isolation;
mod jobs;
mod kubernetes;
mod log_drivers;
mod oci;
mod one_node;
mod openapi;
mod package;
mod plugins;
mod qos_classes;
mod rbac;
mod runtimes;
mod stateful;
mod status;
mod stores;
mod teams;
mod upgrade;
mod vm;
mod volume_moves;
mod volumes;

fn main() -> std::process::ExitCode {
    let mut suite = acceptance::suite::Suite::from_args();
    applications::register(&mut suite);
    builds::register(&mut suite);
    qos_classes::register(&mut suite);
    clients::register(&mut suite);
    cluster::register(&mut suite);
    cluster_faults::register(&mut suite);
    gc::register(&mut suite);
    volumes::register(&mut suite);
    volume_moves::register(&mut suite);
    engines::register(&mut suite);
    everyday::register(&mut suite);
    http_ingress::register(&mut suite);
    game_day::register(&mut suite);
    gantry_cli::register(&mut suite);
    git_deployments::register(&mut suite);
    handover::register(&mut suite);
    hosts::register(&mut suite);
    fleet::register(&mut suite);
    image_distribution::register(&mut suite);
    ipv6_cluster::register(&mut suite);
    isolation::register(&mut suite);
    jobs::register(&mut suite);
    kubernetes::register(&mut suite);
    crash_recovery::register(&mut suite);
    log_drivers::register(&mut suite);
    oci::register(&mut suite);
    one_node::register(&mut suite);
    openapi::register(&mut suite);
    package::register(&mut suite);
    dashboard::register(&mut suite);
    plugins::register(&mut suite);
    rbac::register(&mut suite);
    runtimes::register(&mut suite);
    stateful::register(&mut suite);
    status::register(&mut suite);
    stores::register(&mut suite);
    docker_migration::register(&mut suite);
    teams::register(&mut suite);
    upgrade::register(&mut suite);
    vm::register(&mut suite);
    suite.run()
}
