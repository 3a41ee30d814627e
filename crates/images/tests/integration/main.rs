//! Integration tests of the image store. They need root.

mod eviction;
mod statements;
mod steps;
mod store;
mod support;
mod tools;
mod unpack;
