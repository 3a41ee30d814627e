//! The background task that applies the log in etcd to this manager's replica. No other task modifies the
//! replica. On the leader, this task also appends new records to the log.

use super::client::{Watch, WatchError};
use super::proto::Event;
use super::proto::event::Kind;
use super::replica::{Entry, Record, Replica};
use super::tree::{self, LiveKey, Marker, Overview, SnapshotInfo};
use super::{ProblemKind, Shared};
use crate::backend::ProposeError;
use crate::error::{Error, ErrorKind, Result};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// Maximum number of proposals per record.
const MAX_BATCH_SIZE: usize = 1024;
/// Delay before reloading from etcd.
const RELOAD_DELAY: Duration = Duration::from_millis(50);
/// Delay before retrying a failed reload or a rejected write.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// An entry waiting to be appended to the log.
pub struct Proposal {
    /// The entry to append.
    pub entry: Entry,
    /// Channel for the entry's index or the error.
    pub answer: oneshot::Sender<Result<u64, ProposeError>>,
}

/// Why the replica may differ from etcd.
#[derive(Debug, thiserror::Error)]
enum ReloadReason {
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error(transparent)]
    Store(#[from] Error),
    #[error("another manager wrote to the log or became leader")]
    Superseded,
}

struct Log {
    shared: Arc<Shared>,
    proposals: mpsc::UnboundedReceiver<Proposal>,
    /// Total size in bytes of the log records seen since the last snapshot.
    unsaved: usize,
    /// The in-progress snapshot write.
    saving: JoinSet<()>,
}

/// Tails the log and appends proposals until canceled.
pub async fn run(shared: Arc<Shared>, proposals: mpsc::UnboundedReceiver<Proposal>) {
    let mut log = Log { shared, proposals, unsaved: 0, saving: JoinSet::new() };
    loop {
        let pause = match log.read_anew().await {
            Ok(watch) => {
                log.shared.report(ProblemKind::Reading, None);
                let reason = log.follow(watch).await;
                tracing::debug!(%reason, "reloading the state from etcd");
                RELOAD_DELAY
            }
            Err(error) => {
                log.shared.report(ProblemKind::Reading, Some(error));
                RETRY_DELAY
            }
        };
        tokio::time::sleep(pause).await;
    }
}

impl Log {
    /// Syncs the replica to etcd's current revision and starts watching from that revision, so that etcd
    /// compaction cannot cause missed events.
    async fn read_anew(&mut self) -> Result<Watch> {
        let shared = &self.shared;
        let read = async {
            let overview = shared.tree.overview().await?;
            Ok((self.replica_at(&overview).await?, overview))
        };
        let read: Result<_> = read.await;
        let (replica, Overview { revision, markers, .. }) = read.map_err(|error| {
            if error.kind == ErrorKind::Unavailable {
                return error;
            }
            shared.change(|view| view.is_sound = false);
            Error { message: format!("{error}. If another manager is the leader, run `gantry swarm store move`. If no other manager is the leader, run `gantry swarm repair`"), ..error }
        })?;
        shared.publish(replica);
        shared.change(|view| {
            (view.is_sound, view.was_sound, view.knows_more) = (true, true, false);
            view.markers = markers.into_iter().collect();
        });
        shared.notify.notify_one();
        shared.tree.client.watch(&shared.tree.live(), revision + 1).await
    }

    async fn replica_at(&self, overview: &Overview) -> Result<Replica> {
        let (tree, own) = (&self.shared.tree, self.shared.view().replica.clone());
        let (known, there) = (own.mark.index.max(self.shared.view().seen), overview.head.index);
        if there < known {
            // The lease task uses these markers to decide whether to halt the other managers.
            self.shared.change(|view| {
                (view.knows_more, view.markers) = (true, overview.markers.iter().cloned().collect())
            });
            return Err(Error::precondition(format!(
                "etcd has lost {} of the changes that this manager has already seen. A possible cause is \
                 that etcd was restored from a backup",
                known - there
            )));
        }
        if own.mark.index > 0 {
            match tree.catch_up(own, overview).await {
                Err(error) if error.kind != ErrorKind::Unavailable => {
                    tracing::debug!(%error, "failed to update the local state from the log in etcd, so this manager is loading the snapshot instead")
                }
                done => return done,
            }
        }
        tree.load_at(overview).await
    }

