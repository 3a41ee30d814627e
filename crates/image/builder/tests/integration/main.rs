//! Integration tests of the builder, with a real engine and image store. They need root.

mod builds;
mod cache;
mod contexts;
mod copy;
mod fetch;
mod harness;
mod registry;
