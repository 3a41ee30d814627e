//! The store: propose changes, read the state, follow it. The embedded Raft ([`crate::raft`]) and etcd ([`crate::etcd`])
//! stand behind one trait, [`Backend`].
//!
//! A cluster's state can go on in another store: after a move, a repair or a restore. Each store is a *generation*. It begins
//! with a [`Seed`], and its number is the index of that. Managers of different generations do not work together, and the one
//! with the lower number follows the other.

pub mod key;
pub mod spec;
pub mod store_dir;
mod threads;

use crate::clocks::Clocks;
use crate::config::{RemoteManager, Timing};
use crate::error::{Error, NO_LEADER, Result};
use crate::etcd::Etcd;
use crate::raft::store::Embedded;
use crate::rpc::dial::Dialer;
use gantry_model::id::NodeId;
use gantry_model::node::NodeRole;
use gantry_planner::change::{Change, ChangeError, RejectedBatch};
use gantry_planner::{ObjectRef, State, clock};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};
use store_dir::{Description, StoreDir};
use threads::Threads;
use tokio::sync::{RwLock, RwLockWriteGuard, watch};

/// After this long without a leader, there must be too few managers: an election takes only a fraction of
/// this time.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);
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
pub trait Backend: Send + Sync {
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
    /// Raft itself, if this is the embedded store.
    fn embedded(&self) -> Option<&Embedded> {
        None
    }
    /// Stops taking part. The files may be removed afterwards.
    async fn shutdown(&self);
}

/// The store of this manager. Clones are handles to the same store.
#[derive(Clone)]
pub struct Store {
    backend: Arc<dyn Backend>,
    id: NodeId,
    description: Arc<Description>,
    clocks: Arc<Clocks>,
    /// Shared by all proposals, so that a move can hold them back.
    gate: Arc<RwLock<()>>,
    _threads: Arc<Threads>,
}

impl std::ops::Deref for Store {
    type Target = dyn Backend;

    fn deref(&self) -> &Self::Target {
        &*self.backend
    }
}

impl Store {
    /// Opens the store that the shelf names.
    pub async fn open(store_dir: &StoreDir, id: NodeId, dialer: Dialer, timing: Timing) -> Result<Self> {
        let own = store_dir.clone();
        let description = blocking(move || own.open()).await?;
        let generation = description.generation;
        let dir = store_dir.dir(generation);
        let (etcd, keystore, own) = (description.etcd.clone(), store_dir.keystore().clone(), id.clone());
        let (threads, backend) = Threads::start::<Arc<dyn Backend>>(async move {
            Ok(match etcd {
                Some(access) => Arc::new(Etcd::open(&access, generation, dir, own, timing).await?) as _,
                None => {
                    Arc::new(Embedded::open(&dir, &keystore, generation, own, dialer, timing).await?) as _
                }
            })
        })
        .await?;
        Ok(Self {
            backend,
            id,
            description: Arc::new(description),
            clocks: Arc::default(),
            gate: Arc::default(),
            _threads: Arc::new(threads),
        })
    }

    /// Id of this node.
    pub fn id(&self) -> &NodeId {
        &self.id
    }

    /// Which store this is.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// The generation to which the state has moved, if it has. This store then has no leader any more.
    pub fn moved_to(&self) -> Option<u64> {
        Some(moved_to(&self.read()))
            .filter(|generation| *generation > self.description.generation)
            .or_else(|| self.successor())
    }

    /// The clocks of the other nodes.
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// By how many milliseconds the cluster's clock is ahead of this node's.
    pub fn clock_offset(&self) -> i64 {
        clock::offset(&self.read(), &self.id, &self.voters(), |node| self.clocks.ahead(node))
    }

    /// The cluster's time. All times in the store come from here.
    pub fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        own.checked_add(SignedDuration::from_millis(self.clock_offset())).unwrap_or(own)
    }

    /// Waits until this node has applied the entry with this index.
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> Result<()> {
        let mut applied = self.watch();
        let reached = tokio::time::timeout(limit, applied.wait_for(|now| *now >= index)).await;
        match reached {
            Ok(Ok(_)) => Ok(()),
            _ => {
                Err(Error::unavailable(format!("this manager did not catch up with change {index} in time")))
            }
        }
    }

    /// Whether this node leads.
    pub fn leads(&self) -> bool {
        self.elected().is_some_and(|leader| leader == self.id) && self.moved_to().is_none()
    }

    /// The leader as this node sees it, with its address.
    pub fn leader(&self) -> Option<RemoteManager> {
        let leader = self.elected().filter(|_| self.moved_to().is_none())?;
        self.members().into_iter().find(|member| member.node_id == leader)
    }

    /// Waits until this node sees a leader.
    pub async fn wait_leader(&self, limit: Duration) -> Result<RemoteManager> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(leader) = self.leader() {
                return Ok(leader);
            }
            if Instant::now() >= deadline || self.moved_to().is_some() {
                return Err(self.explain(Error::no_leader()));
            }
            // The answer also depends on the clock, so there is no event to wait for.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// How long a write may wait for a leader: only as long as the others may still be electing one.
    pub fn leader_timeout(&self) -> Duration {
        LEADERLESS_TIMEOUT.saturating_sub(self.leaderless())
    }

    /// Docker's words for a missing leader blame the managers. With etcd, they are replaced by the cause.
    pub fn explain(&self, error: Error) -> Error {
        if error.message != NO_LEADER || self.embedded().is_some() {
            return error;
        }
        let reason =
            self.problem().unwrap_or_else(|| "the manager that has the lease in etcd does not answer".into());
        Error::unavailable(format!("The swarm does not have a leader: {reason}"))
    }

    /// Checks that this node leads, and waits until it has applied every acknowledged write. A new leader may
    /// have some of them only in its log.
    pub async fn confirm(&self) -> Result<()> {
        self.barrier().await?;
        self.moved_to().map_or(Ok(()), |_| Err(Error::no_leader()))
    }

    /// Writes changes to the store, all or none. Only the leader can do it. Returns the index at which they
    /// are visible.
    pub async fn propose(&self, changes: Vec<Change>) -> Result<u64, ProposeError> {
        let _open = self.gate.read().await;
        let index = self.write(changes, None).await?;
        // A new leader may only have learnt now that the state has moved before this batch.
        self.moved_to().map_or(Ok(index), |_| Err(ProposeError::NoLeader))
    }

    async fn write(&self, changes: Vec<Change>, after: Option<u64>) -> Result<u64, ProposeError> {
        if !self.leads() {
            return Err(ProposeError::NoLeader);
        }
        self.append(Command { at: self.now(), changes: Arc::new(changes), after }).await
    }

    /// Holds back all other proposals of this manager, and returns the state after the last one.
    pub async fn freeze(&self) -> Result<FreezeGuard<'_>, ProposeError> {
        let closed = self.gate.write().await;
        self.write(Vec::new(), None).await?;
        match self.moved_to() {
            None => Ok(FreezeGuard { store: self, state: self.read(), _closed: closed }),
            Some(_) => Err(ProposeError::NoLeader),
        }
    }
}

/// A store whose proposals wait until this is dropped.
pub struct FreezeGuard<'s> {
    store: &'s Store,
    /// Its state.
    pub state: Arc<State>,
    _closed: RwLockWriteGuard<'s, ()>,
}

impl FreezeGuard<'_> {
    /// Writes one more batch. It is refused if another leader has written meanwhile.
    pub async fn end_with(self, changes: Vec<Change>) -> Result<u64, ProposeError> {
        self.store.write(changes, Some(self.state.index())).await
    }
}
