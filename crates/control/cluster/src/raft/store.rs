//! The embedded store as a [`Backend`].

use super::log::{Entries, Log};
use super::network::Network;
use super::rejoin_guard::RejoinGuard;
use super::state_machine::{Disk, StateMachine};
use super::{Member, Raft, Types};
use crate::backend::{Backend, Command, LogProgress, LogState, ProposeError, blocking};
use crate::config::{RemoteManager, Timing};
use crate::error::{Error, Result, chain};
use crate::identity::keystore::Keystore;
use crate::rpc::dial::Dialer;
use gantry_model::id::NodeId;
use gantry_planner::state::State;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::{ChangeMembers, Instant as _, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Bytes of Raft log allowed per task. A large cluster takes a snapshot when the log exceeds this value times
/// the number of tasks. The value is about a quarter of a task's size in a snapshot. With a fixed limit,
/// snapshots would make up most disk writes as the cluster grows.
const LOG_BYTES_PER_TASK: usize = 256;

/// A manager's embedded Raft backend.
pub struct Embedded {
    raft: Raft,
    machine: StateMachine,
    entries: Entries,
    timing: Timing,
    id: NodeId,
    rejoin_guard: Arc<RejoinGuard>,
    /// Time of the last message from a leader. Initially the startup time.
    heard: Mutex<Instant>,
}

impl Embedded {
    /// Opens the store in `dir` and starts Raft. A new store stays empty and passive until
    /// [`Embedded::initialize`] is called or a leader adds this node.
    pub async fn open(
        dir: &Path,
        keystore: &Keystore,
        generation: u64,
        id: NodeId,
        dialer: Dialer,
        timing: Timing,
    ) -> Result<Self> {
        let (log_path, own, keys) = (dir.join("log.redb"), dir.to_owned(), keystore.clone());
        // Write the rejoin marker before the first log write, after which the node would no longer look new.
        let log = blocking(move || {
            let log = Log::open(&log_path, keys)?;
            Ok((RejoinGuard::open(&own, log.is_blank())?, log))
        });
        let disk = Disk::new(dir, keystore.clone());
        let (log, machine) = tokio::join!(log, blocking(move || StateMachine::open(disk)));
        let ((rejoin_guard, log), machine) = (log?, machine?);
        let config = openraft::Config { enable_elect: !rejoin_guard.is_waiting(), ..raft_config(&timing) };
        let config = config.validate().map_err(|e| Error::from_cause("configure Raft", &e))?;
        let (size, entries, network) = (log.size(), log.entries(), Network::new(dialer, generation));
        let raft = Raft::new(id.clone(), Arc::new(config), network, log, machine.clone())
            .await
            .map_err(|e| Error::from_cause("start Raft", &e))?;
        gantry_task::spawn(keep_small(raft.clone(), machine.clone(), size, timing.snapshot_bytes));
        let rejoin_guard = Arc::new(rejoin_guard);
        if rejoin_guard.is_waiting() {
            gantry_task::spawn(Arc::clone(&rejoin_guard).until_member(raft.clone(), id.clone()));
        }
        Ok(Self { raft, machine, entries, timing, id, rejoin_guard, heard: Mutex::new(Instant::now()) })
    }

    /// Makes this node the only member of a new cluster.
    pub async fn initialize(&self, addr: &str) -> Result<()> {
        let member =
            Member { addr: addr.to_owned(), incarnation: self.rejoin_guard.incarnation().to_owned() };
        let members = BTreeMap::from([(self.id.clone(), member)]);
        self.raft.initialize(members).await.map_err(|e| Error::from_cause("initialize Raft", &e))?;
        // There are no other candidates, so skip the election timeout.
        self.raft.trigger().elect(false).await.map_err(|e| Error::from_cause("start the first election", &e))
    }

    /// Returns the guard that tracks whether this node is waiting to be added to the Raft group.
    pub fn rejoin_guard(&self) -> &RejoinGuard {
        &self.rejoin_guard
    }

    /// Returns whether this node has yet to become a voter. Adding one takes three log entries, and a leader
    /// that fails between them leaves the change unfinished. Raft does not resume it, so the node asks again.
    pub fn is_joining(&self) -> bool {
        self.rejoin_guard.is_waiting() || !self.is_full_voter(&self.id)
    }

    fn is_full_voter(&self, id: &NodeId) -> bool {
        self.metrics(|metrics| is_full_voter(metrics.membership_config.membership(), id))
    }

    /// Returns the openraft handle, for serving RPCs from other managers.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Records that Raft accepted a message from the leader.
    pub fn heard_leader(&self) {
        *self.heard.lock() = Instant::now();
    }

    /// Takes a snapshot and purges the log entries that it covers.
    pub async fn compact(&self) {
        compact(&self.raft).await;
    }

    /// Calls `read` with a reference to the Raft metrics. Avoids cloning the metrics because every agent
    /// heartbeat calls this method.
    fn metrics<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// On the leader, returns the time since a quorum last responded. On other managers, returns the time
    /// since the last message from the leader.
    fn silence(&self, metrics: &RaftMetrics<Types>) -> Duration {
        if metrics.state == ServerState::Leader {
            return metrics.last_quorum_acked.map_or(Duration::ZERO, |at| at.elapsed());
        }
        self.heard.lock().elapsed()
    }

    /// Returns whether this node is the leader and a quorum has responded within twice the election timeout.
    fn leads(&self, metrics: &RaftMetrics<Types>) -> bool {
        let is_alone = metrics.membership_config.membership().voter_ids().count() <= 1;
        let is_backed = metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < self.timing.election * 2);
        metrics.state == ServerState::Leader && (is_alone || is_backed)
    }

    async fn remove_node(&self, id: &NodeId) {
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([id.clone()]));
        if let Err(error) = self.raft.change_membership(change, false).await {
            tracing::warn!(node = %id, error = %chain(&error), "a manager did not finish joining, and removing that manager from the list of Raft learners failed");
        }
    }
}

