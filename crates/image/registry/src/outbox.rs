//! Durable per-replica queue of changes awaiting replication, kept as records in the storage.
//!
//! ```text
//! replication/<replica>/<time>-<random>    a change, as JSON
//! replication/<replica>/_begun             marker: all preexisting content has been queued
//! ```
//!
//! A change is recorded before it is applied, so a crash cannot lose it. An entry only identifies the
//! affected manifest and tags; the replica receives their state at the time of sending. The order of entries
//! is therefore irrelevant, and entries for failed changes are harmless.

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

/// A push or deletion of a manifest, tags or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub repository: String,
    pub act: ChangeKind,
    pub digest: Option<Digest>,
    pub tags: Vec<String>,
}

/// The operation that a client performed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ChangeKind {
    Push,
    Delete,
}

/// The replication queue of one replica. All methods perform blocking I/O.
#[derive(Debug)]
pub(crate) struct Outbox {
    pub link: RemoteClient,
    /// Notified when a change is ready to send.
    pub wake: Notify,
    dir: String,
    storage: Arc<dyn Storage>,
    /// The outbox entries that must not be sent to the replica yet. Each entry describes a change that the
    /// local registry is still applying.
    making: GcLock<String>,
}

/// A guard that prevents an outbox entry from being sent until the guard is dropped.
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

    /// Records a change before it is applied.
    pub fn record(&self, change: &Change) -> Result<PendingChange<'_>> {
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let entry = format!("{time:016}-{}", random_name()?);
        let note = PendingChange { pass: Some(self.making.keep([entry.clone()])), wake: &self.wake };
        self.storage.put_record(&self.path(&entry), &serde_json::to_string(change).unwrap_or_default())?;
        Ok(note)
    }

    /// Returns the entries that are ready to send, oldest first.
    pub fn entries(&self) -> Result<Vec<String>> {
        let mut entries = self.storage.list(&self.dir)?;
        entries.retain(|entry| entry != STARTED_MARKER && !self.making.is_held(entry));
        Ok(entries)
    }

    /// Reads an entry's change, or returns `None` if the entry is missing or corrupt.
    pub fn change(&self, entry: &str) -> Result<Option<Change>> {
        Ok(self.storage.record(&self.path(entry))?.and_then(|(text, _)| serde_json::from_str(&text).ok()))
    }

    /// Removes an entry that was sent.
    pub fn remove(&self, entry: &str) -> Result<()> {
        self.storage.remove_record(&self.path(entry))
    }

    /// Returns whether the replica's initial sync has been queued. The initial sync copies all content that
    /// was stored before the replica was added.
    pub fn has_begun(&self) -> Result<bool> {
        Ok(self.storage.record(&self.path(STARTED_MARKER))?.is_some())
    }

    /// Records that the initial sync of existing content has been queued.
    pub fn begin(&self) -> Result<()> {
        self.storage.put_record(&self.path(STARTED_MARKER), &self.link.remote.to_string())
    }
}

/// Removes the outboxes of replicas that are no longer configured. Later changes are not recorded for a
/// removed replica. If the replica is added again, the replica therefore needs a full sync.
pub(crate) fn forget_others(storage: &dyn Storage, own: &[Arc<Outbox>]) -> Result<()> {
    let dirs = storage.list(DIR)?.into_iter().map(|name| format!("{DIR}/{name}"));
    for dir in dirs.filter(|dir| own.iter().all(|outbox| outbox.dir != *dir)) {
        // The marker sorts last and must be removed first.
        for entry in storage.list(&dir)?.into_iter().rev() {
            storage.remove_record(&format!("{dir}/{entry}"))?;
        }
        storage.remove_dir(&dir)?;
    }
    Ok(())
}
