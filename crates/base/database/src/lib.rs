//! A redb wrapper that recovers from a full disk.
//!
//! [`Database`] is independent of the schema stored in it. A [`Journal`] next to it can record changes that
//! do not need to wait for `fsync`.
//!
//! After a failed write, redb rejects all operations until the file is reopened. A briefly full disk would
//! therefore prevent the daemon from recording anything, even removals that free space. Two measures avoid
//! this:
//!
//! - Blocks are preallocated for the file and for its next growth step. Removals only rewrite existing pages,
//!   so they need no free disk space.
//! - The file is reopened immediately after a failed write. The failed change is lost and the caller receives
//!   the error; committed data is unaffected.
//!
//! # Examples
//!
//! ```
//! use gantry_database::Database;
//! use redb::ReadableTable;
//!
//! const PORTS: redb::TableDefinition<&str, u16> = redb::TableDefinition::new("ports");
//!
//! let dir = tempfile::tempdir()?;
//! let database = Database::open(&dir.path().join("state.db"), 1 << 20)?;
//! database.write(|transaction| {
//!     transaction.open_table(PORTS)?.insert("web", 80)?;
//!     Ok::<_, redb::Error>(())
//! })?;
//! let port = database.read(|transaction| {
//!     let port = transaction.open_table(PORTS)?.get("web")?.map(|port| port.value());
//!     Ok::<_, redb::Error>(port)
//! })?;
//! assert_eq!(port, Some(80));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod journal;

pub use journal::Journal;

use parking_lot::{Mutex, MutexGuard};
use redb::{ReadTransaction, ReadableDatabase, WriteTransaction};
use rustix::fs::{FallocateFlags, fallocate};
use std::cell::Cell;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Once;

/// A result whose error defaults to [`redb::Error`].
pub type Result<T, E = redb::Error> = std::result::Result<T, E>;

/// Maximum number of bytes to preallocate past the end of the file.
const MAX_PREALLOCATION: u64 = 16 * 1024 * 1024;

type Opener = Box<dyn Fn() -> Result<redb::Database> + Send + Sync>;

/// An open database file. Transactions run one at a time.
pub struct Database {
    /// Path of the database file, used for preallocation.
    path: PathBuf,
    open: Opener,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The open database, or `None` if the file could not be reopened after a failure.
    database: Option<redb::Database>,
    /// Size of the file, in bytes, at the time of the last preallocation.
    allocated: u64,
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Database {
    /// Opens the database at `path`, creating it if necessary. `cache` is the page cache size in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be created or read, is corrupt, or is already open.
    pub fn open(path: &Path, cache: usize) -> Result<Self> {
        if !path.exists() {
            // redb rejects a partially created file, so create it under a temporary name and rename it.
            let half = path.with_extension("half");
            match std::fs::remove_file(&half) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
                _ => drop(redb::Database::create(&half)?),
            }
            std::fs::rename(&half, path)?;
        }
        let file = path.to_owned();
        let open = move || {
            let create = || redb::Database::builder().set_cache_size(cache).create(&file);
            Ok(explain_panic(&file, "Restore the file from a backup", create)?)
        };
        Self::with(path, Box::new(open))
    }

    fn with(path: &Path, open: Opener) -> Result<Self> {
        let state = State { database: Some(open()?), allocated: 0 };
        let database = Self { path: path.to_owned(), open, state: Mutex::new(state) };
        database.allocate(&mut database.lock());
        Ok(database)
    }

    /// Runs `read` on a snapshot of the last committed state.
    ///
    /// # Errors
    ///
    /// Returns the error from `read`, or fails if the file cannot be reopened or the transaction cannot
    /// start.
    pub fn read<T, E: From<redb::Error>>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut state = self.lock();
        let transaction = self.opened(&mut state)?.begin_read().map_err(redb::Error::from)?;
        read(&transaction)
    }

    /// Runs `change` in a write transaction and commits it atomically and durably.
    ///
    /// # Errors
    ///
    /// Returns the error from `change`, in which case nothing is changed. Also fails if the file cannot be
    /// reopened or the commit fails, for example on a full disk.
    pub fn write<T, E: From<redb::Error>>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut state = self.lock();
        let done = commit(self.opened(&mut state)?, change);
        match done {
            Ok(_) => self.allocate(&mut state),
            Err(_) => self.open_again(&mut state),
        }
        done
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic aborts the open transaction, so the state stays consistent.
        self.state.lock()
    }

    fn opened<'a>(&self, state: &'a mut State) -> Result<&'a redb::Database> {
        let database = match state.database.take() {
            Some(database) => database,
            None => (self.open)()?,
        };
        Ok(state.database.insert(database))
    }

    /// Closes and reopens the database. This is called after every failure. redb could recover from some
    /// failures without being reopened, but reopening is cheap.
    fn open_again(&self, state: &mut State) {
        // Release the file lock before reopening.
        drop(state.database.take());
        match (self.open)() {
            Ok(database) => state.database = Some(database),
            Err(error) => {
                tracing::warn!(file = %self.path.display(), %error, "failed to reopen the database. The next request will try to open the database again");
            }
        }
    }

    /// Reserves disk blocks for the current file and for the space that redb will add when it next grows the
    /// file. redb creates a sparse file, so it does not reserve the blocks itself.
    fn allocate(&self, state: &mut State) {
        let done = || -> std::io::Result<u64> {
            let length = std::fs::metadata(&self.path)?.len();
            if length != state.allocated {
                let file = File::options().write(true).open(&self.path)?;
                fallocate(&file, FallocateFlags::KEEP_SIZE, 0, length + length.min(MAX_PREALLOCATION))?;
            }
            Ok(length)
        };
        match done() {
            Ok(length) => state.allocated = length,
            // Not every filesystem supports `fallocate`. If the disk is full, the next write retries.
            Err(error) => {
                tracing::debug!(file = %self.path.display(), %error, "failed to preallocate database blocks")
            }
        }
    }
}

