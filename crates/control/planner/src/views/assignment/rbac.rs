//! The access control records that the leader sends with each assignment. With these records, a node can
//! authorize requests by itself, even during a network partition.

use super::shared::follow_table;
use crate::state::State;
use gantry_model::shared::Shared;
use gantry_rbac::record::Entry;
use serde::{Deserialize, Serialize};

/// The access control records sent to workers. All assignments share one list.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RbacRecords {
    /// Log index at which the leader read the records. If a manager has not applied this index yet, these
    /// records are newer than the records in that manager's store.
    pub index: u64,
    /// The records, sorted by key.
    pub entries: Shared<Vec<Shared<Entry>>>,
}

impl PartialEq for RbacRecords {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl RbacRecords {
    pub(super) fn from_state(state: &State) -> Self {
        let mut records = Self { index: state.index(), entries: Shared::default() };
        records.follow(&State::default(), state);
        records
    }

    /// Advances to a newer state.
    pub(super) fn follow(&mut self, old: &State, new: &State) {
        if follow_table(&mut self.entries, &new.rbac().changes(old.rbac()), |it| it.record.is_for_workers()) {
            self.index = new.index();
        }
    }
}
