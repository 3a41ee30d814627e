//! A novice: a manager that starts without a log, under an id that Raft may know from an earlier time.
//!
//! Raft relies on each member to keep its log and its vote. A node that was demoted and promoted again has
//! neither. While the log is replayed to it, it first sees the memberships of its earlier time. So it would
//! vote for candidates that lack committed changes. If it once was the only member, it would even become
//! leader at once and undo them. The same is true for a node that has lost its log. So a manager that starts
//! without a log draws an *incarnation*, and the leader writes it into the membership. Until the node finds
//! its incarnation in its own log, it neither votes nor stands for election.
//!
//! This never withholds a vote that is needed. The leader makes the node a voter only after its log has
//! passed the entry that names it.

use super::Raft;
use crate::error::{Error, Result};
use crate::identity::{files, random};
use gantry_model::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Name of the file which says that the node waits, with its incarnation.
const FILE: &str = "novice";

/// Whether this manager is still waiting to become a member.
#[derive(Debug)]
pub struct RejoinGuard {
    incarnation: String,
    file: PathBuf,
    waiting: AtomicBool,
}

impl RejoinGuard {
    /// Reads the file in this folder. If there is none and the log is empty or missing (`beginning`), writes
    /// one. Blocks.
    pub fn open(dir: &Path, beginning: bool) -> Result<Self> {
        let file = dir.join(FILE);
        let operation = || format!("note the beginning in {}", file.display());
        let noted = match std::fs::read_to_string(&file) {
            Ok(noted) => Some(noted),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => None,
            Err(e) => return Err(Error::from_cause(operation(), &e)),
        };
        let incarnation = match noted {
            Some(noted) => noted,
            None if !beginning => String::new(),
            None => {
                let drawn = random::<12>().map_err(|e| Error::from_cause(operation(), &e))?;
                let text = drawn.iter().fold(String::new(), |mut text, byte| {
                    // Writing to a string cannot fail.
                    let _ = write!(text, "{byte:02x}");
                    text
                });
                files::replace(&file, text.as_bytes()).map_err(|e| Error::from_cause(operation(), &e))?;
                text
            }
        };
        let waiting = AtomicBool::new(!incarnation.is_empty());
        Ok(Self { incarnation, file, waiting })
    }

    /// The incarnation for the membership. It is empty if the node already had its log.
    pub fn incarnation(&self) -> &str {
        &self.incarnation
    }

    /// Whether the node's log does not yet name it as a member.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }

    /// Waits until the log names this incarnation, then lets the node vote and be elected. Ends with Raft.
    pub async fn until_member(self: std::sync::Arc<Self>, raft: Raft, id: NodeId) {
        let mut metrics = raft.metrics();
        loop {
            let named = metrics.borrow_watched().membership_config.membership().get_node(&id).cloned();
            if named.is_some_and(|member| member.incarnation == self.incarnation) {
                break;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
        let this = std::sync::Arc::clone(&self);
        let forgotten = gantry_task::spawn_blocking(move || remove(&this.file)).await;
        if let Ok(Err(error)) = forgotten {
            // The next start finds the file again. By then the log has the answer.
            tracing::warn!(%error, "the note of a new manager stays");
        }
        self.waiting.store(false, Ordering::Release);
        raft.runtime_config().elect(true);
        tracing::debug!(node = %id, "the log names this manager: it votes");
    }

    /// Removes the file of a folder, for recovery. Blocks.
    pub fn forget(dir: &Path) -> Result<()> {
        remove(&dir.join(FILE))
    }
}

fn remove(file: &Path) -> Result<()> {
    match std::fs::remove_file(file) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from_cause(format!("remove {}", file.display()), &e))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_without_a_log_waits_and_keeps_its_incarnation() {
        let dir = tempfile::tempdir().expect("folder");
        let first = RejoinGuard::open(dir.path(), true).expect("open");
        assert!(first.is_waiting());
        assert_eq!(first.incarnation().len(), 24);
        // The process died after its first write to the log. The file still counts.
        let again = RejoinGuard::open(dir.path(), false).expect("open");
        assert!(again.is_waiting());
        assert_eq!(again.incarnation(), first.incarnation());
        RejoinGuard::forget(dir.path()).expect("forget");
        let settled = RejoinGuard::open(dir.path(), false).expect("open");
        assert!(!settled.is_waiting());
        assert_eq!(settled.incarnation(), "");
    }
}