    /// Processes watch events and proposals until the replica needs a reload, and returns the reason.
    async fn follow(&mut self, mut watch: Watch) -> ReloadReason {
        let mut group = Vec::new();
        // Unlike a sleep, this is not postponed by the events of a busy cluster.
        let mut probes = tokio::time::interval_at(tokio::time::Instant::now() + RETRY_DELAY, RETRY_DELAY);
        probes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let is_refused = self.shared.view().problems.contains_key(&ProblemKind::Writing);
            let step = tokio::select! {
                events = watch.next() => match events {
                    Ok(events) => self.learn(events).await.map_err(ReloadReason::Store),
                    Err(error) => Err(ReloadReason::Watch(error)),
                },
                1.. = self.proposals.recv_many(&mut group, MAX_BATCH_SIZE) => self.append(std::mem::take(&mut group)).await,
                // Probe with a no-op write, or the error would persist until the next real write.
                _ = probes.tick(), if is_refused => {
                    let entry = Entry::Members(self.shared.view().replica.members.clone());
                    let (answer, _waiting) = oneshot::channel();
                    self.append(vec![Proposal { entry, answer }]).await
                }
            };
            if let Err(reason) = step {
                return reason;
            }
        }
    }

    async fn learn(&mut self, events: Vec<Event>) -> Result<()> {
        let shared = &self.shared;
        for event in events {
            let is_gone = event.kind() == Kind::Delete;
            let Some(found) = event.kv else { continue };
            match shared.tree.classify(&found.key) {
                Some(LiveKey::Record(index)) if !is_gone && index > shared.view().replica.mark.index => {
                    self.unsaved += found.value.len();
                    let record = shared.tree.record(found, 0).await?;
                    let mut replica = shared.view().replica.clone();
                    replica.follow(&record)?;
                    shared.publish(replica);
                }
                Some(LiveKey::Marker(Marker::Saved)) if is_gone => {
                    return Err(Error::internal("the swarm's keys were deleted from etcd"));
                }
                Some(LiveKey::Marker(note)) => {
                    if note == Marker::Saved {
                        self.unsaved = 0;
                    }
                    shared.change(|view| {
                        if is_gone { view.markers.remove(&note) } else { view.markers.insert(note, found) }
                    });
                    shared.notify.notify_one();
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Writes the proposals in one transaction. If a proposal is dropped without a reply, its sender gets a
    /// "no leader" error.
    async fn append(&mut self, mut group: Vec<Proposal>) -> Result<(), ReloadReason> {
        let shared = Arc::clone(&self.shared);
        let Some(lease) = shared.leading_lease() else {
            shared.report(ProblemKind::Writing, None);
            return Ok(());
        };
        group.retain(|proposal| !proposal.answer.is_closed());
        let mut replica = shared.view().replica.clone();
        let stamp = tree::stamp()?;
        let mut record = Record { after: replica.mark, stamp, entries: Vec::new() };
        let mut answers = Vec::new();
        for Proposal { entry, answer } in group {
            let outcome = replica.apply(&entry).map_err(ProposeError::Refused);
            record.entries.extend(outcome.is_ok().then_some(entry));
            answers.push((answer, outcome));
        }
        if !record.entries.is_empty() {
            replica.mark.stamp = stamp;
            match shared.tree.append(&record, replica.mark, lease).await {
                Ok(Some(size)) => self.unsaved += size,
                Ok(None) => return Err(ReloadReason::Superseded),
                Err(error) => {
                    let is_final = error.kind != ErrorKind::Unavailable;
                    for (answer, _) in answers.into_iter().filter(|_| is_final) {
                        drop(answer.send(Err(ProposeError::Failed(error.message.clone()))));
                    }
                    shared.report(ProblemKind::Writing, Some(error.clone()));
                    return Err(error.into());
                }
            }
            shared.report(ProblemKind::Writing, None);
            shared.publish(replica);
        }
        for (answer, outcome) in answers {
            drop(answer.send(outcome));
        }
        self.save_if_due();
        Ok(())
    }

    /// Starts a snapshot if two conditions hold. First, enough entries have been logged since the previous
    /// snapshot. Second, those entries together are larger than the previous snapshot. The second condition
    /// prevents snapshots from making up most of the data written to etcd.
    fn save_if_due(&mut self) {
        while self.saving.try_join_next().is_some() {}
        let (view, timing) = (self.shared.view(), &self.shared.timing);
        let Some(note) = view.markers.get(&Marker::Saved).filter(|_| self.saving.is_empty()) else { return };
        let saved: SnapshotInfo = crate::json::from_slice(&note.value).unwrap_or_default();
        let is_long = view.replica.mark.index.saturating_sub(saved.index) > timing.snapshot_every;
        if (is_long || self.unsaved > timing.snapshot_bytes) && self.unsaved > saved.size {
            self.unsaved = 0;
            let (tree, replica, before) =
                (self.shared.tree.clone(), view.replica.clone(), note.value.clone());
            self.saving.spawn(async move {
                if let Err(error) = tree.save(&replica, before).await {
                    tracing::warn!(%error, "failed to compact the log in etcd");
                }
            });
        }
    }
}
