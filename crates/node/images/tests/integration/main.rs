//! Integration tests of the image store. They need root.

mod attestations;
mod convert;
mod eviction;
mod steps;
mod store;
mod support;
mod tools;
mod unpack;
