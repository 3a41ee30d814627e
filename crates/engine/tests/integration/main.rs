//! Integration tests of the engine, with real containers. They need root.

mod containers;
mod crash;
mod files;
mod foreign_networks;
mod harness;
mod parts;
mod races;
mod reopen;
mod streams;
