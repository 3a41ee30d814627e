//! The store: propose changes, read the state, follow it. The embedded Raft ([`crate::raft`]) and etcd ([`crate::etcd`])
//! stand behind one trait, [`Backend`].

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

/// After this long without a leader, there must be too few managers: an election takes only a fraction of
/// this time.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);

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

    /// Raft itself, if this is the embedded store.
    pub fn embedded(&self) -> Option<&Embedded> {
        let backend: &dyn Any = &*self.backend;
        backend.downcast_ref()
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
        if !error.is_no_leader || self.embedded().is_some() {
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
        let index = self.write(gantry_planner::upgrade::encode(&self.read(), changes), None).await?;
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
