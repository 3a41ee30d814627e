//! Runs this node's part in standby copies. `gantry_planner::volume_standby` describes their lifecycle.
//!
//! For each copy, the standby node opens a stream to the volume's node and sends the ID of its assignment.
//! The response is `null` or the reason for a refusal, and the engine's protocol follows. No node accepts
//! data on a stream that another has opened.

use crate::volume_moves::{BlockingStream, read_json, write_json};
use gantry_cluster::executor::{MoveClient, NodeStream, TaskError};
use gantry_engine::{StandbyTransfer, TransferError, Volumes};
use gantry_model::backoff::Backoff;
use gantry_model::error::chain;
use gantry_model::id::NodeId;
use gantry_model::volume_standby::{
    REPORT_INTERVAL, StandbyAssignment, StandbyEvent, StandbyReport, StandbyRole, overdue_after,
};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// Name of the stream service that a volume's node provides to the standby node.
pub(crate) const STREAM_SERVICE: &str = "volume-standby";

/// How long the volume's node waits for a request, and for the assignment that authorizes it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The longest delay after a failed copy. The delay doubles, because an attempt can be a full copy.
const MAX_RETRY_DELAY: Duration = Duration::from_mins(5);

#[derive(Clone)]
struct Active {
    assignment: StandbyAssignment,
    /// Canceled when the assignment ends or the agent stops.
    cancel: CancellationToken,
    /// Cancels the transfer that is being sent.
    transfer: Arc<Mutex<CancellationToken>>,
}

/// The standby copies from and on this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Standbys {
    volumes: Volumes,
    /// `None` while the node has no current assignment, and so must not delete any copy.
    active: watch::Sender<Option<Vec<Active>>>,
}

impl Standbys {
    pub fn new(volumes: Volumes) -> Self {
        Self { volumes, active: watch::Sender::default() }
    }

    /// Starts a task for each new assignment, and cleans up after those that have ended.
    pub fn follow(&self, assignments: &[StandbyAssignment], client: &MoveClient) {
        let before = self.active.borrow().clone();
        let (is_first, before) = (before.is_none(), before.unwrap_or_default());
        let (mut active, ended): (Vec<Active>, Vec<Active>) = before
            .into_iter()
            .partition(|it| assignments.contains(&it.assignment) && !it.cancel.is_cancelled());
        ended.iter().for_each(|old| old.cancel.cancel());
        let kept = active.len();
        for assignment in assignments {
            if active.iter().all(|it| it.assignment != *assignment) {
                let (assignment, cancel) = (assignment.clone(), client.child_token());
                active.push(Active { assignment, cancel, transfer: Arc::default() });
            }
        }
        let added = active[kept..].to_vec();
        self.active.send_replace(Some(active));
        for Active { assignment, cancel, .. } in added {
            let volumes = self.volumes.clone();
            let worker = Worker { volumes, assignment, client: client.clone(), cancel: cancel.clone() };
            gantry_task::spawn(cancel.run_until_cancelled_owned(worker.run()));
        }
        if is_first || !ended.is_empty() {
            gantry_task::spawn(client.child_token().run_until_cancelled_owned(self.clone().clean_up()));
        }
    }

    /// Returns whether an assignment satisfies `matches`, or the assignments are unknown.
    fn may_have(&self, matches: impl Fn(&StandbyAssignment) -> bool) -> bool {
        self.active.borrow().as_ref().is_none_or(|all| all.iter().any(|it| matches(&it.assignment)))
    }

