//! The etcd store backend.
//!
//! etcd holds an encrypted snapshot and the same log of batches as the embedded store ([`tree`]). Every
//! manager applies the log to an in-memory replica. Only the manager whose lease owns the leader key may
//! append.
//!
//! | Task | Responsibility |
//! |---|---|
//! | [`log`] | Reads and watches the log, appends proposals, writes snapshots |
//! | [`lease`] | Renews the lease and campaigns for leadership |
//! | [`copy`] | Keeps a copy of the state on the local disk |

mod client;
pub mod copy;
mod lease;
mod log;
mod replica;
mod tls;
mod tree;

pub use tree::Tree;

use crate::backend::key::StoreKey;
use crate::backend::{Backend, Command, LogProgress, LogState, Members, ProposeError, blocking};
use crate::config::{RemoteManager, Timing};
use crate::error::{Error, Result};
use gantry_model::id::NodeId;
use gantry_model::store::StoreSpec;
use gantry_planner::State;
use log::Proposal;
use parking_lot::{RwLock, RwLockReadGuard};
use proto::KeyValue;
use replica::{Entry, Replica};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tree::Marker;

/// etcd API messages, generated from `proto/etcd.proto`.
#[allow(missing_docs, clippy::all)]
mod proto {
    tonic::include_proto!("etcdserverpb");
}

/// Shortest lease TTL that etcd grants with its default settings.
const MIN_LEASE_TTL: Duration = Duration::from_secs(2);
/// Timeout for revoking the lease on shutdown.
const LEASE_REVOKE_TIMEOUT: Duration = Duration::from_millis(500);

/// Connection settings and encryption key for an etcd store.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// Endpoints and credentials.
    pub spec: StoreSpec,
    /// Key that encrypts the stored values.
    pub key: StoreKey,
}

/// A manager's etcd backend.
pub struct Etcd {
    shared: Arc<Shared>,
    proposals: mpsc::UnboundedSender<Proposal>,
    tasks: TaskTracker,
}

/// State shared by the backend's tasks.
pub struct Shared {
    id: NodeId,
    tree: Tree,
    timing: Timing,
    view: RwLock<View>,
    applied: watch::Sender<u64>,
    /// Wakes the lease task.
    notify: Notify,
    stop: CancellationToken,
}

/// This manager's view of the etcd store.
struct View {
    replica: Replica,
    markers: BTreeMap<Marker, KeyValue>,
    lease: Option<Lease>,
    /// Whether the replica matched the contents of etcd when etcd last responded.
    is_sound: bool,
    /// Whether the replica has matched etcd at least once since startup. Until then, the replica holds only
    /// the copy loaded from disk.
    was_sound: bool,
    /// Highest log index that this manager had seen before startup. The on-disk copy of the state may have a
    /// lower index.
    seen: u64,
    /// Whether etcd has lost changes that this manager has seen.
    knows_more: bool,
    /// When a leader was last seen. Initially the startup time.
    led: Instant,
    /// Earliest time at which this manager may campaign for leadership.
    resting: Instant,
    problems: BTreeMap<ProblemKind, String>,
}

#[derive(Clone, Copy)]
struct Lease {
    id: i64,
    /// Time at which this manager sent the last lease renewal. etcd restarts the TTL later, when the renewal
    /// arrives. An expiry computed from the send time is therefore never too late.
    since: Instant,
}

/// The backend activity in which an error occurred. Variants are ordered by how informative their errors are,
/// from most to least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ProblemKind {
    Reading,
    Lease,
    Writing,
}

impl View {
    fn may_lead(&self, id: &NodeId) -> bool {
        self.is_sound && self.replica.members.contains_key(id) && self.resting <= Instant::now()
    }

    fn holder(&self, note: &Marker) -> Option<NodeId> {
        NodeId::parse(str::from_utf8(&self.markers.get(note)?.value).ok()?).ok()
    }

    fn successor(&self) -> Option<u64> {
        str::from_utf8(&self.markers.get(&Marker::Successor)?.value).ok()?.parse().ok()
    }

    fn problem(&self) -> Option<String> {
        if self.successor().is_some() {
            return Some(
                "this manager's swarm state was superseded by a repair or restore on another manager. This \
                 manager is waiting for the manager that has the new state"
                    .into(),
            );
        }
        self.problems.values().next().cloned().or_else(|| {
            let knowing = self.holder(&Marker::Halt)?;
            Some(format!(
                "etcd has lost changes, but manager {knowing} still has those changes. Writes are blocked \
                 until you run `gantry swarm repair` on that manager"
            ))
        })
    }
}