fn commit<T, E: From<redb::Error>>(
    database: &redb::Database,
    change: impl FnOnce(&WriteTransaction) -> Result<T, E>,
) -> Result<T, E> {
    let transaction = database.begin_write().map_err(redb::Error::from)?;
    let result = change(&transaction)?;
    transaction.commit().map_err(redb::Error::from)?;
    Ok(result)
}

/// Runs `open`, which opens or checks the redb file at `path`. If it panics, prints the path and `remedy`
/// after the panic message.
///
/// redb trusts a file that was closed cleanly, and can panic on a damaged one. A release build then aborts,
/// so there is no error to return.
pub fn explain_panic<T>(path: &Path, remedy: &str, open: impl FnOnce() -> T) -> T {
    thread_local!(static EXPLANATION: Cell<Option<String>> = const { Cell::new(None) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            previous(panic);
            if let Ok(Some(explanation)) = EXPLANATION.try_with(Cell::take) {
                eprintln!("{explanation}");
            }
        }));
    });
    EXPLANATION.set(Some(format!("failed to open {}: the file is damaged. {remedy}", path.display())));
    let result = open();
    EXPLANATION.set(None);
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use redb::backends::FileBackend;
    use redb::{BackendError, ReadableTableMetadata, StorageBackend, TableDefinition};
    use std::os::unix::fs::MetadataExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    const TABLE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("t");

    /// A disk that is full while the flag is set.
    #[derive(Debug)]
    struct Disk(FileBackend, Arc<AtomicBool>);

    impl Disk {
        fn check_space(&self) -> std::io::Result<()> {
            if self.1.load(Ordering::SeqCst) { Err(std::io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        }
    }

    impl StorageBackend for Disk {
        fn len(&self) -> Result<u64, BackendError> {
            self.0.len()
        }
        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            self.0.read(offset, out)
        }
        fn set_len(&self, len: u64) -> Result<(), BackendError> {
            self.check_space()?;
            self.0.set_len(len)
        }
        fn sync_data(&self) -> Result<(), BackendError> {
            self.0.sync_data()
        }
        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            self.check_space()?;
            self.0.write(offset, data)
        }
    }

    fn on_disk(path: &Path, full: &Arc<AtomicBool>) -> Database {
        let (file, full) = (path.to_owned(), Arc::clone(full));
        let open = move || {
            let file = File::options().read(true).write(true).create(true).truncate(false).open(&file);
            let backend = FileBackend::new(file.map_err(redb::Error::Io)?);
            Ok(redb::Database::builder().create_with_backend(Disk(backend, Arc::clone(&full)))?)
        };
        Database::with(path, Box::new(open)).unwrap()
    }

    fn put(database: &Database, key: u64, bytes: usize) -> Result<()> {
        database.write(|transaction| {
            transaction.open_table(TABLE)?.insert(key, vec![7; bytes].as_slice())?;
            Ok(())
        })
    }

    fn count(database: &Database) -> u64 {
        let counted: Result<u64> = database.read(|transaction| Ok(transaction.open_table(TABLE)?.len()?));
        counted.unwrap()
    }

    #[test]
    fn writes_succeed_again_when_a_full_disk_has_room() {
        let dir = tempfile::tempdir().unwrap();
        let full = Arc::new(AtomicBool::new(false));
        let database = on_disk(&dir.path().join("d.redb"), &full);
        put(&database, 1, 10).unwrap();
        full.store(true, Ordering::SeqCst);
        for _ in 0..3 {
            let refused = put(&database, 2, 10).unwrap_err();
            assert!(
                matches!(&refused, redb::Error::Io(error) if error.kind() == std::io::ErrorKind::StorageFull),
                "{refused}"
            );
        }
        full.store(false, Ordering::SeqCst);
        put(&database, 3, 10).unwrap();
        assert_eq!(count(&database), 2);
    }

    #[test]
    fn a_change_that_fails_by_itself_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(&dir.path().join("d.redb"), 1024 * 1024).unwrap();
        put(&database, 1, 10).unwrap();
        let refused: Result<()> = database.write(|transaction| {
            transaction.open_table(TABLE)?.remove(1)?;
            Err(redb::Error::ValueTooLarge(1))
        });
        assert!(matches!(refused, Err(redb::Error::ValueTooLarge(1))));
        assert_eq!(count(&database), 1);
    }

    #[test]
    fn the_blocks_of_the_file_and_of_its_next_growth_are_allocated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("d.redb");
        let database = Database::open(&path, 1024 * 1024).unwrap();
        let allocated =
            || (std::fs::metadata(&path).unwrap().blocks() * 512, std::fs::metadata(&path).unwrap().len());
        let (blocks, length) = allocated();
        assert!(blocks >= 2 * length, "{blocks} of {length}");
        put(&database, 1, 8 * 1024 * 1024).unwrap();
        let (blocks, longer) = allocated();
        assert!(longer > length && blocks >= longer + longer.min(MAX_PREALLOCATION), "{blocks} of {longer}");
    }
}
