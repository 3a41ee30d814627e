//! etcd as the store. It holds the same log of batches as the embedded store, sealed, and a snapshot ([`tree`]). Every manager
//! applies the log to its own replica in memory. The manager whose lease holds the leader's key may append.
//!
//! | task | what it does |
//! |---|---|
//! | [`log`] | reads and watches the log, appends proposals, writes snapshots |
//! | [`lease`] | renews the lease, and stands for election |
//! | [`copy`] | keeps a copy of the state on this node's disk |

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

/// Messages of etcd, generated from `proto/etcd.proto`.
#[allow(missing_docs, clippy::all)]
mod proto {
    tonic::include_proto!("etcdserverpb");
}

/// etcd gives no shorter lease with its default settings.
const MIN_LEASE_TTL: Duration = Duration::from_secs(2);
/// How long a manager that stops tries to give its lease back.
const LEASE_REVOKE_TIMEOUT: Duration = Duration::from_millis(500);

/// What a manager needs to use an etcd.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// Where it is, and who we are there.
    pub spec: StoreSpec,
    /// Seals the values.
    pub key: StoreKey,
}

/// A manager's part in a store in etcd.
pub struct Etcd {
    shared: Arc<Shared>,
    proposals: mpsc::UnboundedSender<Proposal>,
    tasks: TaskTracker,
}

/// What the tasks share.
pub struct Shared {
    id: NodeId,
    tree: Tree,
    timing: Timing,
    view: RwLock<View>,
    applied: watch::Sender<u64>,
    /// Wakes the lease's task.
    notify: Notify,
    stop: CancellationToken,
}

/// What this manager knows of etcd.
struct View {
    replica: Replica,
    markers: BTreeMap<Marker, KeyValue>,
    lease: Option<Lease>,
    /// Whether the replica matched etcd when that last answered.
    is_sound: bool,
    /// Whether it ever did. Until then it is only the copy from the disk.
    was_sound: bool,
    /// The highest index that this manager had before its start. The copy may be older.
    seen: u64,
    /// Whether etcd has lost changes that this manager has seen.
    knows_more: bool,
    /// When a leader was last seen; initially the time of the start.
    led: Instant,
    /// Until when this manager leaves the leadership to others.
    resting: Instant,
    problems: BTreeMap<ProblemKind, String>,
}

#[derive(Clone, Copy)]
struct Lease {
    id: i64,
    /// When the last renewal was sent. etcd counts from a later moment.
    since: Instant,
}

/// What can be in trouble. The first one explains the most.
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
                "a repair or a restore has replaced this state: waiting for the manager that has made it"
                    .into(),
            );
        }
        self.problems.values().next().cloned().or_else(|| {
            let knowing = self.holder(&Marker::Halt)?;
            Some(format!(
                "etcd has lost changes that manager {knowing} knows. Nothing is written until `gantry swarm repair` there"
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

    /// Notes that a part is in trouble, or is not any more.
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
            Some(error) if was_well => tracing::warn!(%error, "the store is in trouble; containers go on"),
            None if is_well && !was_well => tracing::info!("the store works again"),
            _ => {}
        }
    }

    /// A leader that hears nothing gives up after the same time as with Raft, or at the end of etcd's shortest lease.
    fn lease_life(&self) -> Duration {
        (self.timing.election * 2).max(MIN_LEASE_TTL)
    }

    /// The leader and its lease. A manager believes its notes only while its own lease lasts.
    fn leadership(&self) -> Option<(NodeId, i64)> {
        let view = self.view();
        let own = view.lease.filter(|lease| lease.since.elapsed() < self.lease_life())?;
        let (leader, lease) = (view.holder(&Marker::Leader)?, view.markers.get(&Marker::Leader)?.lease);
        // The key may be left from before this daemon's start.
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
    /// Takes part in a generation. Until etcd answers, the state is the copy in `dir`, if there is one.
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

    /// The caller holds the manager's lock for the membership.
    async fn change_members(&self, change: impl FnOnce(&mut Members)) -> Result<()> {
        // A change that was not answered in time may still be on its way.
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
            return Err(Error::precondition("no other manager can take over the leadership"));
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
        // So another manager leads at once.
        if let Some(lease) = self.shared.change(|view| view.lease.take()) {
            drop(tokio::time::timeout(LEASE_REVOKE_TIMEOUT, self.shared.tree.client.revoke(lease.id)).await);
        }
    }
}
