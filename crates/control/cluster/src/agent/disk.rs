//! The agent's files: the last assignment and the observed statuses, so that a node can start without a
//! manager.
//!
//! `agent.json` holds the complete state, and `agent.log` the changes since then, with one record for each.
//! So the cost of one more task does not depend on how many there are. When the log has become as long as
//! `agent.json`, the complete state is written again. It names a new log, so records of the old log are
//! ignored.

use super::{Agent, ReceivedAssignment};
use crate::assignment::AssignmentChange;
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

/// The names under which the vault seals the file and its records. They are part of the format.
const ASSIGNMENT_SEAL_LABEL: &str = "this node's orders";
const RECORD_SEAL_LABEL: &str = "a change of this node's orders";
/// Version of the format, for the log's records too.
const FORMAT: u32 = 1;
/// Reports within this time are written together.
const WRITE_BATCH_DELAY: Duration = Duration::from_millis(100);
/// A log that is shorter than this never causes a new complete file.
const MIN_COMPACTION_BYTES: usize = 64 << 10;

/// The content of `agent.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentFile<A = Assignment> {
    /// Version of the format.
    pub format: u32,
    /// The last assignment.
    #[serde(rename = "orders")]
    pub assignment: A,
    /// The last observed status of each task.
    pub statuses: BTreeMap<TaskId, TaskStatus>,
    /// Name of the log whose records belong to this file.
    #[serde(default)]
    pub log: String,
}

/// One record of the log.
#[derive(Serialize, Deserialize)]
struct Record {
    log: String,
    #[serde(rename = "orders")]
    assignment: AssignmentChange,
    /// `None` means that the task's status is forgotten.
    statuses: BTreeMap<TaskId, Option<TaskStatus>>,
}

/// The last content that this process has written to disk, if it is known.
#[derive(Default)]
pub struct Disk(Option<PersistedState>);

struct PersistedState {
    received: Arc<ReceivedAssignment>,
    statuses: BTreeMap<TaskId, TaskStatus>,
    log: String,
    file: File,
    /// How many more bytes the log may get.
    remaining_bytes: usize,
}

/// Reads the files, if there are any. Blocks.
pub fn load(dir: &Path, keystore: &Keystore) -> Result<Option<AgentFile>> {
    let path = dir.join("agent.json");
    let operation = || format!("read {}", path.display());
    let Some(bytes) = read(&path).map_err(|e| Error::from_cause(operation(), &e))? else { return Ok(None) };
    let bytes =
        keystore.unseal(ASSIGNMENT_SEAL_LABEL, bytes).map_err(|e| Error::from_cause(operation(), &e))?;
    let mut saved: AgentFile =
        format::read(&bytes, FORMAT).map_err(|e| Error::from_cause(operation(), &e))?;
    let log = log_path(dir);
    let records = read(&log).map_err(|e| Error::from_cause(format!("read {}", log.display()), &e))?;
    let mut rest = records.as_deref().unwrap_or_default();
    // The last record may be incomplete. Then its write was never confirmed to anyone.
    while let Some(record) = next_record(&mut rest, keystore).filter(|record| record.log == saved.log) {
        record.assignment.apply(&mut saved.assignment);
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

/// A record is its length and its sealed bytes.
fn next_record(rest: &mut &[u8], keystore: &Keystore) -> Option<Record> {
    let (length, behind) = rest.split_first_chunk::<4>()?;
    let (sealed, behind) = behind.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *rest = behind;
    crate::json::from_slice(&keystore.unseal(RECORD_SEAL_LABEL, sealed.to_vec()).ok()?).ok()
}

/// Writes the newest assignment and reports. Returns when they are durable. Only one writer runs at a time,
/// so the newest data is written last.
pub async fn save(agent: &Agent) -> Result<()> {
    let shared = &agent.shared;
    let mut disk = Arc::clone(&shared.disk).lock_owned().await;
    let Some(received) = shared.assignment.borrow().clone() else { return Ok(()) };
    let statuses = shared.reports.all();
    let (dir, keystore) = (shared.config.dir.clone(), shared.config.keystore.clone());
    let written = gantry_task::spawn_blocking(move || disk.write(&dir, &keystore, received, statuses));
    written.await.map_err(|e| Error::from_cause("write the agent's file", &e))?
}

impl Disk {
    fn write(
        &mut self,
        dir: &Path,
        keystore: &Keystore,
        received: Arc<ReceivedAssignment>,
        statuses: BTreeMap<TaskId, TaskStatus>,
    ) -> Result<()> {
        // After a failure the content of the disk is unknown, so the next call writes the complete state.
        let written = match self.0.take() {
            Some(written) if written.remaining_bytes > 0 => written.append(keystore, received, statuses),
            _ => PersistedState::begin(dir, keystore, received, statuses),
        };
        self.0 = Some(written.map_err(|e| Error::from_cause("write the agent's file", &e))?);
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
        let assignment = AssignmentChange::between(&self.received.assignment, &received.assignment);
        let differing = statuses.iter().filter(|(task, status)| self.statuses.get(*task) != Some(status));
        let gone = self.statuses.keys().filter(|task| !statuses.contains_key(*task));
        let changed = differing.map(|(task, status)| (task.clone(), Some(status.clone())));
        let changed: BTreeMap<_, _> = changed.chain(gone.map(|task| (task.clone(), None))).collect();
        if !assignment.is_empty() || !changed.is_empty() {
            let record = Record { log: self.log.clone(), assignment, statuses: changed };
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

/// Writes observed statuses to disk until the agent stops. The worker itself writes an assignment before it
/// follows it.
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
            tracing::error!(%error, "this node would start with old reports");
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
        // The log does not grow for ever, and old records do not count after a new complete file.
        for round in 0..20 {
            let state = if round % 2 == 0 { TaskState::Starting } else { TaskState::Running };
            assert!(save(1000, state) < 2 << 20);
        }
        let read = load(dir.path(), &keystore).expect("read").expect("something");
        assert_eq!(read.statuses, statuses(1000, TaskState::Running));
    }
}
