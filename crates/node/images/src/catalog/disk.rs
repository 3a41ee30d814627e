//! Catalog persistence: the database and the journal of unsynced records.

use parking_lot::{Mutex, MutexGuard};
use std::path::{Path, PathBuf};

use gantry_database::Database;

use super::unsynced::{Document, UnsyncedRecords};
use super::{CatalogError, RECORDS, Result, database, prepare};
use crate::layer::sync_tree;

/// The catalog's database and journal.
#[derive(Debug)]
pub(super) struct Disk {
    pub database: Database,
    pub unsynced: UnsyncedRecords,
    /// The store directory, which is synced before records are committed.
    dir: PathBuf,
    /// Serializes flushes, so that no caller returns before the records are durable.
    flushing: Mutex<()>,
    writer: Mutex<()>,
}

impl Disk {
    /// Opens or creates the database and its journal, committing any records left by a crashed process.
    pub fn open(path: &Path) -> Result<Disk> {
        // Keep redb's cache small, because the whole state is already in memory.
        let db = Database::open(path, 1024 * 1024).map_err(database("open"))?;
        prepare(&db)?;
        let dir = path.parent().unwrap_or(Path::new(".")).to_owned();
        let (unsynced, left) =
            UnsyncedRecords::open(&path.with_extension("journal")).map_err(CatalogError::Journal)?;
        let (flushing, writer) = Default::default();
        let disk = Disk { database: db, unsynced, dir, flushing, writer };
        if !left.is_empty() {
            sync_tree(&disk.dir)?;
            disk.write(&left)?;
            disk.unsynced.mark_synced(0).map_err(CatalogError::Journal)?;
        }
        Ok(disk)
    }

    /// Acquires the writer lock. Callers must hold it from the time they compute a change until the change is
    /// visible to readers.
    pub fn lock(&self) -> MutexGuard<'_, ()> {
        self.writer.lock()
    }

    /// Writes records durably, in one transaction.
    pub fn write(&self, documents: &[Document]) -> Result<()> {
        self.database.write(|transaction| {
            let mut table = transaction.open_table(RECORDS).map_err(database("change"))?;
            for (key, text) in documents {
                match text {
                    Some(text) => {
                        drop(table.insert(key.as_str(), text.as_slice()).map_err(database("change"))?)
                    }
                    None => drop(table.remove(key.as_str()).map_err(database("change"))?),
                }
            }
            Ok(())
        })
    }

    /// Appends records to the journal without syncing. If the append fails, commits all pending records
    /// directly to the database. The database has reserved space, so the commit works even on a full disk.
    /// The caller must hold the writer lock.
    pub fn add_unsynced(&self, documents: &[Document]) -> Result<()> {
        let Err(error) = self.unsynced.add(documents) else { return Ok(()) };
        tracing::debug!(%error, "failed to write the image catalog's journal");
        self.write_all(documents)
    }

    /// Durably commits all unsynced records and `documents`. The caller must hold the writer lock.
    fn write_all(&self, documents: &[Document]) -> Result<()> {
        let newest = self.unsynced.newest();
        sync_tree(&self.dir)?;
        self.write(&[&self.unsynced.until(newest), documents].concat())?;
        self.unsynced.mark_synced(newest).map_err(CatalogError::Journal)
    }

    /// Syncs the store's files to disk, then durably commits the records that refer to them.
    pub fn flush(&self) -> Result<()> {
        let _settling = self.flushing.lock();
        if self.unsynced.is_empty() {
            return Ok(());
        }
        let newest = self.unsynced.newest();
        // Sync without the writer lock so that other changes can proceed.
        if self.unsynced.has_layers() {
            sync_tree(&self.dir)?;
        }
        let _writer = self.lock();
        self.write(&self.unsynced.until(newest))?;
        // On a full disk the journal cannot be rewritten, only emptied.
        self.unsynced.mark_synced(newest).or_else(|_| self.write_all(&[]))
    }
}