#[tonic::async_trait]
impl Backend for Embedded {
    async fn append(&self, command: Command) -> Result<u64, ProposeError> {
        let write = tokio::time::timeout(self.timing.write_timeout, self.raft.client_write(command));
        match write.await {
            Ok(Ok(response)) => match response.data.refused {
                None => Ok(response.log_id.index()),
                Some(refused) => Err(ProposeError::Refused(refused)),
            },
            // A write that timed out may still be committed. Object versions make a retry safe.
            Err(_) | Ok(Err(RaftError::APIError(_))) => Err(ProposeError::NoLeader),
            Ok(Err(RaftError::Fatal(fatal))) => {
                Err(ProposeError::Failed(format!("Raft stopped: {}", chain(&fatal))))
            }
        }
    }

    fn read(&self) -> Arc<State> {
        self.machine.state()
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.machine.applied()
    }

    async fn barrier(&self) -> Result<()> {
        let confirmed = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match tokio::time::timeout(self.timing.write_timeout, confirmed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::no_leader()),
        }
    }

    fn is_settled(&self) -> bool {
        self.metrics(|metrics| metrics.last_applied.as_ref().map(|id| id.index()) == metrics.last_log_index)
    }

    fn log_state(&self) -> LogState {
        self.metrics(|metrics| LogState {
            leads: self.leads(metrics),
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.map(|id| id.index()).unwrap_or_default(),
        })
    }

    /// Returns the leader, or `None` if the leader has lost quorum or has not contacted this node recently.
    fn elected(&self) -> Option<NodeId> {
        self.metrics(|metrics| {
            let leader = metrics.current_leader.as_ref()?;
            let is_heard = || self.silence(metrics) < self.timing.election * 2;
            (if *leader == self.id { self.leads(metrics) } else { is_heard() }).then(|| leader.clone())
        })
    }

    fn leaderless(&self) -> Duration {
        self.metrics(|metrics| self.silence(metrics))
    }

    async fn hand_over(&self) -> Result<()> {
        let reachable = self.reachable();
        let successor =
            self.voters().into_iter().find(|voter| *voter != self.id && reachable.contains(voter));
        let successor =
            successor.ok_or_else(|| Error::precondition("no other manager can take over as leader"))?;
        self.raft
            .trigger()
            .transfer_leader(successor)
            .await
            .map_err(|e| Error::from_cause("transfer leadership", &e))
    }

    fn members(&self) -> Vec<RemoteManager> {
        let member =
            |(id, node): (&NodeId, &Member)| RemoteManager { node_id: id.clone(), addr: node.addr.clone() };
        self.metrics(|metrics| metrics.membership_config.membership().nodes().map(member).collect())
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.metrics(|metrics| metrics.membership_config.membership().voter_ids().collect())
    }

    /// Returns the members that responded to the leader within twice the election timeout.
    fn reachable(&self) -> BTreeSet<NodeId> {
        let limit = self.timing.election * 2;
        self.metrics(|metrics| {
            let heard = metrics
                .heartbeat
                .iter()
                .flatten()
                .filter(|(_, at)| at.is_some_and(|at| at.elapsed() < limit));
            heard.map(|(id, _)| id).chain([&self.id]).cloned().collect()
        })
    }

    fn can_lose(&self, id: &NodeId) -> bool {
        let mut voters = self.voters();
        voters.remove(id);
        let reachable = self.reachable();
        let alive = voters.iter().filter(|voter| reachable.contains(*voter)).count();
        !voters.is_empty() && alive > voters.len() / 2
    }

    /// Adds the manager as a learner and promotes it to voter once it has caught up.
    async fn add_member(&self, id: NodeId, addr: String, incarnation: String) -> Result<()> {
        let member = Member { addr, incarnation };
        let known = self.metrics(|metrics| metrics.membership_config.membership().get_node(&id).cloned());
        if let Some(known) = &known
            && !member.incarnation.is_empty()
            && known.incarnation != member.incarnation
        {
            // The node lost its log, so its old votes and the leader's replication progress for it are
            // invalid.
            self.remove_member(&id).await?;
        } else if let Some(known) = known.filter(|_| self.is_full_voter(&id)) {
            if known.addr == member.addr {
                return Ok(());
            }
            // TLS verifies the node's ID, so a wrong address cannot make one node count as two voters.
            let operation = format!("failed to change the address of manager {id} to {}", member.addr);
            let change = ChangeMembers::SetNodes([(id, Member { addr: member.addr, ..known })].into());
            let changed = self.raft.change_membership(change, true);
            return outcome(tokio::time::timeout(Duration::from_secs(10), changed).await, &operation);
        }
        let limit = Duration::from_secs(30);
        let operation = || format!("failed to add manager {id} at {}", member.addr);
        let learner =
            tokio::time::timeout(limit, self.raft.add_learner(id.clone(), member.clone(), true)).await;
        if let Err(error) = outcome(learner, &operation()) {
            // Remove a learner that never caught up.
            self.remove_node(&id).await;
            return Err(error);
        }
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id.clone()]));
        outcome(tokio::time::timeout(limit, self.raft.change_membership(change, true)).await, &operation())
    }

    async fn remove_member(&self, id: &NodeId) -> Result<()> {
        if !self.members().iter().any(|member| member.node_id == *id) {
            return Ok(());
        }
        let operation = || format!("failed to remove manager {id}");
        let limit = Duration::from_secs(10);
        if self.voters().contains(id) {
            let change = ChangeMembers::RemoveVoters(BTreeSet::from([id.clone()]));
            return outcome(
                tokio::time::timeout(limit, self.raft.change_membership(change, false)).await,
                &operation(),
            );
        }
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([id.clone()]));
        outcome(tokio::time::timeout(limit, self.raft.change_membership(change, false)).await, &operation())
    }

    fn stopped(&self) -> Option<String> {
        self.metrics(|metrics| metrics.running_state.as_ref().err().map(|fatal| chain(fatal)))
    }

    fn log_progress(&self) -> LogProgress {
        let (term, index) = self.entries.last().map_or((0, 0), |id| (id.leader_id.term, id.index()));
        LogProgress { term, index, whole: !self.rejoin_guard.is_waiting() }
    }

    fn newest(&self) -> State {
        let mut state = State::clone(&self.read());
        self.entries.apply_to(&mut state);
        state
    }

    async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
    }
}

