//! Integration tests of the engine, with real containers. They need root.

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
