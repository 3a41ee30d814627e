//! The harness for Gantry's system tests, demo and benchmarks.
//!
//! - [`suite`] registers tests. Each test runs in its own process with its own fixture.
//! - [`nodes`] starts a cluster in network namespaces, and [`machine`] starts a single sandboxed daemon. Both
//!   clean up on drop.
//! - [`docker`] runs the Docker CLI or Gantry's CLI against a daemon.
//! - [`image`] builds sample images, and [`fixtures`] caches third-party tools.
//! - [`wait`] polls for conditions, always with a timeout.
//!
//! Run the tests through `cargo xtask`, which builds the executables and sets the required environment
//! variables.

// Test helpers return errors only as text for a failing test to print.
#![allow(clippy::missing_errors_doc)]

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
pub mod firewall;
pub mod fixtures;
pub mod forky;
pub mod http;
pub mod image;
pub mod kubernetes;
mod lease;
pub mod machine;
pub mod nodes;
pub mod object_store;
mod packet_loss;
pub mod players;
pub mod plugin;
mod power;
pub mod private_registry;
pub mod random;
pub mod recorder;
pub mod registry_link;
pub mod request;
pub mod sandbox;
pub mod service;
pub mod suite;
pub mod terminal;
pub mod traffic;
pub mod wait;
pub mod wasm;

/// Returns a path for a debugging artifact. `cargo xtask test` empties the directory before each run.
pub fn artifact(name: &str) -> std::path::PathBuf {
    std::env::var_os("GANTRY_ARTIFACTS").map_or_else(std::env::temp_dir, Into::into).join(name)
}