/// Returns whether `id` is a voter, and in both configurations if the membership is a joint one.
fn is_full_voter(membership: &openraft::Membership<NodeId, Member>, id: &NodeId) -> bool {
    membership.get_node(id).is_some() && membership.get_joint_config().iter().all(|it| it.contains(id))
}

/// Compacts the Raft log whenever the log exceeds its size limit in bytes. Limiting only the number of
/// entries would not bound the size, because a single spec can be 1 MB. Runs until the log is closed.
async fn keep_small(raft: Raft, machine: StateMachine, mut size: watch::Receiver<usize>, largest: usize) {
    let is_large = |bytes: &usize| *bytes > largest.max(machine.state().tasks().len() * LOG_BYTES_PER_TASK);
    while size.wait_for(is_large).await.is_ok() {
        size.mark_unchanged();
        compact(&raft).await;
        // Wait for the size to change before retrying entries that could not be purged.
        if size.changed().await.is_err() {
            return;
        }
    }
}

async fn compact(raft: &Raft) {
    let Some(applied) = raft.metrics().borrow_watched().last_applied else { return };
    let waits = raft.wait(Some(Duration::from_secs(60)));
    let done = async {
        raft.trigger().snapshot().await?;
        waits.metrics(|metrics| metrics.snapshot >= Some(applied), "snapshot").await?;
        raft.trigger().purge_log(applied.index()).await?;
        waits.metrics(|metrics| metrics.purged >= Some(applied), "purge").await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
    };
    if let Err(error) = done.await {
        tracing::warn!(error = chain(&*error), "failed to compact the Raft log");
    }
}

