//! Queries over stored alert silences.

use crate::state::State;
use gantry_resources::silence::{Silence, Silences};
use jiff::Timestamp;

/// Returns all silences, including expired ones that have not been removed yet.
pub fn all(state: &State) -> Silences {
    state.resources().all::<Silence>().map(|it| (it.metadata.name.clone(), it.spec.clone())).collect()
}

/// Returns the earliest silence expiry, at which [`crate::kinds::GarbageCollector`] should run.
pub fn next_expiry(state: &State) -> Option<Timestamp> {
    state.resources().all::<Silence>().map(|it| it.spec.ends_at.timestamp()).min()
}
