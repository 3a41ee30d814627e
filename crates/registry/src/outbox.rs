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

use crate::gate::{Gate, Pass};
use crate::problem::Problem;
use crate::remote::Link;
use crate::storage::{Storage, random_name};

type Result<T> = std::result::Result<T, Problem>;

const FOLDER: &str = "replication";
const BEGUN: &str = "_begun";

/// What has happened to a manifest, to tags, or to both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub repository: String,
    pub act: Act,
    pub digest: Option<Digest>,
    pub tags: Vec<String>,
}

/// What a client has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Act {
    Push,
    Delete,
}

/// The outbox of one replica. Its methods block.
#[derive(Debug)]
pub(crate) struct Outbox {
    pub link: Link,
    /// Told when there is a change to send.
    pub wake: Notify,
    folder: String,
    storage: Arc<dyn Storage>,
    /// The notes whose change is being made.
    making: Gate<String>,
}

/// A change is not sent until its note is dropped.
#[derive(Debug)]
pub(crate) struct Note<'a> {
    pass: Option<Pass<String>>,
    wake: &'a Notify,
}

impl Drop for Note<'_> {
    fn drop(&mut self) {
        self.pass = None;
        self.wake.notify_one();
    }
}

impl Outbox {
    pub fn new(link: Link, storage: Arc<dyn Storage>) -> Outbox {
        let folder = format!("{FOLDER}/{}", Digest::of(link.remote.to_string().as_bytes()).short());
        Outbox { link, wake: Notify::new(), folder, storage, making: Gate::new() }
    }

    fn path(&self, entry: &str) -> String {
        format!("{}/{entry}", self.folder)
    }

    /// Notes a change that is about to be made.
    pub fn note(&self, change: &Change) -> Result<Note<'_>> {
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let entry = format!("{time:016}-{}", random_name()?);
        let note = Note { pass: Some(self.making.keep([entry.clone()])), wake: &self.wake };
        self.storage.put_record(&self.path(&entry), &serde_json::to_string(change).unwrap_or_default())?;
        Ok(note)
    }

    /// The entries that wait, the oldest first.
    pub fn entries(&self) -> Result<Vec<String>> {
        let mut entries = self.storage.list(&self.folder)?;
        entries.retain(|entry| entry != BEGUN && !self.making.is_held(entry));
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
        Ok(self.storage.record(&self.path(BEGUN))?.is_some())
    }

    /// Says that it has.
    pub fn begin(&self) -> Result<()> {
        self.storage.put_record(&self.path(BEGUN), &self.link.remote.to_string())
    }
}

/// Removes the outboxes of former replicas. They miss changes from now on, so they begin anew if they come back.
pub(crate) fn forget_others(storage: &dyn Storage, own: &[Arc<Outbox>]) -> Result<()> {
    let folders = storage.list(FOLDER)?.into_iter().map(|name| format!("{FOLDER}/{name}"));
    for folder in folders.filter(|folder| own.iter().all(|outbox| outbox.folder != *folder)) {
        // The mark is sorted last, and goes first.
        for entry in storage.list(&folder)?.into_iter().rev() {
            storage.remove_record(&format!("{folder}/{entry}"))?;
        }
        storage.remove_folder(&folder)?;
    }
    Ok(())
}
