//! The harness of the system tests, the demo and the benchmarks: clusters in network namespaces, the stock
//! Docker client, sample images and third-party programs.

pub mod bench;
pub mod certificates;
pub mod cgroup_layout;
pub mod children;
pub mod cluster;
pub mod container;
pub mod demo;
pub mod docker;
pub mod etcd;
pub mod fake_registry;
pub mod fixtures;
pub mod forky;
pub mod http;
pub mod image;
mod lease;
pub mod machine;
pub mod nodes;
pub mod object_store;
pub mod players;
pub mod plugin;
pub mod private_registry;
pub mod random;
pub mod recorder;
pub mod request;
pub mod sandbox;
pub mod service;
pub mod suite;
pub mod terminal;
pub mod traffic;
pub mod wait;

/// A path for a file that helps to debug a failed test. `cargo xtask test` empties the directory before a run.
pub fn artifact(name: &str) -> std::path::PathBuf {
    std::env::var_os("GANTRY_ARTIFACTS").map_or_else(std::env::temp_dir, Into::into).join(name)
}
