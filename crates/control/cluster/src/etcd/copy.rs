//! A manager's own copy of the state in etcd. No manager needs it to work. It shows that an etcd has gone back in time, and
//! a repair can start from it.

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
/// Holds the highest index. It costs nothing, so it is fresh even if the copy is not.
const HIGHEST_INDEX_FILE: &str = "seen";
/// The shortest time between two copies.
const MIN_COPY_INTERVAL: Duration = Duration::from_secs(1);
/// Copies take one part in so many of the time, as long as etcd works.
const COPY_IDLE_FACTOR: u32 = 100;

/// Writes the copy. Blocks.
pub fn write(dir: &Path, key: &StoreKey, replica: &Replica) -> Result<()> {
    files::replace(&dir.join(FILE), &key.seal(FILE, &replica.snapshot())?)
        .map_err(|e| Error::from_cause("keep a copy of the state in etcd", &e))
}

/// The copy; an empty replica if there is none that can be read. Blocks.
pub fn read(dir: &Path, key: &StoreKey) -> Replica {
    let Ok(sealed) = std::fs::read(dir.join(FILE)) else { return Replica::default() };
    key.unseal::<Snapshot>(FILE, &sealed).map(Replica::from).unwrap_or_else(|error| {
        tracing::warn!(%error, "this manager's copy of the state is of no use");
        Replica::default()
    })
}

/// The highest index that was noted; 0 if none was. Blocks.
pub fn seen(dir: &Path) -> u64 {
    std::fs::read_to_string(dir.join(HIGHEST_INDEX_FILE)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Keeps the copy fresh, for the last time when the manager stops.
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
                Err(error) => tracing::debug!(%error, "trying again"),
            }
            due = begun + begun.elapsed() * COPY_IDLE_FACTOR;
        }
        if is_last {
            return;
        }
    }
}