impl Shared {
    fn view(&self) -> RwLockReadGuard<'_, View> {
        self.view.read()
    }

    fn change<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        change(&mut self.view.write())
    }

    fn publish(&self, replica: Replica) {
        let index = replica.mark.index;
        // The old state is freed outside the lock.
        let _old = self.change(|view| std::mem::replace(&mut view.replica, replica));
        self.applied.send_if_modified(|applied| std::mem::replace(applied, index) != index);
    }

    /// Records the current error of the backend activity `part`, or clears it if `error` is `None`.
    fn report(&self, part: ProblemKind, error: Option<Error>) {
        let (was_well, is_well) = self.change(|view| {
            let was_well = view.problems.is_empty();
            match &error {
                Some(error) => view.problems.insert(part, error.message.clone()),
                None => view.problems.remove(&part),
            };
            (was_well, view.problems.is_empty())
        });
        match error {
            Some(error) if was_well => {
                tracing::warn!(%error, "the store is unhealthy; containers keep running")
            }
            None if is_well && !was_well => tracing::info!("the store has recovered"),
            _ => {}
        }
    }

    /// Returns the TTL of this manager's etcd lease. The TTL equals the time that an isolated Raft leader
    /// would take to step down. If that time is below etcd's minimum TTL, returns the minimum.
    fn lease_life(&self) -> Duration {
        (self.timing.election * 2).max(MIN_LEASE_TTL)
    }

    /// Returns the leader and its lease ID, read from the cached leader key. The cache is trusted only while
    /// this manager's own lease is valid.
    fn leadership(&self) -> Option<(NodeId, i64)> {
        let view = self.view();
        let own = view.lease.filter(|lease| lease.since.elapsed() < self.lease_life())?;
        let (leader, lease) = (view.holder(&Marker::Leader)?, view.markers.get(&Marker::Leader)?.lease);
        // The key may be left over from before the daemon restarted.
        let is_valid = leader != self.id || (lease == own.id && view.may_lead(&self.id));
        (is_valid && view.is_sound && !view.markers.contains_key(&Marker::Halt)).then_some((leader, lease))
    }

    fn elected(&self) -> Option<NodeId> {
        self.leadership().map(|(leader, _)| leader)
    }

    fn leading_lease(&self) -> Option<i64> {
        self.leadership().filter(|(leader, _)| *leader == self.id).map(|(_, lease)| lease)
    }
}

impl Etcd {
    /// Opens the given store generation in etcd. Until etcd responds, reads are served from the on-disk copy
    /// of the state in `dir`, if there is one.
    pub async fn open(
        access: &Access,
        generation: u64,
        dir: PathBuf,
        id: NodeId,
        timing: Timing,
    ) -> Result<Self> {
        let tree = Tree::new(access, generation)?;
        let (own, key) = (dir.clone(), access.key.clone());
        let (replica, seen) = blocking(move || Ok((copy::read(&own, &key), copy::seen(&own)))).await?;
        let applied = watch::Sender::new(replica.mark.index);
        let view = RwLock::new(View {
            replica,
            markers: BTreeMap::new(),
            lease: None,
            is_sound: false,
            was_sound: false,
            seen,
            knows_more: false,
            led: Instant::now(),
            resting: Instant::now(),
            problems: BTreeMap::new(),
        });
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let shared =
            Arc::new(Shared { id, tree, timing, view, applied, notify: Notify::new(), stop: stop.clone() });
        let (proposals, waiting) = mpsc::unbounded_channel();
        tasks.spawn(gantry_task::boxed(
            stop.clone().run_until_cancelled_owned(log::run(Arc::clone(&shared), waiting)),
        ));
        tasks.spawn(gantry_task::boxed(stop.run_until_cancelled_owned(lease::run(Arc::clone(&shared)))));
        tasks.spawn(gantry_task::boxed(copy::run(Arc::clone(&shared), dir)));
        tasks.close();
        Ok(Self { shared, proposals, tasks })
    }

