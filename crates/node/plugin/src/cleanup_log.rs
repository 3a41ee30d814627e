//! Stores pending plugin cleanup calls in memory and on disk.
//!
//! A *holder* is a mount, endpoint or network that owns a plugin resource. While a holder is active, all of
//! its cleanup calls are stored in one file. Once the calls are ready to be sent, each call is stored in a
//! separate file.

use crate::error::{Error, Result};
use crate::kind::Kind;
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

/// A plugin call that releases a resource.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PendingCleanup {
    pub plugin: String,
    pub kind: Kind,
    pub method: String,
    pub request: Value,
}

/// The cleanup calls registered by one holder: the mount, endpoint or network that owns the plugin resources.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct HolderRecord {
    holder: String,
    pub pending: Vec<PendingCleanup>,
    /// Opaque data that the holder stores to describe its resources.
    #[serde(default)]
    pub memo: Value,
}

/// A cleanup that is ready to be sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DueCleanup {
    /// Sequence number that orders the cleanups waiting to be sent.
    number: u64,
    /// The name of the queue ("lane") that the cleanup belongs to. Cleanups in the same lane are sent
    /// sequentially.
    lane: String,
    pub since: SystemTime,
    pub cleanup: PendingCleanup,
}

/// All pending plugin cleanup calls on this node. A call is in `open` while its resource is still in use. The
/// call moves to `due` when it is ready to be sent.
#[derive(Debug, Default)]
pub(crate) struct CleanupLog {
    dir: Option<PathBuf>,
    pub open: Mutex<BTreeMap<String, HolderRecord>>,
    due: Mutex<BTreeMap<u64, DueCleanup>>,
    lane_locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    pub is_worker_started: AtomicBool,
}

fn unusable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::CleanupLog { path: path.to_owned(), source }
}

fn holder_file(holder: &str) -> String {
    Digest::from_content(holder.as_bytes()).hex() + ".open"
}

fn due_file(due: &DueCleanup) -> String {
    format!("{}.due", due.number)
}

fn warn(written: Result<()>) {
    if let Err(error) = written {
        tracing::warn!(
            error = chain(&error),
            "failed to save the list of pending plugin cleanups. If the daemon restarts, recent changes to \
             the list will be lost"
        );
    }
}

