//! Loose records: everybody sees them, and they survive the death of this process. But until they are settled, a crash of
//! the machine loses them, because their files may not be on the disk.
//!
//! They stay in the order in which they came, and in the groups that belong together. So the disk always has a state that
//! everybody has seen.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::Path;

use gantry_database::Journal;
use serde_json::value::RawValue;

/// A record's key and its text. Without a text the record is removed.
pub(super) type Document = (String, Option<Vec<u8>>);

/// Records of containers depend on nothing that is loose.
const CONTAINER_PREFIX: &str = "container/";

/// Whether the record is one of a container.
pub(super) fn is_container(document: &Document) -> bool {
    document.0.starts_with(CONTAINER_PREFIX)
}

/// The loose records of one catalog.
#[derive(Debug)]
pub(super) struct UnsyncedRecords {
    journal: Journal,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    /// Of the newest group.
    number: u64,
    groups: VecDeque<(u64, Vec<Document>)>,
    /// The newest group with each key.
    keys: HashMap<String, u64>,
}

impl UnsyncedRecords {
    /// Opens the journal. Also gives the records that a process left which died.
    pub fn open(path: &Path) -> io::Result<(UnsyncedRecords, Vec<Document>)> {
        let (journal, lines) = Journal::open(path)?;
        // One damaged line must not make the other images unusable.
        let readable = |line: &String| {
            read(line)
                .inspect_err(
                    |error| tracing::error!(%error, "a line of the image catalog's journal is left out"),
                )
                .ok()
        };
        let left = lines.iter().filter_map(readable).flatten().collect();
        Ok((UnsyncedRecords { journal, records: Mutex::default() }, left))
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    /// Whether the newest record with this key is loose.
    pub fn has(&self, key: &str) -> bool {
        self.lock().keys.contains_key(key)
    }

    /// Whether there are files that may not be on the disk.
    pub fn has_layers(&self) -> bool {
        self.lock().keys.keys().any(|key| key.starts_with("layer/"))
    }

    /// Whether there are loose records besides those of containers.
    pub fn has_images(&self) -> bool {
        self.lock().keys.keys().any(|key| !key.starts_with(CONTAINER_PREFIX))
    }

    /// Whether everything is settled.
    pub fn is_empty(&self) -> bool {
        self.lock().groups.is_empty()
    }

    /// Adds records that belong together.
    pub fn add(&self, documents: &[Document]) -> io::Result<()> {
        self.journal.append(&written(documents)?)?;
        let mut records = self.lock();
        records.number += 1;
        let number = records.number;
        records.keys.extend(documents.iter().map(|(key, _)| (key.clone(), number)));
        records.groups.push_back((number, documents.to_vec()));
        Ok(())
    }

    /// The number of the newest group. The files of all up to this one exist now.
    pub fn newest(&self) -> u64 {
        self.lock().number
    }

    /// The records up to this group, in their order.
    pub fn until(&self, number: u64) -> Vec<Document> {
        let records = self.lock();
        let old = records.groups.iter().take_while(|(found, _)| *found <= number);
        old.flat_map(|(_, documents)| documents).cloned().collect()
    }

    /// Forgets the records up to this group, because the database has them. After an error nothing is forgotten. There is none if
    /// nothing else is loose.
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