    async fn clean_up(self) {
        let is_kept =
            |id: &str| self.may_have(|it| it.id == id && !matches!(it.role, StandbyRole::Send { .. }));
        let is_sent =
            |name: &str| self.may_have(|it| it.volume == name && matches!(it.role, StandbyRole::Send { .. }));
        while let Err(error) = self.volumes.retain_standbys(is_kept, is_sent).await {
            tracing::warn!(error = chain(&error), "failed to remove an unused standby copy; retrying");
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Ends all assignments, and sets the copies aside. The cluster may be lost, with the volumes that they
    /// are copies of.
    pub async fn abandon(&self) {
        self.active.send_replace(None).iter().flatten().for_each(|old| old.cancel.cancel());
        if let Err(error) = self.volumes.set_standbys_aside().await {
            tracing::error!(error = chain(&error), "failed to set a standby copy aside");
        }
    }

    /// Sends a snapshot to the peer on `stream`.
    pub async fn serve(self, stream: NodeStream) {
        let peer = stream.peer().clone();
        if let Err(error) = self.send(stream, &peer).await {
            tracing::warn!(%peer, %error, "failed to send a standby copy to another node");
        }
    }

    async fn send(&self, mut stream: NodeStream, peer: &NodeId) -> Result<(), TaskError> {
        let id: String = timeout(REQUEST_TIMEOUT, read_json(&mut stream)).await??;
        let mut active = self.active.subscribe();
        // The peer may receive its assignment before this node does.
        let allowed = async {
            let find = |all: &Option<Vec<Active>>| find_allowed(all.as_deref()?, peer, &id);
            find(&*active.wait_for(|all| find(all).is_some()).await.ok()?)
        };
        let allowed = timeout(REQUEST_TIMEOUT, allowed).await.ok().flatten();
        let refusal = allowed.is_none().then_some("this standby copy is not assigned to the requesting node");
        write_json(&mut stream, &refusal).await?;
        let Some((current, source_id)) = allowed else { return Ok(()) };
        let cancel = current.cancel.child_token();
        std::mem::replace(&mut *current.transfer.lock(), cancel.clone()).cancel();
        let stream = BlockingStream::new(stream, cancel);
        Ok(self.volumes.send_standby(&current.assignment.volume, &source_id, stream).await?)
    }
}

/// Returns the assignment that lets `peer` fetch the copy `id`, and the ID that the volume must have.
fn find_allowed(all: &[Active], peer: &NodeId, id: &str) -> Option<(Active, String)> {
    all.iter().find_map(|active| match &active.assignment.role {
        StandbyRole::Send { peer: allowed, source_id, .. }
            if allowed == peer && active.assignment.id == id =>
        {
            Some((active.clone(), source_id.clone()))
        }
        _ => None,
    })
}

/// The task that carries out one assignment.
struct Worker {
    volumes: Volumes,
    assignment: StandbyAssignment,
    client: MoveClient,
    cancel: CancellationToken,
}

impl Worker {
    async fn run(self) {
        let StandbyAssignment { id, volume, role } = &self.assignment;
        match role {
            StandbyRole::Send { interval, .. } => loop {
                sleep(REPORT_INTERVAL).await;
                if let Err(error) =
                    self.volumes.limit_standby_snapshots(volume, overdue_after(*interval)).await
                {
                    tracing::debug!(volume, error = chain(&error), "failed to remove a standby snapshot");
                }
            },
            StandbyRole::Receive { peer, peer_addr, interval } => {
                let (errors, latest) = watch::channel(String::new());
                tokio::join!(self.copy(peer, peer_addr, *interval, errors), self.report_copies(latest));
            }
            StandbyRole::Promote => {
                while let Err(error) = self.volumes.promote_standby(volume, id).await {
                    self.report_status(chain(&error)).await;
                    sleep(RETRY_DELAY).await;
                }
            }
            StandbyRole::SetAside => {
                // The volume stays mounted until its task has stopped.
                while let Err(error) = self.volumes.set_outdated_aside(volume, id).await {
                    tracing::info!(volume, error = chain(&error), "cannot set outdated data aside yet");
                    sleep(RETRY_DELAY).await;
                }
                self.deliver(StandbyEvent::SetAside).await;
            }
        }
    }

    /// Updates the copy for ever, and publishes the error of each attempt.
    async fn copy(&self, peer: &NodeId, addr: &str, interval: Duration, errors: watch::Sender<String>) {
        let (mut kind, mut delay) = (StandbyTransfer::Incremental, RETRY_DELAY);
        loop {
            let begun = Instant::now();
            let error = self.receive(peer, addr, kind).await.err();
            // An increment that this node cannot apply would fail again.
            let is_local = !matches!(error, None | Some(TransferError::Stream(_) | TransferError::Peer(_)));
            kind = match kind {
                StandbyTransfer::Incremental if is_local => StandbyTransfer::Full,
                _ => StandbyTransfer::Incremental,
            };
            errors.send_replace(error.as_ref().map(|error| chain(error)).unwrap_or_default());
            if error.is_none() {
                delay = RETRY_DELAY;
                sleep_until(begun + interval).await;
            } else {
                sleep(delay).await;
                delay = Backoff { initial: RETRY_DELAY, max: interval.clamp(RETRY_DELAY, MAX_RETRY_DELAY) }
                    .after(delay);
            }
        }
    }

    async fn receive(&self, peer: &NodeId, addr: &str, kind: StandbyTransfer) -> Result<(), TransferError> {
        let StandbyAssignment { id, volume, .. } = &self.assignment;
        let opened = self.client.open_stream(peer, addr, STREAM_SERVICE).await;
        let mut stream = opened.map_err(|error| TransferError::Stream(io::Error::other(error)))?;
        write_json(&mut stream, id).await.map_err(TransferError::Stream)?;
        let answer = timeout(REQUEST_TIMEOUT * 3, read_json::<Option<String>>(&mut stream)).await;
        if let Some(reason) = answer.unwrap_or_else(|late| Err(late.into())).map_err(TransferError::Stream)? {
            return Err(TransferError::Peer(reason));
        }
        self.volumes.receive_standby(volume, id, kind, BlockingStream::new(stream, self.cancel.clone())).await
    }

    /// Reports after attempts, at most once per [`REPORT_INTERVAL`]. The first failure and the first success
    /// are reported at once, so the managers know the exact age of the copy when the volume's node is lost.
    async fn report_copies(&self, mut latest: watch::Receiver<String>) {
        while latest.changed().await.is_ok() {
            let error = latest.borrow_and_update().clone();
            let was_ok = error.is_empty();
            self.report_status(error).await;
            let mut other = latest.clone();
            let flipped = async { other.wait_for(|error| error.is_empty() != was_ok).await.is_ok() };
            drop(timeout(REPORT_INTERVAL, flipped).await);
        }
    }

    async fn report_status(&self, error: String) {
        let copied_at = self.volumes.standby_time(&self.assignment.id).map(Into::into);
        self.deliver(StandbyEvent::Status { copied_at, error }).await;
    }

    /// Retries a report until the leader acknowledges it.
    async fn deliver(&self, event: StandbyEvent) {
        let report = StandbyReport { id: self.assignment.id.clone(), event };
        while let Err(error) = self.client.report_standby(&report).await {
            tracing::debug!(%error, "failed to report on a standby copy; retrying");
            sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_assigned_standby_node_gets_a_volume() {
        let node = |id: &str| NodeId::parse(id).unwrap();
        let is_allowed = |role: &StandbyRole, peer: &str, id: &str| {
            let assignment =
                StandbyAssignment { id: "copy".into(), volume: "data".into(), role: role.clone() };
            let active = Active { assignment, cancel: CancellationToken::new(), transfer: Arc::default() };
            find_allowed(&[active], &node(peer), id).is_some()
        };
        let (peer, interval) = (node("standby"), Duration::ZERO);
        let send = StandbyRole::Send { peer: peer.clone(), source_id: String::new(), interval };
        assert!(is_allowed(&send, "standby", "copy"));
        assert!(!is_allowed(&send, "third", "copy") && !is_allowed(&send, "standby", "earlier"));
        assert!(!is_allowed(
            &StandbyRole::Receive { peer, peer_addr: String::new(), interval },
            "standby",
            "copy"
        ));
    }
}