impl CleanupLog {
    pub fn open(dir: PathBuf) -> Result<Self> {
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            other => Some(other.map_err(unusable(&dir))?),
        };
        let (mut open, mut due) = (BTreeMap::new(), BTreeMap::new());
        for path in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
            let text = fs::read(&path).map_err(unusable(&path))?;
            let read = match path.extension().and_then(|extension| extension.to_str()) {
                Some("open") => serde_json::from_slice(&text)
                    .ok()
                    .map(|it: HolderRecord| drop(open.insert(it.holder.clone(), it))),
                Some("due") => {
                    serde_json::from_slice(&text).ok().map(|it: DueCleanup| drop(due.insert(it.number, it)))
                }
                _ => None,
            };
            // Remove partial files left by a crash or power failure.
            if read.is_none() {
                fs::remove_file(&path).map_err(unusable(&path))?;
            }
        }
        Ok(Self { dir: Some(dir), open: open.into(), due: due.into(), ..Self::default() })
    }

    /// Atomically replaces a file, or removes it if `content` is `None`.
    fn write(&self, name: &str, content: Option<&impl Serialize>) -> Result<()> {
        let Some(dir) = &self.dir else { return Ok(()) };
        let path = dir.join(name);
        let write = || {
            let Some(content) = content else {
                return fs::remove_file(&path)
                    .or_else(|error| if path.exists() { Err(error) } else { Ok(()) });
            };
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let draft = path.with_added_extension("new");
            fs::write(&draft, serde_json::to_vec(content)?)?;
            fs::rename(&draft, &path)
        };
        write().map_err(unusable(&path))
    }

    /// Updates the cleanup record of `holder` (a mount, endpoint or network). Must not be called concurrently
    /// for the same holder. The in-memory record is updated even if writing to disk fails.
    pub fn change(&self, holder: &str, change: impl FnOnce(&mut HolderRecord)) -> Result<()> {
        let known = self.open.lock().get(holder).cloned();
        let mut account =
            known.unwrap_or_else(|| HolderRecord { holder: holder.to_owned(), ..HolderRecord::default() });
        change(&mut account);
        let account = Some(account).filter(|account| !account.pending.is_empty());
        let written = self.write(&holder_file(holder), account.as_ref());
        match account {
            Some(account) => self.open.lock().insert(holder.to_owned(), account),
            None => self.open.lock().remove(holder),
        };
        written
    }

    /// Syncs the cleanup record of `holder` (a mount, endpoint or network) to disk.
    pub fn flush(&self, holder: &str) -> Result<()> {
        let path = self.dir.as_ref().map(|dir| dir.join(holder_file(holder)));
        let sync = |path: &Path| File::open(path).and_then(|file| file.sync_all()).map_err(unusable(path));
        path.iter().flat_map(|path| path.ancestors().take(3)).try_for_each(sync)
    }

    /// Moves the cleanup calls of `holder` (a mount, endpoint or network) to the send queues. Returns the
    /// names of the affected queues. The caller should drain the queues in the returned order.
    pub fn close(&self, holder: &str) -> Vec<String> {
        let Some(account) = self.open.lock().remove(holder) else { return Vec::new() };
        let (mut all, mut lanes) = (self.due.lock(), Vec::new());
        for cleanup in account.pending.into_iter().rev() {
            // Each mount has a unique ID, so it gets its own lane and a hung unmount does not block others.
            let lane = if cleanup.kind == Kind::Volume { holder } else { &cleanup.plugin }.to_owned();
            let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
            let due = DueCleanup { number, lane: lane.clone(), since: SystemTime::now(), cleanup };
            self.file(&due);
            all.insert(number, due);
            lanes.push(lane);
        }
        warn(self.write(&holder_file(holder), None::<&()>));
        lanes.dedup();
        lanes
    }

    /// Returns the names of the queues (lanes) that contain cleanups ready to be sent.
    pub fn lanes(&self) -> BTreeSet<String> {
        self.due.lock().values().map(|due| due.lane.clone()).collect()
    }

    /// Returns the oldest cleanup waiting in the queue named `lane`.
    pub fn first(&self, lane: &str) -> Option<DueCleanup> {
        self.due.lock().values().find(|due| due.lane == lane).cloned()
    }

    /// Acquires exclusive access to the cleanup queue named `lane`.
    pub async fn lock_lane(&self, lane: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.lane_locks.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(turns.entry(lane.to_owned()).or_default())
        };
        turn.lock_owned().await
    }

    /// Writes a queued cleanup call to disk so that it survives a daemon restart.
    pub fn file(&self, due: &DueCleanup) {
        warn(self.write(&due_file(due), Some(due)));
    }

    /// Removes a queued cleanup call from disk so that it is not resent after a restart.
    pub fn unfile(&self, due: &DueCleanup) {
        warn(self.write(&due_file(due), None::<&()>));
    }

    pub fn forget(&self, due: &DueCleanup) {
        self.unfile(due);
        self.due.lock().remove(&due.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pending_cleanups_of_this_release_are_read() {
        let dir = tempfile::tempdir().unwrap();
        for file in
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release")).unwrap().flatten()
        {
            fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
        }
        let log = CleanupLog::open(dir.path().to_owned()).unwrap();
        let holder = log.open.lock().keys().next().cloned().unwrap();
        assert!(dir.path().join(holder_file(&holder)).exists());
        let PendingCleanup { plugin, method, .. } = log.first(&log.close(&holder)[0]).unwrap().cleanup;
        assert_eq!((plugin.as_str(), method.as_str()), ("vols", "VolumeDriver.Unmount"));
    }
}
