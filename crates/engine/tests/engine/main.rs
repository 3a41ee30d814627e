//! The engine, with real containers. Needs root.

mod containers;
mod files;
mod foreign_networks;
#[path = "../harness/mod.rs"]
mod harness;
mod parts;
mod races;
mod reopen;
mod streams;
