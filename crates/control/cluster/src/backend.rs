//! The [`Backend`] trait and the types shared by its two implementations, embedded Raft ([`crate::raft`]) and
//! etcd ([`crate::etcd`]). [`crate::store`] selects the implementation.
//!
//! A store move, repair or restore copies the cluster state into a new store, called a *generation*. Each
//! generation starts from a [`Seed`], and the seed's index is the generation number. Managers in different
//! generations do not replicate to each other. Instead, a manager in an older generation switches to the
//! newer generation.

pub mod key;

use crate::config::RemoteManager;
use crate::error::{Error, Result};
use gantry_model::id::NodeId;
use gantry_model::node::NodeRole;
use gantry_planner::change::{Change, ChangeError, RejectedBatch};
use gantry_planner::{ObjectRef, State};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::watch;

/// A batch of changes, timestamped by the leader that proposed it. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Time of the proposal, according to the leader's clock.
    pub at: Timestamp,
    /// Changes to apply atomically.
    #[serde(with = "shared")]
    pub changes: Arc<Vec<Change>>,
    /// If set, the batch is rejected unless the state is at exactly this index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}

impl Command {
    /// Applies the batch atomically.
    pub fn apply(&self, state: &mut State, index: u64) -> Result<(), RejectedBatch> {
        if self.after.is_some_and(|after| after != state.index()) {
            return Err(RejectedBatch { which: 0, reason: ChangeError::OutOfSequence(ObjectRef::Cluster) });
        }
        state.apply(index, self.at, &self.changes)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} changes", self.changes.len())
    }
}

mod shared {
    //! Serializes an `Arc<Vec<Change>>` as a plain list.
    use gantry_planner::change::Change;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub fn serialize<S: Serializer>(changes: &Arc<Vec<Change>>, serializer: S) -> Result<S::Ok, S::Error> {
        changes.as_ref().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<Vec<Change>>, D::Error> {
        Vec::deserialize(deserializer).map(Arc::new)
    }
}

/// Error returned when a batch cannot be written to the store.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The state changed concurrently, or a name is already in use.
    #[error("the batch was rejected")]
    Refused(#[source] RejectedBatch),
    /// There is no leader or no quorum. The batch may still be committed later.
    #[error("no swarm leader is available")]
    NoLeader,
    /// The store is not accepting writes.
    #[error("{0}")]
    Failed(String),
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NoLeader => Error::no_leader(),
            ProposeError::Failed(text) => Error::internal(text),
            ProposeError::Refused(refused) => match refused.reason {
                ChangeError::OutOfSequence(_) => Error::out_of_sequence(),
                ChangeError::Missing(object) => Error::not_found(format!("{object} not found")),
                taken @ ChangeError::PortConflict { .. } => Error::invalid(taken.to_string()),
                conflict @ ChangeError::NameConflict { .. } => Error::exists(conflict.to_string()),
                exists @ ChangeError::Exists(_) => Error::exists(exists.to_string()),
            },
        }
    }
}

/// A manager's position in the store's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogState {
    /// Whether this manager is the leader.
    pub leads: bool,
    /// Current election term.
    pub term: u64,
    /// Index of the last log entry.
    pub last: u64,
    /// Index of the last applied entry.
    pub applied: u64,
}

/// How up to date a manager's log is. A greater value is more up to date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogProgress {
    /// Raft term of the last entry, or 0 with etcd.
    pub term: u64,
    /// Index of the last entry.
    pub index: u64,
    /// Whether the manager still has every entry that it acknowledged.
    pub whole: bool,
}

/// Addresses of a store's members, by node ID.
pub type Members = BTreeMap<NodeId, String>;

/// Initial contents of a generation.
#[derive(Clone)]
pub struct Seed {
    /// Initial state, whose index is the generation number.
    pub state: State,
    /// Initial members.
    pub members: Members,
}

