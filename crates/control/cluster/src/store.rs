//! The store API for proposing changes and for reading and watching the state. Embedded Raft
//! ([`crate::raft`]) and etcd ([`crate::etcd`]) both implement its [`Backend`] trait.

pub mod store_dir;
mod threads;

use crate::backend::{Backend, Command, ProposeError, blocking, moved_to};
use crate::clocks::Clocks;
use crate::config::{RemoteManager, Timing};
use crate::error::{Error, Result};
use crate::etcd::Etcd;
use crate::raft::store::Embedded;
use crate::rpc::dial::Dialer;
use gantry_model::id::NodeId;
use gantry_planner::change::Change;
use gantry_planner::{State, clock};
use jiff::{SignedDuration, Timestamp};
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store_dir::{Description, StoreDir};
use threads::Threads;
use tokio::sync::{RwLock, RwLockWriteGuard};

/// How long the cluster can be without a leader before quorum is assumed lost. A normal election is much
/// shorter.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The store of this manager. Clones are handles to the same store.
#[derive(Clone)]
pub struct Store {
    backend: Arc<dyn Backend>,
    id: NodeId,
    description: Arc<Description>,
    clocks: Arc<Clocks>,
    /// Blocks proposals while the state is moved to another store. Proposals take the read lock, and the move
    /// takes the write lock.
    gate: Arc<RwLock<()>>,
    threads: Arc<Threads>,
}

impl std::ops::Deref for Store {
    type Target = dyn Backend;

    fn deref(&self) -> &Self::Target {
        &*self.backend
    }
}

impl Store {
    /// Opens the current store recorded in `store_dir`.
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
            threads: Arc::new(threads),
        })
    }

    /// Runs a task on the store's own threads.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.threads.spawn(task)
    }

    /// Returns this node's ID.
    pub fn id(&self) -> &NodeId {
        &self.id
    }

    /// Returns the Raft backend if this is the embedded store.
    pub fn embedded(&self) -> Option<&Embedded> {
        let backend: &dyn Any = &*self.backend;
        backend.downcast_ref()
    }

    /// Returns the store's generation and location.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// If a newer store generation has replaced this store, returns the newer generation's number. A store
    /// that has been replaced no longer has a leader.
    pub fn moved_to(&self) -> Option<u64> {
        Some(moved_to(&self.read()))
            .filter(|generation| *generation > self.description.generation)
            .or_else(|| self.successor())
    }

    /// Returns the measured offsets between other nodes' clocks and the local clock.
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// Returns how many milliseconds the cluster clock is ahead of the local clock.
    pub fn clock_offset(&self) -> i64 {
        clock::offset(&self.read(), &self.id, &self.voters(), |node| self.clocks.ahead(node))
    }

    /// Returns the cluster time, which is the source of all timestamps in the store.
    pub fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        own.checked_add(SignedDuration::from_millis(self.clock_offset())).unwrap_or(own)
    }

    /// Waits until this node has applied the log entry at `index`.
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> Result<()> {
        let mut applied = self.watch();
        let reached = tokio::time::timeout(limit, applied.wait_for(|now| *now >= index)).await;
        match reached {
            Ok(Ok(_)) => Ok(()),
            _ => {
                Err(Error::unavailable(format!("timed out waiting for this manager to apply change {index}")))
            }
        }
    }

    /// Returns whether this node is the leader.
    pub fn leads(&self) -> bool {
        self.elected().is_some_and(|leader| leader == self.id) && self.moved_to().is_none()
    }

    /// Returns the current leader's ID and address, as seen by this node.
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
            // Poll, because leadership also depends on elapsed time and has no event to wait for.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns how much longer a write should wait for a leader to be elected. The result shrinks to zero as
    /// the time without a leader approaches `LEADERLESS_TIMEOUT`.
    pub fn leader_timeout(&self) -> Duration {
        LEADERLESS_TIMEOUT.saturating_sub(self.leaderless())
    }

    /// If the store is etcd, replaces Docker's "no leader" message with the actual cause. Docker's message
    /// would wrongly suggest that the managers have lost quorum.
    pub fn explain(&self, error: Error) -> Error {
        if !error.is_no_leader || self.embedded().is_some() {
            return error;
        }
        let reason = self
            .problem()
            .unwrap_or_else(|| "the manager holding the etcd leader lease is not responding".into());
        Error::unavailable(format!("The swarm does not have a leader: {reason}"))
    }

    /// Confirms that this node is the leader, and waits until this node has applied every acknowledged write.
    /// The wait is needed because a new leader may not have applied all entries in its log yet.
    pub async fn confirm(&self) -> Result<()> {
        self.barrier().await?;
        self.moved_to().map_or(Ok(()), |_| Err(Error::no_leader()))
    }

    /// Atomically commits `changes` and returns the index at which they are visible. Leader only.
    pub async fn propose(&self, changes: Vec<Change>) -> Result<u64, ProposeError> {
        let _open = self.gate.read().await;
        let index = self.write(changes, None).await?;
        // A new leader may only now have applied a store move that precedes this batch.
        self.moved_to().map_or(Ok(index), |_| Err(ProposeError::NoLeader))
    }

    async fn write(&self, changes: Vec<Change>, after: Option<u64>) -> Result<u64, ProposeError> {
        if !self.leads() {
            return Err(ProposeError::NoLeader);
        }
        self.append(Command { at: self.now(), changes: Arc::new(changes), after }).await
    }

    /// Freezes the store and returns a guard that holds the frozen state. While the guard exists, all other
    /// proposals on this manager wait.
    pub async fn freeze(&self) -> Result<FreezeGuard<'_>, ProposeError> {
        let closed = self.gate.write().await;
        self.write(Vec::new(), None).await?;
        match self.moved_to() {
            None => Ok(FreezeGuard { store: self, state: self.read(), _closed: closed }),
            Some(_) => Err(ProposeError::NoLeader),
        }
    }
}

/// Guard that blocks proposals until it is dropped.
pub struct FreezeGuard<'s> {
    store: &'s Store,
    /// The state at the time of the freeze.
    pub state: Arc<State>,
    _closed: RwLockWriteGuard<'s, ()>,
}

impl FreezeGuard<'_> {
    /// Commits `changes` as the last write to this store. Fails if another leader has written since the store
    /// was frozen.
    pub async fn end_with(self, changes: Vec<Change>) -> Result<u64, ProposeError> {
        self.store.write(changes, Some(self.state.index())).await
    }
}
