//! Persists the latest cluster state, so that the node can restart without a manager.
//!
//! `overlay.json` holds a snapshot. Each later change appends one line to `overlay.log`. The cost
//! of adding a service therefore does not depend on the number of services. When the log grows as large as
//! the snapshot, a new snapshot and log are written.
//!
//! Log writes are not synced, so a host crash can lose them. That loss is harmless because the crash also
//! stops all containers. The agent fetches the latest state before any container could observe the stale
//! state.

use super::{Durability, file, read, remove, write};
use crate::error::Result;
use crate::id::random_hex;
use gantry_model::overlay::OverlayState;
use gantry_model::overlay::change::OverlayChange;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Minimum log size that triggers a new snapshot.
const MIN_COMPACTION_BYTES: u64 = 64 << 10;

#[derive(Serialize, Deserialize)]
struct Snapshot<S> {
    state: S,
    /// ID of the change log that belongs to this snapshot. The first line of the log contains the same ID.
    log: String,
}

/// The on-disk copy of the cluster network state, stored as a snapshot plus a change log.
#[derive(Debug)]
pub(crate) struct SavedOverlay {
    whole: PathBuf,
    log: PathBuf,
    /// The state currently on disk, if known.
    written: Mutex<Option<PersistedState>>,
}

#[derive(Debug)]
struct PersistedState {
    state: OverlayState,
    /// The log file, open for appending, or `None` if a previous daemon process wrote the log. A log from a
    /// previous process may end in a partial line, so appending to that log is unsafe.
    log: Option<Log>,
}

#[derive(Debug)]
struct Log {
    file: File,
    /// Bytes that can be appended before a new snapshot is due.
    remaining: u64,
}

