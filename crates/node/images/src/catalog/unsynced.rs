//! Catalog records that have not been synced to disk yet. These records are visible to readers and survive a
//! process crash. After a host crash, the records are discarded because the files they describe may not have
//! reached the disk.
//!
//! Each group of records is flushed atomically, and groups are flushed in order. The state on disk therefore
//! always matches a state that was visible to readers at some point.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::Path;

use gantry_database::Journal;
use serde_json::value::RawValue;

/// A record's key and serialized value. `None` removes the record.
pub(super) type Document = (String, Option<Vec<u8>>);

/// Key prefix of container records, which do not depend on other unsynced records.
const CONTAINER_PREFIX: &str = "container/";

pub(super) fn is_container(document: &Document) -> bool {
    document.0.starts_with(CONTAINER_PREFIX)
}

/// A catalog's unsynced records and their journal.
#[derive(Debug)]
pub(super) struct UnsyncedRecords {
    journal: Journal,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    /// Sequence number of the most recently appended group of records.
    number: u64,
    groups: VecDeque<(u64, Vec<Document>)>,
    /// Maps each record key to the sequence number of the last group that changed it.
    keys: HashMap<String, u64>,
}

impl UnsyncedRecords {
    /// Opens the journal and returns any records left by a crashed process.
    pub fn open(path: &Path) -> io::Result<(UnsyncedRecords, Vec<Document>)> {
        let (journal, lines) = Journal::open(path)?;
        // One damaged line must not make the other images unusable.
        let readable = |line: &String| {
            read(line)
                .inspect_err(
                    |error| tracing::error!(%error, "skipping a corrupt line in the image catalog's journal"),
                )
                .ok()
        };
        let left = lines.iter().filter_map(readable).flatten().collect();
        Ok((UnsyncedRecords { journal, records: Mutex::default() }, left))
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    /// Returns whether the latest record for `key` is unsynced.
    pub fn has(&self, key: &str) -> bool {
        self.lock().keys.contains_key(key)
    }

    /// Returns whether any layer's files may not be on disk yet.
    pub fn has_layers(&self) -> bool {
        self.lock().keys.keys().any(|key| key.starts_with("layer/"))
    }

    /// Returns whether any records are waiting to be synced to disk. Container records are ignored.
    pub fn has_images(&self) -> bool {
        self.lock().keys.keys().any(|key| !key.starts_with(CONTAINER_PREFIX))
    }

    /// Returns whether all records have been flushed.
    pub fn is_empty(&self) -> bool {
        self.lock().groups.is_empty()
    }

    /// Appends an atomic group of records.
    pub fn add(&self, documents: &[Document]) -> io::Result<()> {
        self.journal.append(&written(documents)?)?;
        let mut records = self.lock();
        records.number += 1;
        let number = records.number;
        records.keys.extend(documents.iter().map(|(key, _)| (key.clone(), number)));
        records.groups.push_back((number, documents.to_vec()));
        Ok(())
    }

    /// Returns the sequence number of the newest group of records. The files described by that group and all
    /// earlier groups have already been written.
    pub fn newest(&self) -> u64 {
        self.lock().number
    }

    /// Returns the records of all groups up to and including `number`, in order.
    pub fn until(&self, number: u64) -> Vec<Document> {
        let records = self.lock();
        let old = records.groups.iter().take_while(|(found, _)| *found <= number);
        old.flat_map(|(_, documents)| documents).cloned().collect()
    }

    /// Removes all record groups up to and including `number` from the journal. The caller must first commit
    /// those groups to the database. If the removal fails, the journal keeps all groups. If `number` is the
    /// newest group, the removal cannot fail.
    pub fn mark_synced(&self, number: u64) -> io::Result<()> {
        let mut records = self.lock();
        let rest = records.groups.iter().filter(|(found, _)| *found > number);
        let rest = rest.map(|(_, documents)| written(documents)).collect::<io::Result<Vec<String>>>()?;
        self.journal.restart(&rest)?;
        records.groups.retain(|(found, _)| *found > number);
        records.keys.retain(|_, newest| *newest > number);
        Ok(())
    }
}

fn written(documents: &[Document]) -> io::Result<String> {
    let raw = |text: &Vec<u8>| serde_json::from_slice::<&RawValue>(text).map(ToOwned::to_owned);
    let line = documents.iter().map(|(key, text)| Ok((key, text.as_ref().map(raw).transpose()?)));
    let line = line.collect::<serde_json::Result<Vec<(&String, Option<Box<RawValue>>)>>>()?;
    Ok(serde_json::to_string(&line)?)
}

fn read(line: &str) -> serde_json::Result<Vec<Document>> {
    let documents: Vec<(String, Option<Box<RawValue>>)> = serde_json::from_str(line)?;
    let text = |raw: Box<RawValue>| raw.get().as_bytes().to_vec();
    Ok(documents.into_iter().map(|(key, raw)| (key, raw.map(text))).collect())
}
