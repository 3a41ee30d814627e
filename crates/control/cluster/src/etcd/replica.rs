//! The etcd log format and the replica built from it. Performs no I/O.

use crate::backend::{Command, Members, Seed};
use crate::error::{Error, Result};
use gantry_planner::State;
use gantry_planner::change::RejectedBatch;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A position in the log, consisting of an index and a random stamp. After etcd is restored from a backup,
/// different records can have the same index. The stamp distinguishes those records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Index of the last entry.
    pub index: u64,
    /// Random value generated for each record.
    pub stamp: u64,
}

/// One entry of the log.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A batch of state changes.
    Batch(Command),
    /// The new set of managers.
    Members(Members),
}

/// The entries of one transaction.
#[derive(Serialize, Deserialize)]
pub struct Record {
    /// End position of the previous record.
    pub after: LogPosition,
    /// Random stamp that identifies this record.
    pub stamp: u64,
    /// Accepted entries. Rejected ones are never logged.
    pub entries: Vec<Entry>,
}

/// The result of applying the log up to a position. Cheap to clone.
#[derive(Clone, Default)]
pub struct Replica {
    /// Last applied position.
    pub mark: LogPosition,
    /// Store members as of the last applied log entry.
    pub members: Members,
    /// Cluster state as of the last applied log entry.
    pub state: Arc<State>,
}

/// Serialized form of a replica.
#[derive(Serialize, Deserialize)]
pub struct Snapshot(LogPosition, Members, State);

impl From<Snapshot> for Replica {
    fn from(Snapshot(mark, members, state): Snapshot) -> Self {
        Self { mark, members, state: Arc::new(state) }
    }
}

impl Replica {
    /// Creates a generation's initial replica.
    pub fn first(seed: &Seed) -> Self {
        let mark = LogPosition { index: seed.state.index(), stamp: 0 };
        Snapshot(mark, seed.members.clone(), seed.state.clone()).into()
    }

    /// Returns the replica in serializable form.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.mark, self.members.clone(), State::clone(&self.state))
    }

    /// Applies the next entry, and returns its index.
    pub fn apply(&mut self, entry: &Entry) -> Result<u64, RejectedBatch> {
        let index = self.mark.index + 1;
        match entry {
            Entry::Batch(command) => command.apply(Arc::make_mut(&mut self.state), index)?,
            Entry::Members(members) => self.members.clone_from(members),
        }
        self.mark.index = index;
        Ok(index)
    }

    /// Applies a record written by a leader. The replica must be discarded after an error.
    pub fn follow(&mut self, record: &Record) -> Result<()> {
        let place = self.mark.index;
        let strange = |reason: String| {
            Error::internal(format!("failed to apply the etcd log after index {place}: {reason}"))
        };
        if record.after != self.mark {
            return Err(strange("the next record does not follow from this manager's last record, which indicates a diverged history".into()));
        }
        for entry in &record.entries {
            self.apply(entry).map_err(|refused| strange(refused.reason.to_string()))?;
        }
        self.mark.stamp = record.stamp;
        Ok(())
    }
}