    async fn write(&self, entry: Entry) -> Result<u64, ProposeError> {
        let (answer, answered) = oneshot::channel();
        self.proposals.send(Proposal { entry, answer }).map_err(|_| ProposeError::NoLeader)?;
        // etcd may have to elect a leader first.
        match tokio::time::timeout(self.shared.timing.write_timeout * 2, answered).await {
            Ok(Ok(outcome)) => outcome,
            _ => Err(ProposeError::NoLeader),
        }
    }

    /// Updates the member list. The caller must hold the manager's membership lock.
    async fn change_members(&self, change: impl FnOnce(&mut Members)) -> Result<()> {
        // Write a barrier first, because a change that timed out may still be in flight.
        self.write(Entry::Batch(Command {
            at: jiff::Timestamp::now(),
            changes: Arc::default(),
            after: None,
        }))
        .await?;
        let before = self.shared.view().replica.members.clone();
        let mut members = before.clone();
        change(&mut members);
        if members != before {
            self.write(Entry::Members(members)).await?;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Backend for Etcd {
    async fn append(&self, command: Command) -> Result<u64, ProposeError> {
        self.write(Entry::Batch(command)).await
    }

    fn read(&self) -> Arc<State> {
        Arc::clone(&self.shared.view().replica.state)
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    async fn barrier(&self) -> Result<()> {
        let confirmed = async {
            let (lease, overview) = (self.shared.leading_lease()?, self.shared.tree.overview().await.ok()?);
            overview.markers.iter().find(|(note, found)| *note == Marker::Leader && found.lease == lease)?;
            self.watch().wait_for(|applied| *applied >= overview.head.index).await.ok().map(drop)
        };
        let confirmed = tokio::time::timeout(self.shared.timing.write_timeout, confirmed).await;
        confirmed.ok().flatten().ok_or_else(Error::no_leader)
    }

    fn is_settled(&self) -> bool {
        self.shared.view().is_sound
    }

    fn log_state(&self) -> LogState {
        let leads = self.shared.leading_lease().is_some();
        let view = self.shared.view();
        let term = view.markers.get(&Marker::Leader).map_or(0, |found| found.create_revision.unsigned_abs());
        LogState { leads, term, last: view.replica.mark.index, applied: view.replica.mark.index }
    }

    fn elected(&self) -> Option<NodeId> {
        self.shared.elected()
    }

    fn leaderless(&self) -> Duration {
        self.shared.view().led.elapsed()
    }

    async fn hand_over(&self) -> Result<()> {
        if !self.can_lose(&self.shared.id) {
            return Err(Error::precondition("no other manager can take over as leader"));
        }
        self.shared.change(|view| view.resting = Instant::now() + self.shared.lease_life());
        self.shared.notify.notify_one();
        Ok(())
    }

    fn members(&self) -> Vec<RemoteManager> {
        let view = self.shared.view();
        view.replica
            .members
            .iter()
            .map(|(id, addr)| RemoteManager { node_id: id.clone(), addr: addr.clone() })
            .collect()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.shared.view().replica.members.keys().cloned().collect()
    }

    fn reachable(&self) -> BTreeSet<NodeId> {
        let view = self.shared.view();
        let present = view
            .replica
            .members
            .keys()
            .filter(|id| view.markers.contains_key(&Marker::Present((*id).clone())));
        present.chain([&self.shared.id]).cloned().collect()
    }

    fn can_lose(&self, id: &NodeId) -> bool {
        self.reachable().iter().any(|other| other != id)
    }

    async fn add_member(&self, id: NodeId, addr: String, _: String) -> Result<()> {
        self.change_members(|members| drop(members.insert(id, addr))).await
    }

    async fn remove_member(&self, id: &NodeId) -> Result<()> {
        self.change_members(|members| drop(members.remove(id))).await
    }

    fn problem(&self) -> Option<String> {
        self.shared.view().problem()
    }

    fn successor(&self) -> Option<u64> {
        self.shared.view().successor()
    }

    fn log_progress(&self) -> LogProgress {
        let view = self.shared.view();
        LogProgress { term: 0, index: view.replica.mark.index, whole: view.was_sound }
    }

    fn newest(&self) -> State {
        State::clone(&self.read())
    }

    async fn shutdown(&self) {
        self.shared.stop.cancel();
        self.tasks.wait().await;
        // Revoke the lease so that another manager can take over immediately.
        if let Some(lease) = self.shared.change(|view| view.lease.take()) {
            drop(tokio::time::timeout(LEASE_REVOKE_TIMEOUT, self.shared.tree.client.revoke(lease.id)).await);
        }
    }
}
