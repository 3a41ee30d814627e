//! Unsynced records: visible to readers and safe against a process crash, but lost in a host crash because
//! their files may not be on disk yet.
//!
//! Records are flushed in order and in atomic groups, so the durable state is always one that readers have
//! observed.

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
    /// Sequence number of the newest group.
    number: u64,
    groups: VecDeque<(u64, Vec<Document>)>,
    /// Sequence number of the newest group that contains each key.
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

    /// Returns whether any non-container record is unsynced.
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

    /// Returns the newest group's sequence number. The files of all groups up to it have been written.
    pub fn newest(&self) -> u64 {
        self.lock().number
    }

    /// Returns the records of all groups up to and including `number`, in order.
    pub fn until(&self, number: u64) -> Vec<Document> {
        let records = self.lock();
        let old = records.groups.iter().take_while(|(found, _)| *found <= number);
        old.flat_map(|(_, documents)| documents).cloned().collect()
    }

    /// Drops the groups up to `number` once they are in the database. Keeps them on error, which can occur
    /// only if later groups remain.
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
