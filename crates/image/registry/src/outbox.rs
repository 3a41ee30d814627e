//! An outbox holds the changes that a replica has not heard of. It is a folder of records in the storage.
//!
//! ```text
//! replication/<replica>/<time>-<random>    a change, as JSON
//! replication/<replica>/_begun             all that was here before the replica is in the outbox, or has left it
//! ```
//!
//! A change is noted before it is made, so no death of the process loses one. The note only names what to look at. The
//! replica gets the state at the time of sending. So the order does not matter, and neither does a change that has failed.

use std::sync::Arc;
use std::time::SystemTime;

use gantry_model::digest::Digest;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::gc_lock::{GcGuard, GcLock};
use crate::problem::Problem;
use crate::remote::RemoteClient;
use crate::storage::{Storage, random_name};

type Result<T> = std::result::Result<T, Problem>;

const DIR: &str = "replication";
const STARTED_MARKER: &str = "_begun";

/// What has happened to a manifest, to tags, or to both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub repository: String,
    pub act: ChangeKind,
    pub digest: Option<Digest>,
    pub tags: Vec<String>,
}

/// What a client has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ChangeKind {
    Push,
    Delete,
}

/// The outbox of one replica. Its methods block.
#[derive(Debug)]
pub(crate) struct Outbox {
    pub link: RemoteClient,
    /// Told when there is a change to send.
    pub wake: Notify,
    dir: String,
    storage: Arc<dyn Storage>,
    /// The notes whose change is being made.
    making: GcLock<String>,
}

/// A change is not sent until its note is dropped.
#[derive(Debug)]
pub(crate) struct PendingChange<'a> {
    pass: Option<GcGuard<String>>,
    wake: &'a Notify,
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        self.pass = None;
        self.wake.notify_one();
    }
}

impl Outbox {
    pub fn new(link: RemoteClient, storage: Arc<dyn Storage>) -> Outbox {
        let dir = format!("{DIR}/{}", Digest::from_content(link.remote.to_string().as_bytes()).short());
        Outbox { link, wake: Notify::new(), dir, storage, making: GcLock::new() }
    }

    fn path(&self, entry: &str) -> String {
        format!("{}/{entry}", self.dir)
    }

    /// Notes a change that is about to be made.
    pub fn record(&self, change: &Change) -> Result<PendingChange<'_>> {
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let entry = format!("{time:016}-{}", random_name()?);
        let note = PendingChange { pass: Some(self.making.keep([entry.clone()])), wake: &self.wake };
        self.storage.put_record(&self.path(&entry), &serde_json::to_string(change).unwrap_or_default())?;
        Ok(note)
    }

    /// The entries that wait, the oldest first.
    pub fn entries(&self) -> Result<Vec<String>> {
        let mut entries = self.storage.list(&self.dir)?;
        entries.retain(|entry| entry != STARTED_MARKER && !self.making.is_held(entry));
        Ok(entries)
    }

    /// The change of an entry; `None` if it is gone or damaged.
    pub fn change(&self, entry: &str) -> Result<Option<Change>> {
        Ok(self.storage.record(&self.path(entry))?.and_then(|(text, _)| serde_json::from_str(&text).ok()))
    }

    /// Removes an entry that was sent.
    pub fn remove(&self, entry: &str) -> Result<()> {
        self.storage.remove_record(&self.path(entry))
    }

    /// Whether all that is older than the outbox has been noted.
    pub fn has_begun(&self) -> Result<bool> {
        Ok(self.storage.record(&self.path(STARTED_MARKER))?.is_some())
    }

    /// Says that it has.
    pub fn begin(&self) -> Result<()> {
        self.storage.put_record(&self.path(STARTED_MARKER), &self.link.remote.to_string())
    }
}

/// Removes the outboxes of former replicas. They miss changes from now on, so they begin anew if they come back.
pub(crate) fn forget_others(storage: &dyn Storage, own: &[Arc<Outbox>]) -> Result<()> {
    let dirs = storage.list(DIR)?.into_iter().map(|name| format!("{DIR}/{name}"));
    for dir in dirs.filter(|dir| own.iter().all(|outbox| outbox.dir != *dir)) {
        // The mark is sorted last, and goes first.
        for entry in storage.list(&dir)?.into_iter().rev() {
            storage.remove_record(&format!("{dir}/{entry}"))?;
        }
        storage.remove_dir(&dir)?;
    }
    Ok(())
}
