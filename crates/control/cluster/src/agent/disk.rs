//! Persists the latest assignment and task statuses so that a node can start without a manager.
//!
//! `agent.json` holds a full snapshot, and `agent.log` holds one record per subsequent change, so the cost of
//! a write is independent of the number of tasks. When the log grows to the size of `agent.json`, a new
//! snapshot is written. Each snapshot has a fresh log ID, so records from the previous log are ignored.

use super::{Agent, ReceivedAssignment};
use crate::assignment::{OwnChange, SharedChange};
use crate::error::{Error, Result};
use crate::identity::files;
use crate::identity::keystore::Keystore;
use gantry_model::format;
use gantry_model::id::TaskId;
use gantry_model::task::TaskStatus;
use gantry_planner::Assignment;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Keystore labels under which the snapshot and the log records are encrypted. The labels are part of the
/// on-disk format.
const ASSIGNMENT_SEAL_LABEL: &str = "this node's assignment";
const RECORD_SEAL_LABEL: &str = "a change of this node's assignment";
/// Format version of both the snapshot and the log records.
const FORMAT: u32 = 4;
/// Window in which status reports are batched into one write.
const WRITE_BATCH_DELAY: Duration = Duration::from_millis(100);
/// Minimum log size before a new snapshot is written.
const MIN_COMPACTION_BYTES: usize = 64 << 10;

/// The content of `agent.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentFile<A = Assignment> {
    /// On-disk format version.
    pub format: u32,
    /// The last assignment.
    pub assignment: A,
    /// The last observed status of each task.
    pub statuses: BTreeMap<TaskId, TaskStatus>,
    /// ID of the log whose records apply on top of this snapshot.
    #[serde(default)]
    pub log: String,
}

/// A record in `agent.log`.
#[derive(Serialize, Deserialize)]
struct Record {
    log: String,
    own: OwnChange,
    shared: SharedChange,
    /// Changed statuses. `None` removes the task's status.
    statuses: BTreeMap<TaskId, Option<TaskStatus>>,
}

/// The state this process last wrote to disk, or `None` if unknown.
#[derive(Default)]
pub struct Disk(Option<PersistedState>);

struct PersistedState {
    received: Arc<ReceivedAssignment>,
    statuses: BTreeMap<TaskId, TaskStatus>,
    log: String,
    file: File,
    /// Bytes that can still be appended before the log is compacted.
    remaining_bytes: usize,
}

