//! The part of every assignment that says who may do what. So each node decides by itself, also when it is cut off.

use crate::state::State;
use gantry_model::shared::Shared;
use gantry_rbac::record::Entry;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The records that workers get. All assignments share one list.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RbacRecords {
    /// An index of the store at which they were so. A manager that has not reached it knows older ones.
    pub index: u64,
    /// Sorted by key.
    pub entries: Shared<Vec<Shared<Entry>>>,
}

impl PartialEq for RbacRecords {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl RbacRecords {
    pub(super) fn from_state(state: &State) -> Self {
        let entries = state.rbac().sorted().into_iter().filter(|entry| entry.record.is_for_workers());
        Self {
            index: state.index(),
            entries: entries.map(|entry| Arc::clone(entry).into()).collect::<Vec<_>>().into(),
        }
    }

    /// Moves on to a newer state. Returns whether the records have changed.
    pub(super) fn follow(&mut self, old: &State, new: &State) -> bool {
        let has_changed = !new.rbac().changes(old.rbac()).is_empty();
        if has_changed {
            *self = Self::from_state(new);
        }
        has_changed
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}