type WriteOutcome<T> = std::result::Result<T, RaftError<Types, ClientWriteError<Types>>>;

fn outcome<T>(
    result: std::result::Result<WriteOutcome<T>, tokio::time::error::Elapsed>,
    operation: &str,
) -> Result<()> {
    match result {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(Error::unavailable(format!("{operation}: {}", chain(&error)))),
        Err(_) => Err(Error::unavailable(format!("{operation}: timed out"))),
    }
}

fn raft_config(timing: &Timing) -> openraft::Config {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    openraft::Config {
        cluster_name: "gantry".into(),
        heartbeat_interval: millis(timing.raft_heartbeat),
        // A follower waits out the leader lease (the maximum) plus a random timeout in this range. A second
        // round only adds another random timeout, so two rounds finish before a write times out.
        election_timeout_min: millis(timing.election / 2),
        election_timeout_max: millis(timing.election * 3 / 2),
        install_snapshot_timeout: 30_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.snapshot_every),
        max_in_snapshot_log_to_keep: timing.snapshot_every / 5,
        enable_pre_vote: Some(true),
        // A manager that lost its log may report this before its new incarnation is in the membership, and
        // the leader then replicates from the start. This is safe: the manager only acknowledges entries that
        // it has, and `rejoin_guard` keeps it from voting or campaigning.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_joining_until_the_last_step_of_the_membership_change() {
        let [old, new] = [1, 2].map(|byte| NodeId::from_random([byte; 17]));
        let (before, after) = (BTreeSet::from([old.clone()]), BTreeSet::from([old.clone(), new.clone()]));
        let voters = |configs: &[&BTreeSet<NodeId>]| {
            let configs = configs.iter().copied().cloned().collect();
            let membership = openraft::Membership::new_with_defaults(configs, after.clone());
            [&old, &new].map(|id| is_full_voter(&membership, id))
        };
        assert_eq!(voters(&[&before]), [true, false], "a learner");
        assert_eq!(voters(&[&before, &after]), [true, false], "joint consensus");
        assert_eq!(voters(&[&after]), [true, true]);
        assert!(!is_full_voter(&openraft::Membership::default(), &new), "an empty log");
    }
}
