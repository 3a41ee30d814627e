//! The registry and the client of the image store, alone and against each other.

mod credentials;
mod lying_registry;
mod platforms;
mod protocol;
mod reaching;
mod round_trip;
mod statements;
#[path = "../support/mod.rs"]
mod support;
