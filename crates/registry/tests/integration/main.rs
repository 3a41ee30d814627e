//! Integration tests of the registry and of the registry client, alone and against each other.

mod credentials;
mod lying_registry;
mod platforms;
mod protocol;
mod reaching;
mod round_trip;
mod statements;
mod stores;
mod support;
