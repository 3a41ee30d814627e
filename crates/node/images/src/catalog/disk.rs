//! The disk's side of the catalog: the database, and the loose records that it does not have yet.

use parking_lot::{Mutex, MutexGuard};
use std::path::{Path, PathBuf};

use gantry_database::Database;

use super::unsynced::{Document, UnsyncedRecords};
use super::{CatalogError, RECORDS, Result, database, prepare};
use crate::layer::sync_tree;

/// See the module's text.
#[derive(Debug)]
pub(super) struct Disk {
    pub database: Database,
    pub unsynced: UnsyncedRecords,
    /// Where the files are.
    dir: PathBuf,
    /// Held while loose records become durable, so that nobody relies on them before they are.
    flushing: Mutex<()>,
    writer: Mutex<()>,
}

impl Disk {
    /// Opens or creates the database in this file, and the journal beside it. What a process left that died becomes durable.
    pub fn open(path: &Path) -> Result<Disk> {
        // The state is in memory, so the database's own cache would hold it twice.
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

    /// Whoever changes records holds this from the decision until its result is visible.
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

    /// Adds loose records. If the journal can't take them, everything becomes durable now: the database has room on a full
    /// disk. The caller holds the lock.
    pub fn add_unsynced(&self, documents: &[Document]) -> Result<()> {
        let Err(error) = self.unsynced.add(documents) else { return Ok(()) };
        tracing::debug!(%error, "write the image catalog's journal");
        self.write_all(documents)
    }

    /// Makes all loose records durable, and these. The caller holds the lock.
    fn write_all(&self, documents: &[Document]) -> Result<()> {
        let newest = self.unsynced.newest();
        sync_tree(&self.dir)?;
        self.write(&[&self.unsynced.until(newest), documents].concat())?;
        self.unsynced.mark_synced(newest).map_err(CatalogError::Journal)
    }

    /// Makes everything durable: the files first, then their records.
    pub fn flush(&self) -> Result<()> {
        let _settling = self.flushing.lock();
        if self.unsynced.is_empty() {
            return Ok(());
        }
        let newest = self.unsynced.newest();
        // Meanwhile others may change records, and add what is loose.
        if self.unsynced.has_layers() {
            sync_tree(&self.dir)?;
        }
        let _writer = self.lock();
        self.write(&self.unsynced.until(newest))?;
        // On a full disk the journal can't be made shorter, only empty.
        self.unsynced.mark_synced(newest).or_else(|_| self.write_all(&[]))
    }
}
