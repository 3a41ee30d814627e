//! What the log in etcd consists of, and what a manager makes of it. No I/O.

use crate::backend::{Command, Members, Seed};
use crate::error::{Error, Result};
use gantry_planner::State;
use gantry_planner::change::RejectedBatch;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A place in the log. The stamp tells apart two logs that have grown from the same backup of etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Index of the last entry.
    pub index: u64,
    /// Drawn for each record.
    pub stamp: u64,
}

/// One entry of the log.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// Changes of the state.
    Batch(Command),
    /// The managers from now on.
    Members(Members),
}

/// The entries of one transaction.
#[derive(Serialize, Deserialize)]
pub struct Record {
    /// The end of the record before it.
    pub after: LogPosition,
    /// Its own stamp.
    pub stamp: u64,
    /// Its entries. None of them was refused.
    pub entries: Vec<Entry>,
}

/// The log up to a mark, applied. Clones are cheap.
#[derive(Clone, Default)]
pub struct Replica {
    /// How far it goes.
    pub mark: LogPosition,
    /// The managers.
    pub members: Members,
    /// The state.
    pub state: Arc<State>,
}

/// A replica as it is saved.
#[derive(Serialize, Deserialize)]
pub struct Snapshot(LogPosition, Members, State);

impl From<Snapshot> for Replica {
    fn from(Snapshot(mark, members, state): Snapshot) -> Self {
        Self { mark, members, state: Arc::new(state) }
    }
}

impl Replica {
    /// The beginning of a generation.
    pub fn first(seed: &Seed) -> Self {
        let mark = LogPosition { index: seed.state.index(), stamp: 0 };
        Snapshot(mark, seed.members.clone(), seed.state.clone()).into()
    }

    /// The form in which it is saved.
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

    /// Applies a record that a leader has written. After an error the replica is of no use.
    pub fn follow(&mut self, record: &Record) -> Result<()> {
        let place = self.mark.index;
        let strange = |reason: String| {
            Error::internal(format!("follow the log in etcd after change {place}: {reason}"))
        };
        if record.after != self.mark {
            return Err(strange("the next record belongs to another history".into()));
        }
        for entry in &record.entries {
            self.apply(entry).map_err(|refused| strange(refused.reason.to_string()))?;
        }
        self.mark.stamp = record.stamp;
        Ok(())
    }
}
