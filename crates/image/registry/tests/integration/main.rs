//! Integration tests of the registry and of the registry client, alone and against each other.

mod attestations;
mod connections;
mod credentials;
mod faulty_registry;
mod p2p;
mod platforms;
mod protocol;
mod round_trip;
mod stores;
mod support;