/// Loads the snapshot and replays the log, or returns `None` if there is no snapshot. Performs blocking I/O.
pub fn load(dir: &Path, keystore: &Keystore) -> Result<Option<AgentFile>> {
    let path = dir.join("agent.json");
    let operation = || format!("read {}", path.display());
    let Some(bytes) = read(&path).map_err(|e| Error::from_cause(operation(), &e))? else { return Ok(None) };
    let bytes =
        keystore.unseal(ASSIGNMENT_SEAL_LABEL, &bytes).map_err(|e| Error::from_cause(operation(), &e))?;
    let mut saved: AgentFile =
        format::read(&bytes, FORMAT).map_err(|e| Error::from_cause(operation(), &e))?;
    let log = log_path(dir);
    let records = read(&log).map_err(|e| Error::from_cause(format!("read {}", log.display()), &e))?;
    let mut rest = records.as_deref().unwrap_or_default();
    // A truncated final record is safe to ignore because its write was never acknowledged.
    while let Some(record) = next_record(&mut rest, keystore).filter(|record| record.log == saved.log) {
        record.own.apply(&mut saved.assignment);
        record.shared.apply(&mut saved.assignment.shared);
        for (task, status) in record.statuses {
            match status {
                Some(status) => drop(saved.statuses.insert(task, status)),
                None => drop(saved.statuses.remove(&task)),
            }
        }
    }
    Ok(Some(saved))
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

fn log_path(dir: &Path) -> PathBuf {
    dir.join("agent.log")
}

/// Decodes the next length-prefixed, sealed record and advances `rest`.
fn next_record(rest: &mut &[u8], keystore: &Keystore) -> Option<Record> {
    let (length, behind) = rest.split_first_chunk::<4>()?;
    let (sealed, behind) = behind.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *rest = behind;
    crate::json::from_slice(&keystore.unseal(RECORD_SEAL_LABEL, sealed).ok()?).ok()
}

/// Durably writes the latest assignment and statuses. Writes are serialized, so older data never overwrites
/// newer data.
pub async fn save(agent: &Agent) -> Result<()> {
    let shared = &agent.shared;
    let mut disk = Arc::clone(&shared.disk).lock_owned().await;
    let Some(received) = shared.assignment.borrow().clone() else { return Ok(()) };
    let statuses = shared.reports.all();
    let (dir, keystore) = (shared.config.dir.clone(), shared.config.keystore.clone());
    let written = gantry_task::spawn_blocking(move || disk.write(&dir, &keystore, received, statuses));
    written.await.map_err(|e| Error::from_cause("write the agent state file", &e))?
}

impl Disk {
    fn write(
        &mut self,
        dir: &Path,
        keystore: &Keystore,
        received: Arc<ReceivedAssignment>,
        statuses: BTreeMap<TaskId, TaskStatus>,
    ) -> Result<()> {
        // After a failure the on-disk state is unknown, so the next call writes a full snapshot.
        let written = match self.0.take() {
            Some(written) if written.remaining_bytes > 0 => written.append(keystore, received, statuses),
            _ => PersistedState::begin(dir, keystore, received, statuses),
        };
        self.0 = Some(written.map_err(|e| Error::from_cause("write the agent state file", &e))?);
        Ok(())
    }
}

impl PersistedState {
    fn begin(
        dir: &Path,
        keystore: &Keystore,
        received: Arc<ReceivedAssignment>,
        statuses: BTreeMap<TaskId, TaskStatus>,
    ) -> io::Result<Self> {
        let random = crate::identity::random::<17>().map_err(io::Error::other)?;
        let log = TaskId::from_random(random).to_string();
        let saved = AgentFile { format: FORMAT, assignment: &received.assignment, statuses, log };
        let bytes =
            keystore.seal(ASSIGNMENT_SEAL_LABEL, &serde_json::to_vec(&saved)?).map_err(io::Error::other)?;
        files::make_dir(dir).map_err(io::Error::other)?;
        files::replace(&dir.join("agent.json"), &bytes).map_err(io::Error::other)?;
        let AgentFile { statuses, log, .. } = saved;
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(0o600).open(log_path(dir))?;
        Ok(Self { received, statuses, log, file, remaining_bytes: bytes.len().max(MIN_COMPACTION_BYTES) })
    }

    fn append(
        mut self,
        keystore: &Keystore,
        received: Arc<ReceivedAssignment>,
        statuses: BTreeMap<TaskId, TaskStatus>,
    ) -> io::Result<Self> {
        let (old, new) = (&self.received.assignment, &received.assignment);
        let (own, shared) = (OwnChange::between(old, new), SharedChange::between(&old.shared, &new.shared));
        let differing = statuses.iter().filter(|(task, status)| self.statuses.get(*task) != Some(status));
        let gone = self.statuses.keys().filter(|task| !statuses.contains_key(*task));
        let changed = differing.map(|(task, status)| (task.clone(), Some(status.clone())));
        let changed: BTreeMap<_, _> = changed.chain(gone.map(|task| (task.clone(), None))).collect();
        if !own.is_empty() || !shared.is_empty() || !changed.is_empty() {
            let record = Record { log: self.log.clone(), own, shared, statuses: changed };
            let sealed =
                keystore.seal(RECORD_SEAL_LABEL, &serde_json::to_vec(&record)?).map_err(io::Error::other)?;
            let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
            self.file.write_all(&[&length.to_le_bytes()[..], &sealed].concat())?;
            self.file.sync_data()?;
            self.remaining_bytes = self.remaining_bytes.saturating_sub(sealed.len());
        }
        Ok(Self { received, statuses, ..self })
    }
}

/// Writes task status changes to disk until the agent stops. New assignments do not trigger a write here,
/// because the worker saves each assignment before applying it.
pub async fn keep(agent: Agent) {
    let mut changes = agent.shared.reports.changes();
    loop {
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = agent.shared.stop.cancelled() => return,
        }
        tokio::time::sleep(WRITE_BATCH_DELAY).await;
        changes.borrow_and_update();
        if let Err(error) = save(&agent).await {
            tracing::error!(%error, "failed to save task statuses to disk. If this node restarts, the node will load outdated statuses");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::task::{Task, TaskState};

    fn received(tasks: u32) -> Arc<ReceivedAssignment> {
        let mut assignment = Assignment::default();
        let task = |n| Task { id: TaskId::parse(&format!("t{n:05}")).expect("an id"), ..Task::default() };
        assignment.tasks = (0..tasks).map(|n| task(n).into()).collect();
        Arc::new(ReceivedAssignment { assignment, index: 1 })
    }

    fn statuses(tasks: u32, state: TaskState) -> BTreeMap<TaskId, TaskStatus> {
        let status = TaskStatus { state, ..TaskStatus::default() };
        received(tasks).assignment.task_ids().map(|task| (task, status.clone())).collect()
    }

    #[test]
    fn one_task_more_is_written_in_as_few_bytes_among_a_thousand_and_read_again() {
        let dir = tempfile::tempdir().expect("a folder");
        let keystore = Keystore::open(dir.path(), None).expect("a vault");
        let mut disk = Disk::default();
        let mut save = |tasks, state| {
            disk.write(dir.path(), &keystore, received(tasks), statuses(tasks, state)).expect("written");
            std::fs::metadata(log_path(dir.path())).expect("a log").len()
        };
        assert_eq!(save(1000, TaskState::Running), 0, "the whole");
        let one = save(1001, TaskState::Running);
        assert!((1..3000).contains(&one), "{one} bytes for one task");
        assert_eq!(save(1001, TaskState::Running), one, "nothing new");
        save(999, TaskState::Running);
        let read = load(dir.path(), &keystore).expect("read").expect("something");
        assert_eq!(
            (read.assignment, read.statuses),
            (received(999).assignment.clone(), statuses(999, TaskState::Running))
        );
        // A process that dies during a write leaves an incomplete record.
        let log = std::fs::read(log_path(dir.path())).expect("the log");
        std::fs::write(log_path(dir.path()), &log[..log.len() - 5]).expect("cut");
        let read = load(dir.path(), &keystore).expect("read").expect("something");
        assert_eq!(read.assignment, received(1001).assignment);
        // The log size is bounded, and records that predate a new snapshot are ignored.
        for round in 0..20 {
            let state = if round % 2 == 0 { TaskState::Starting } else { TaskState::Running };
            assert!(save(1000, state) < 2 << 20);
        }
        let read = load(dir.path(), &keystore).expect("read").expect("something");
        assert_eq!(read.statuses, statuses(1000, TaskState::Running));
    }
}
