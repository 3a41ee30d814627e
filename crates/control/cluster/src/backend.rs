//! The [`Backend`] trait, which the embedded Raft ([`crate::raft`]) and etcd ([`crate::etcd`]) implement, and the types
//! that both use. [`crate::store`] chooses between them.
//!
//! A cluster's state can go on in another store: after a move, a repair or a restore. Each store is a *generation*. It begins
//! with a [`Seed`], and its number is the index of that. Managers of different generations do not work together, and the one
//! with the lower number follows the other.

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

/// The entry of the cluster's record that names the generation to which the state has moved.
pub const MOVED_TO: &str = "store/moved-to";

/// A batch of changes, and the time of the leader that proposed it. Clones share the changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The time on the leader's clock.
    pub at: Timestamp,
    /// The changes. All of them are applied, or none.
    #[serde(with = "shared")]
    pub changes: Arc<Vec<Change>>,
    /// The batch is refused unless it directly follows the one with this index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}

impl Command {
    /// Applies the batch as a whole, or not at all.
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
    //! Writes a shared list to JSON like a normal list.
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

/// Why changes were not written to the store.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The state has changed meanwhile, or a name is taken.
    #[error("the batch was refused")]
    Refused(#[source] RejectedBatch),
    /// There is no leader, or no majority. The batch may still be committed later.
    #[error("the swarm has no leader here")]
    NoLeader,
    /// The store takes no writes.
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

/// Where a manager stands in the store's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogState {
    /// Whether it leads.
    pub leads: bool,
    /// Number of the election.
    pub term: u64,
    /// The newest entry of its log.
    pub last: u64,
    /// The newest entry that it has applied.
    pub applied: u64,
}

/// How much a manager knows. Of two managers, the one with the greater value knows more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogProgress {
    /// Raft's term of the newest entry; 0 with etcd.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
    /// Whether the manager still knows all that it has acknowledged.
    pub whole: bool,
}

/// The addresses of the managers that take part in a store.
pub type Members = BTreeMap<NodeId, String>;

/// What a generation begins with.
#[derive(Clone)]
pub struct Seed {
    /// The state. Its index is the number of the generation.
    pub state: State,
    /// The first members.
    pub members: Members,
}

impl Seed {
    /// The beginning of a new generation. Its number is at least the time in milliseconds, so that indexes do not go back when
    /// an old state is restored.
    pub fn next(state: &State, members: Members, present: u64) -> Self {
        let now = Timestamp::now().as_millisecond().unsigned_abs();
        let earliest = now.max(state.index().max(present).max(moved_to(state)) + 1);
        // Two managers may each begin one alone, in the same millisecond. Each has its own remainder, so the numbers differ.
        let managers = || state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager);
        let rank = managers().filter(|node| members.keys().all(|member| node.id < *member)).count();
        let generation = earliest.next_multiple_of(managers().count().max(1) as u64) + rank as u64;
        Self::new(state, members, generation)
    }

    /// The beginning of the generation with this number.
    pub fn new(state: &State, members: Members, generation: u64) -> Self {
        let mut state = state.clone();
        // An empty batch is never refused.
        drop(state.apply(generation, Timestamp::UNIX_EPOCH, &[]));
        Self { state, members }
    }
}

/// The generation to which a state was last moved; 0 if it never was.
pub fn moved_to(state: &State) -> u64 {
    state.cluster().and_then(|record| record.secrets.other.get(MOVED_TO)?.parse().ok()).unwrap_or(0)
}

/// The digest of all objects of a state. Blocks.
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
        .map_err(|e| Error::from_cause("digest the state", &e))?;
    Ok(hashing.0.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Runs work that blocks.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(|e| Error::from_cause("work on the swarm's state", &e))?
}

/// What keeps the log of a cluster, and decides which manager leads.
#[tonic::async_trait]
pub trait Backend: Any + Send + Sync {
    /// Writes a batch. Only the leader can do it. Returns the index at which it is visible.
    async fn append(&self, command: Command) -> Result<u64, ProposeError>;
    /// The state that this node knows.
    fn read(&self) -> Arc<State>;
    /// Follows the index of the last applied entry.
    fn watch(&self) -> watch::Receiver<u64>;
    /// Checks that this node is elected, and waits until it has applied every acknowledged write.
    async fn barrier(&self) -> Result<()>;
    /// Whether this node has applied all that it has.
    fn is_settled(&self) -> bool;
    /// Where this node stands.
    fn log_state(&self) -> LogState;

    /// The manager that is elected, if that is recent enough to rely on.
    fn elected(&self) -> Option<NodeId>;
    /// The time since the last sign of a leader.
    fn leaderless(&self) -> Duration;
    /// Leaves the leadership to another manager.
    async fn hand_over(&self) -> Result<()>;

    /// The managers that take part, with those that are still catching up.
    fn members(&self) -> Vec<RemoteManager>;
    /// Members that may lead.
    fn voters(&self) -> BTreeSet<NodeId>;
    /// Members that answer, and this node itself. Only the leader is sure to know them.
    fn reachable(&self) -> BTreeSet<NodeId>;
    /// Whether the others can go on without this member. Only the leader knows.
    fn can_lose(&self, id: &NodeId) -> bool;
    /// Adds a manager. Only the leader can do it. For `incarnation`, see [`crate::raft::rejoin_guard`].
    async fn add_member(&self, id: NodeId, addr: String, incarnation: String) -> Result<()>;
    /// Removes a manager other than the leader. Only the leader can do it.
    async fn remove_member(&self, id: &NodeId) -> Result<()>;

    /// What the store waits for, if something is wrong with it that goes away without a restart.
    fn problem(&self) -> Option<String> {
        None
    }
    /// Why the backend has stopped by itself, if it has. For example, its log could not be written.
    fn stopped(&self) -> Option<String> {
        None
    }
    /// The generation that has replaced this one, if the backend was told so outside its log.
    fn successor(&self) -> Option<u64> {
        None
    }
    /// How much this node knows, committed or not.
    fn log_progress(&self) -> LogProgress;
    /// The state with all of that, for a repair.
    fn newest(&self) -> State;
    /// Stops taking part. The files may be removed afterwards.
    async fn shutdown(&self);
}
