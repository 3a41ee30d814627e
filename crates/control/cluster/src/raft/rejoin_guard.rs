//! Prevents a manager that starts with an empty log from voting, because Raft may still know its ID from an
//! earlier membership.
//!
//! Raft requires each member to retain its log and vote. A node has lost both if it was demoted and promoted
//! again, or if its log file is gone. While it replays the log, the node first sees its old memberships, so
//! it could vote for candidates that lack committed entries. If it was once the only member, it could even
//! elect itself and roll those entries back.
//!
//! Such a manager therefore generates a random ID, called an *incarnation*, which the leader records in the
//! membership. The node neither votes nor campaigns until that incarnation appears in its own log.
//!
//! The guard never withholds a vote that is needed for quorum, because the leader promotes the node to voter
//! only after the node has received that membership entry.

use super::Raft;
use crate::error::{Error, Result};
use crate::identity::{files, random};
use gantry_model::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Marker file that holds the incarnation while the node waits for membership.
const FILE: &str = "rejoin-guard";

/// Tracks whether this manager is still waiting to become a member.
#[derive(Debug)]
pub struct RejoinGuard {
    incarnation: String,
    file: PathBuf,
    waiting: AtomicBool,
}

impl RejoinGuard {
    /// Reads the marker file in `dir`. If the file is missing and the log is empty (`beginning` is `true`),
    /// creates the file with a new incarnation. Performs blocking I/O.
    pub fn open(dir: &Path, beginning: bool) -> Result<Self> {
        let file = dir.join(FILE);
        let operation = || format!("initialize the rejoin marker {}", file.display());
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

    /// Returns the random incarnation ID that the leader should record in the membership. The ID is empty if
    /// the node started with an existing log.
    pub fn incarnation(&self) -> &str {
        &self.incarnation
    }

    /// Returns whether this node is still waiting for its membership entry to appear in its own log.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }

    /// Waits until this node's log contains a membership with the node's current incarnation ID. Then allows
    /// the node to vote and to start elections. If Raft stops first, returns early.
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
            // Harmless: on the next start, the log already contains the incarnation.
            tracing::warn!(%error, "failed to remove the rejoin marker");
        }
        self.waiting.store(false, Ordering::Release);
        raft.runtime_config().elect(true);
        tracing::debug!(node = %id, "this manager can now vote, because the Raft log confirms that this manager is a member");
    }

    /// Removes the marker file from `dir` during a recovery. Performs blocking I/O.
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
        // The marker still applies if the process crashed after its first log write.
        let again = RejoinGuard::open(dir.path(), false).expect("open");
        assert!(again.is_waiting());
        assert_eq!(again.incarnation(), first.incarnation());
        RejoinGuard::forget(dir.path()).expect("forget");
        let settled = RejoinGuard::open(dir.path(), false).expect("open");
        assert!(!settled.is_waiting());
        assert_eq!(settled.incarnation(), "");
    }
}
