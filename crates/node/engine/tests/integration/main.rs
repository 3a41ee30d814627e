//! Engine integration tests with real containers. Requires root.

mod cluster_networks;
mod containers;
mod crash;
mod files;
mod harness;
mod parts;
mod races;
mod reopen;
mod streams;
mod volume_moves;