impl SavedOverlay {
    pub fn new(dir: &Path) -> Self {
        Self { whole: dir.join("overlay.json"), log: dir.join("overlay.log"), written: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<PersistedState>> {
        self.written.lock()
    }

    /// Loads the most recently saved state, if any.
    pub fn load(&self) -> Result<Option<OverlayState>> {
        let Some(Snapshot { state, log }) = read(&self.whole)? else { return Ok(None) };
        let bytes = match fs::read(&self.log) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => other.map_err(file("read", &self.log))?,
        };
        let (mut state, mut lines) = (Some(state), bytes.split(|byte| *byte == b'\n'));
        if !log.is_empty() && lines.next() == Some(log.as_bytes()) {
            let changes = lines.map_while(|line| serde_json::from_slice::<OverlayChange>(line).ok());
            changes.for_each(|change| change.apply(&mut state));
        }
        *self.lock() = state.clone().map(|state| PersistedState { state, log: None });
        Ok(state)
    }

    /// Saves `state` to disk. If the state is unchanged, nothing is written, so the call succeeds even on a
    /// full disk.
    pub fn keep(&self, state: &OverlayState) -> Result<()> {
        let mut written = self.lock();
        if written.as_ref().is_some_and(|written| written.state == *state) {
            return Ok(());
        }
        // After a failure the content of the files is unknown, so the whole state is written.
        let appended = written.take().and_then(|old| old.log?.append(old.state, state));
        let log = appended.map_or_else(|| self.begin(state), Ok)?;
        *written = Some(PersistedState { state: state.clone(), log: Some(log) });
        Ok(())
    }

    fn begin(&self, state: &OverlayState) -> Result<Log> {
        let name = random_hex()?;
        write(&self.whole, Snapshot { state, log: name.clone() }, Durability::Disk)?;
        let remaining =
            fs::metadata(&self.whole).map_err(file("stat", &self.whole))?.len().max(MIN_COMPACTION_BYTES);
        let log = File::create(&self.log).and_then(|mut log| writeln!(log, "{name}").map(|()| log));
        Ok(Log { file: log.map_err(file("write", &self.log))?, remaining })
    }

    /// Deletes the files.
    pub fn forget(&self) -> Result<()> {
        *self.lock() = None;
        remove(&self.whole).and_then(|()| remove(&self.log))
    }
}

impl Log {
    /// Appends the change from `old` to `new`. Returns `None` if a new snapshot is needed instead.
    fn append(mut self, old: OverlayState, new: &OverlayState) -> Option<Self> {
        let change = OverlayChange::between(Some(&old), Some(new));
        let mut line = serde_json::to_vec(&change).ok()?;
        line.push(b'\n');
        self.remaining = self.remaining.checked_sub(line.len() as u64)?;
        // Changes only apply correctly to sorted lists, which this crate does not enforce, so verify the
        // result.
        let mut result = Some(old);
        change.apply(&mut result);
        (result.as_ref() == Some(new) && self.file.write_all(&line).is_ok()).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{NetworkId, NodeId};
    use gantry_model::overlay::{OverlayEndpoint, OverlayNetwork};
    use std::net::{IpAddr, Ipv4Addr};

    fn state(members: impl Iterator<Item = u32>) -> OverlayState {
        let address = |n: u32| IpAddr::from(Ipv4Addr::from(0x0a00_0000 + n));
        let endpoint = |n| {
            OverlayEndpoint {
                addresses: vec![address(n)],
                node_address: address(0),
                names: vec![],
                is_lost: None,
            }
            .into()
        };
        let network = OverlayNetwork {
            id: NetworkId::parse("net").unwrap(),
            name: "net".into(),
            team: None,
            vni: 1,
            subnets: vec![],
            gateways: vec![],
            mtu: None,
            internal: false,
            encrypted: false,
            ingress: false,
            endpoints: members.map(endpoint).collect(),
            services: vec![],
        };
        let node_id = NodeId::parse("node").unwrap();
        OverlayState { node_id, node_address: address(0), networks: vec![network.into()], ingress: None }
    }

    fn files() -> (tempfile::TempDir, SavedOverlay) {
        let dir = tempfile::tempdir().unwrap();
        let saved = SavedOverlay::new(dir.path());
        (dir, saved)
    }

    fn loaded(dir: &tempfile::TempDir) -> OverlayState {
        SavedOverlay::new(dir.path()).load().unwrap().unwrap()
    }

    #[test]
    fn one_member_more_among_a_thousand_is_one_short_line() {
        let (dir, saved) = files();
        saved.keep(&state(1..1000)).unwrap();
        let whole = fs::read(&saved.whole).unwrap();
        saved.keep(&state(1..1001)).unwrap();
        assert_eq!(fs::read(&saved.whole).unwrap(), whole);
        assert!(fs::read(&saved.log).unwrap().len() < 400);
        assert_eq!(loaded(&dir), state(1..1001));
    }

    #[test]
    fn a_torn_line_does_not_count_and_hides_no_later_one() {
        let (dir, saved) = files();
        (2..5).for_each(|end| saved.keep(&state(1..end)).unwrap());
        let log = fs::read(&saved.log).unwrap();
        fs::write(&saved.log, &log[..log.len() - 5]).unwrap();
        let next = SavedOverlay::new(dir.path());
        assert_eq!(next.load().unwrap(), Some(state(1..3)));
        next.keep(&state(1..9)).unwrap();
        assert_eq!(loaded(&dir), state(1..9));
    }

    #[test]
    fn the_log_of_an_earlier_whole_state_does_not_count() {
        let (dir, saved) = files();
        (2..4).for_each(|end| saved.keep(&state(1..end)).unwrap());
        let log = fs::read(&saved.log).unwrap();
        SavedOverlay::new(dir.path()).keep(&state(7..8)).unwrap();
        fs::write(&saved.log, log).unwrap();
        assert_eq!(loaded(&dir), state(7..8), "the writer died between the two files");
    }

    #[test]
    fn the_log_does_not_grow_for_ever() {
        let (dir, saved) = files();
        for first in (0..5000).step_by(100) {
            saved.keep(&state(first..first + 100)).unwrap();
            assert!(fs::metadata(&saved.log).unwrap().len() < MIN_COMPACTION_BYTES + 100);
            assert_eq!(loaded(&dir), state(first..first + 100));
        }
    }

    #[test]
    fn lists_in_any_order_are_read_as_they_were() {
        let (dir, saved) = files();
        for members in [[1, 2, 3], [3, 1, 2], [2, 9, 1]] {
            saved.keep(&state(members.into_iter())).unwrap();
            assert_eq!(loaded(&dir), state(members.into_iter()));
        }
    }
}
