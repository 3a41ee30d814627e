//! A manager's on-disk copy of the state stored in etcd. Normal operation does not need the copy. The manager
//! uses the copy to detect that etcd was rolled back. A repair also starts from the copy.

use super::Shared;
use super::replica::{Replica, Snapshot};
use crate::backend::blocking;
use crate::backend::key::StoreKey;
use crate::error::{Error, Result};
use crate::identity::files;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const FILE: &str = "copy";
/// Name of the file that holds the highest log index this manager has seen. The file is cheap to write, so it
/// stays current even when the on-disk copy of the state lags behind.
const HIGHEST_INDEX_FILE: &str = "seen";
/// Minimum interval between copies.
const MIN_COPY_INTERVAL: Duration = Duration::from_secs(1);
/// Limits how often the on-disk copy is rewritten while etcd is healthy. The delay after each write is the
/// write's duration multiplied by this factor. For example, a 10 ms write is followed by a 1 s delay.
const COPY_IDLE_FACTOR: u32 = 100;

/// Writes the on-disk copy of the state to `dir`. Performs blocking I/O.
pub fn write(dir: &Path, key: &StoreKey, replica: &Replica) -> Result<()> {
    files::replace(&dir.join(FILE), &key.seal(FILE, &replica.snapshot())?)
        .map_err(|e| Error::from_cause("save a local copy of the etcd state", &e))
}

/// Reads the on-disk copy of the state from `dir`. Returns an empty replica if the file is missing or
/// unreadable. Performs blocking I/O.
pub fn read(dir: &Path, key: &StoreKey) -> Replica {
    let Ok(sealed) = std::fs::read(dir.join(FILE)) else { return Replica::default() };
    key.unseal::<Snapshot>(FILE, &sealed).map(Replica::from).unwrap_or_else(|error| {
        tracing::warn!(%error, "ignoring unreadable local copy of the etcd state");
        Replica::default()
    })
}

/// Returns the highest log index that this manager has seen, as saved in the directory `dir`. If no index was
/// saved, returns 0. Performs blocking I/O.
pub fn seen(dir: &Path) -> u64 {
    std::fs::read_to_string(dir.join(HIGHEST_INDEX_FILE)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Rewrites the on-disk copy of the state periodically, and once more at shutdown.
pub async fn run(shared: Arc<Shared>, dir: PathBuf) {
    let (mut written, mut due) = (shared.view().replica.mark, Instant::now());
    let mut seen = shared.view().seen;
    loop {
        let is_last = shared.stop.run_until_cancelled(tokio::time::sleep(MIN_COPY_INTERVAL)).await.is_none();
        let replica = shared.view().replica.clone();
        let mark = replica.mark;
        if mark.index > seen {
            let file = dir.join(HIGHEST_INDEX_FILE);
            let noted =
                blocking(move || Ok(files::replace(&file, mark.index.to_string().as_bytes()).is_ok())).await;
            seen = if noted == Ok(true) { mark.index } else { seen };
        }
        let begun = Instant::now();
        if mark != written && (is_last || begun >= due || shared.view().problem().is_some()) {
            let (dir, key) = (dir.clone(), shared.tree.key.clone());
            match blocking(move || write(&dir, &key, &replica)).await {
                Ok(()) => written = mark,
                Err(error) => {
                    tracing::debug!(%error, "failed to save a local copy of the etcd state; retrying")
                }
            }
            due = begun + begun.elapsed() * COPY_IDLE_FACTOR;
        }
        if is_last {
            return;
        }
    }
}
