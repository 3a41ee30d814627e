//! Integration tests of the network layer, in private namespaces. They need root.

mod bridge;
mod crash;
mod ipv6;
mod lifecycle;
mod overlay;
mod probe;
mod races;
mod world;