impl Seed {
    /// Creates the seed for a new store generation. The seed holds the initial state and members. The new
    /// store's indexes start at the generation number, which is at least the current Unix time in
    /// milliseconds. Indexes therefore keep increasing even after an old state is restored.
    pub fn next(state: &State, members: Members, present: u64) -> Self {
        let now = Timestamp::now().as_millisecond().unsigned_abs();
        let earliest = now.max(state.index().max(present).max(moved_to(state)) + 1);
        // Two managers may independently start a generation in the same millisecond. Offsetting by rank keeps
        // their numbers distinct.
        let managers = || state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager);
        let rank = managers().filter(|node| members.keys().all(|member| node.id < *member)).count();
        let generation = earliest.next_multiple_of(managers().count().max(1) as u64) + rank as u64;
        Self::new(state, members, generation)
    }

    /// Creates the seed for the given generation.
    pub fn new(state: &State, members: Members, generation: u64) -> Self {
        let mut state = state.clone();
        // An empty batch is never rejected.
        drop(state.apply(generation, Timestamp::UNIX_EPOCH, &[]));
        Self { state, members }
    }
}

/// Returns the generation to which `state` was last moved, or 0 if it was never moved.
pub fn moved_to(state: &State) -> u64 {
    state.cluster().map_or(0, |record| record.moved_to)
}

/// Computes the SHA-256 digest of all objects in `state`. Blocks the calling thread.
pub fn digest(state: &State) -> Result<String> {
    struct HashWriter(Sha256);
    impl io::Write for HashWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.update(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut hashing = HashWriter(Sha256::new());
    serde_json::to_writer(io::BufWriter::new(&mut hashing), state)
        .map_err(|e| Error::from_cause("hash the state", &e))?;
    Ok(hashing.0.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Runs `work` on the blocking thread pool.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    gantry_task::spawn_blocking(work)
        .await
        .map_err(|e| Error::from_cause("run a blocking swarm state operation", &e))?
}

/// A store backend, which provides the replicated log and leader election.
#[tonic::async_trait]
pub trait Backend: Any + Send + Sync {
    /// Appends a batch and returns the index at which it becomes visible. Leader only.
    async fn append(&self, command: Command) -> Result<u64, ProposeError>;
    /// Returns the local copy of the state.
    fn read(&self) -> Arc<State>;
    /// Subscribes to the index of the last applied entry.
    fn watch(&self) -> watch::Receiver<u64>;
    /// Confirms that this node is the leader and waits until it has applied every acknowledged write.
    async fn barrier(&self) -> Result<()>;
    /// Returns whether this node has applied its entire log.
    fn is_settled(&self) -> bool;
    /// Returns this node's position in the log.
    fn log_state(&self) -> LogState;

    /// Returns the elected leader, or `None` if no leader is known or this node's information is stale.
    fn elected(&self) -> Option<NodeId>;
    /// Returns the time since the last contact with a leader.
    fn leaderless(&self) -> Duration;
    /// Transfers leadership to another manager.
    async fn hand_over(&self) -> Result<()>;

    /// Returns all members, including those still catching up.
    fn members(&self) -> Vec<RemoteManager>;
    /// Returns the members that are eligible for leadership.
    fn voters(&self) -> BTreeSet<NodeId>;
    /// Returns the reachable members, including this node. Only reliable on the leader.
    fn reachable(&self) -> BTreeSet<NodeId>;
    /// Returns whether the store would remain available if member `id` were lost. The result is reliable only
    /// if this manager is the leader.
    fn can_lose(&self, id: &NodeId) -> bool;
    /// Adds a manager. Leader only. See [`crate::raft::rejoin_guard`] for `incarnation`.
    async fn add_member(&self, id: NodeId, addr: String, incarnation: String) -> Result<()>;
    /// Removes a manager other than the leader. Leader only.
    async fn remove_member(&self, id: &NodeId) -> Result<()>;

    /// Describes the store's current transient problem, if any. Failures that require a restart are not
    /// reported here.
    fn problem(&self) -> Option<String> {
        None
    }
    /// Returns the reason if the backend stopped unexpectedly, for example after a failed log write.
    fn stopped(&self) -> Option<String> {
        None
    }
    /// If the backend has detected that a newer store generation replaced its own, returns the newer
    /// generation's number. This method does not cover store moves that are announced in a log entry.
    fn successor(&self) -> Option<u64> {
        None
    }
    /// Returns this node's log progress, including uncommitted entries.
    fn log_progress(&self) -> LogProgress;
    /// Returns the state including uncommitted entries, for use in a repair.
    fn newest(&self) -> State;
    /// Stops the backend. Its files can be removed afterward.
    async fn shutdown(&self);
}
