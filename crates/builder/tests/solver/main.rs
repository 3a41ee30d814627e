//! The builder, with a real engine and image store. Needs root.

mod builds;
mod cache;
mod contexts;
mod fetch;
#[path = "../harness/mod.rs"]
mod harness;
mod registry;
