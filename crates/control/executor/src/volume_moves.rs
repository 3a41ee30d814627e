//! Runs the source and target sides of volume moves. `gantry_planner::volume_move` describes the phases.
//!
//! The target opens one stream per pass over a volume and sends a [`PassRequest`]. The source responds with
//! `null` or a rejection reason. Both messages are length-prefixed JSON, and the engine's transfer protocol
//! follows.

use crate::container::LABEL_TASK_ID;
use crate::functions::LABEL_HOST;
use crate::pull::Puller;
use gantry_cluster::executor::{MoveClient, NodeStream, TaskError};
use gantry_engine::{ContainerView, Engine, Export, Staging, TransferError, TransferProgress};
use gantry_model::error::chain;
use gantry_model::id::NodeId;
use gantry_model::volume_move::{MoveAssignment, MoveEvent, MovePhase, MoveReport, MovedVolume};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Name of the stream service that the source provides to the target.
pub(crate) const STREAM_SERVICE: &str = "volume-move";

/// Timeout for each wait on the source node. The source waits for the target's request, for the assignment
/// that authorizes the request, and for the volume to be unmounted.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
const UNMOUNT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of attempts at a copy pass when the connection keeps breaking. The final pass gets fewer
/// attempts because the services are stopped during it.
const MAX_ATTEMPTS: u32 = 30;
const MAX_FINAL_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Once a copy pass takes less than this, the services are stopped and the final pass begins.
const SHORT_PASS: Duration = Duration::from_millis(500);
/// Minimum interval between progress reports. Each report adds an entry to the replicated log, so the
/// interval increases during a long move.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("cannot send volume {0} because there is no active move of this volume to the requesting node")]
    NotAllowed(String),
    #[error(
        "container {container} uses volume {volume} and is not part of a service. Before you move the \
         volume, remove the container with `gantry --node NODE rm {container}`. Replace NODE with the node \
         that has the volume"
    )]
    PlainContainer { volume: String, container: String },
    #[error("the source node rejected the transfer: {0}")]
    Refused(String),
    #[error(
        "the target node's daemon restarted after the services had been stopped for the volume move. Run \
         the move again"
    )]
    Restarted,
    #[error("failed to copy volume {volume}")]
    Copy { volume: String, source: TransferError },
    #[error(transparent)]
    Engine(#[from] gantry_engine::Error),
}

#[derive(Debug, Serialize, Deserialize)]
struct PassRequest {
    move_id: String,
    volume: String,
    is_final: bool,
}

#[derive(Clone)]
struct ActiveMove {
    assignment: MoveAssignment,
    /// Canceled when the move ends or the agent stops.
    cancel: CancellationToken,
    /// Cancels the source's current copy pass. Only one pass runs at a time.
    pass: Arc<Mutex<CancellationToken>>,
}

/// Active moves by ID.
type ActiveMoves = BTreeMap<String, ActiveMove>;

/// Volume moves to and from this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct VolumeMoves {
    engine: Engine,
    puller: Arc<Puller>,
    active: watch::Sender<ActiveMoves>,
}

impl VolumeMoves {
    pub fn new(engine: Engine, puller: Arc<Puller>) -> Self {
        Self { engine, puller, active: watch::Sender::default() }
    }

    /// Applies the volume moves assigned to this node. Updates the staging directories and the set of volumes
    /// that must not be mounted, and copies data in the background.
    pub async fn follow(&self, moves: &[MoveAssignment], client: &MoveClient) -> Result<(), TaskError> {
        let before = self.active.borrow().clone();
        for (id, old) in &before {
            if !moves.iter().any(|assignment| assignment.id == *id) {
                old.cancel.cancel();
            }
        }
        let fenced = volume_names(moves, |it| it.is_source && it.phase >= MovePhase::Syncing);
        let staged = volume_names(moves, |it| !it.is_source);
        let mut outcome = self.engine.volumes.retain_moves(fenced, staged).await;
        let mut active = ActiveMoves::new();
        for assignment in moves {
            let known = before.get(&assignment.id).filter(|known| !known.cancel.is_cancelled());
            let (cancel, pass) = known.map_or_else(
                || (client.child_token(), Arc::default()),
                |it| (it.cancel.clone(), Arc::clone(&it.pass)),
            );
            let current = ActiveMove { assignment: assignment.clone(), cancel, pass };
            let step = if assignment.is_source {
                self.follow_as_source(assignment).await
            } else {
                self.follow_as_target(&current, known.is_none(), client).await
            };
            outcome = outcome.and(step);
            active.insert(assignment.id.clone(), current);
        }
        // Publish last, so that fences are in place before a final pass is authorized.
        self.active.send_replace(active);
        Ok(outcome?)
    }

    async fn follow_as_source(&self, assignment: &MoveAssignment) -> gantry_engine::Result<()> {
        for volume in &assignment.volumes {
            match assignment.phase {
                MovePhase::Syncing => self.engine.volumes.fence(volume).await?,
                MovePhase::Cleaning => self.engine.volumes.remove_original(volume).await?,
                _ => {}
            }
        }
        Ok(())
    }

    async fn follow_as_target(
        &self,
        current: &ActiveMove,
        is_new: bool,
        client: &MoveClient,
    ) -> gantry_engine::Result<()> {
        let ActiveMove { assignment, cancel, .. } = current;
        let fail = |error: &gantry_engine::Error| {
            let sent = deliver(client.clone(), assignment.id.clone(), MoveEvent::Failed(chain(error)));
            gantry_task::spawn(cancel.clone().run_until_cancelled_owned(sent));
        };
        if assignment.phase == MovePhase::Publishing {
            for volume in &assignment.volumes {
                self.engine.volumes.publish(volume).await.inspect_err(fail)?;
            }
        } else if is_new {
            let mut copies = Vec::new();
            for volume in &assignment.volumes {
                let staging = self.engine.volumes.stage(volume).await.inspect_err(fail)?;
                copies.push(Arc::new(Mutex::new(staging)));
            }
            let receiver = Receiver {
                assignment: assignment.clone(),
                copies,
                progress: Arc::default(),
                images: Arc::clone(&self.puller),
                client: client.clone(),
                active: self.active.subscribe(),
                cancel: cancel.clone(),
            };
            gantry_task::spawn(cancel.clone().run_until_cancelled_owned(receiver.run()));
        }
        Ok(())
    }

    /// Sends one copy pass to the peer on `stream`.
    pub async fn serve(self, stream: NodeStream) {
        let peer = stream.peer().clone();
        if let Err(error) = self.send(stream, &peer).await {
            tracing::warn!(%peer, %error, "failed to send a volume to another node");
        }
    }

    async fn send(&self, mut stream: NodeStream, peer: &NodeId) -> Result<(), TaskError> {
        let request: PassRequest = timeout(SOURCE_TIMEOUT, read_json(&mut stream)).await??;
        let opened = self.open(peer, &request).await;
        let refusal = opened.as_ref().err().map(|error| chain(error));
        write_json(&mut stream, &refusal).await?;
        let (export, cancel) = opened?;
        let stream = BlockingStream::new(stream, cancel);
        Ok(gantry_task::spawn_blocking(move || export.send(stream)).await??)
    }

    /// Opens a volume so that its data can be sent to `peer`. Fails unless the managers have assigned a move
    /// of that volume to `peer`.
    async fn open(
        &self,
        peer: &NodeId,
        request: &PassRequest,
    ) -> Result<(Export, CancellationToken), MoveError> {
        let mut active = self.active.subscribe();
        // The target may receive its assignment before this node does.
        let allowed = async {
            let moves = active.wait_for(|moves| find_allowed(moves, peer, request).is_some()).await.ok()?;
            find_allowed(&moves, peer, request)
        };
        let allowed = timeout(SOURCE_TIMEOUT, allowed).await.ok().flatten();
        let (current, volume) = allowed.ok_or_else(|| MoveError::NotAllowed(request.volume.clone()))?;
        if let Some(container) = self.plain_container(&volume.name) {
            return Err(MoveError::PlainContainer { volume: volume.name, container });
        }
        // Function invocation containers exit shortly after their task.
        let begun = Instant::now();
        while request.is_final
            && self.engine.volumes.is_mounted(&volume.name)
            && begun.elapsed() < SOURCE_TIMEOUT
        {
            sleep(UNMOUNT_POLL_INTERVAL).await;
        }
        let export = self.engine.volumes.export(&volume, request.is_final).await?;
        let cancel = current.cancel.child_token();
        let previous = std::mem::replace(&mut *current.pass.lock(), cancel.clone());
        previous.cancel();
        Ok((export, cancel))
    }

    /// Returns the name of a standalone container that mounts `volume`. Such a container would be left behind
    /// when the volume moves.
    fn plain_container(&self, volume: &str) -> Option<String> {
        let is_plain_user = |view: &ContainerView| {
            let labels = &view.spec.program.labels;
            view.mounts.iter().any(|mount| mount.r#type == "volume" && mount.name == volume)
                && !labels.contains_key(LABEL_TASK_ID)
                && !labels.contains_key(LABEL_HOST)
        };
        self.engine.containers.each().find(is_plain_user).map(|view| view.name)
    }
}

fn volume_names(moves: &[MoveAssignment], which: fn(&MoveAssignment) -> bool) -> BTreeSet<String> {
    moves.iter().filter(|it| which(it)).flat_map(|it| &it.volumes).map(|volume| volume.name.clone()).collect()
}

fn find_allowed(
    moves: &ActiveMoves,
    peer: &NodeId,
    request: &PassRequest,
) -> Option<(ActiveMove, MovedVolume)> {
    let current = moves.get(&request.move_id)?;
    let assignment = &current.assignment;
    let volume = assignment.volumes.iter().find(|volume| volume.name == request.volume)?;
    let phase = if request.is_final { MovePhase::Syncing } else { MovePhase::Copying };
    (assignment.is_source && assignment.peer == *peer && assignment.phase == phase)
        .then(|| (current.clone(), volume.clone()))
}

/// Retries a report until the leader acknowledges it.
async fn deliver(client: MoveClient, id: String, event: MoveEvent) {
    let report = MoveReport { id, event };
    while let Err(error) = client.report(&report).await {
        tracing::debug!(%error, "failed to report volume move status; retrying");
        sleep(RETRY_DELAY).await;
    }
}

/// The task on the target node that receives all copy passes of a move.
struct Receiver {
    /// The assignment as of the start of this task.
    assignment: MoveAssignment,
    /// One staging copy per volume in the assignment.
    copies: Vec<Arc<Mutex<Staging>>>,
    progress: Arc<TransferProgress>,
    images: Arc<Puller>,
    client: MoveClient,
    active: watch::Receiver<ActiveMoves>,
    cancel: CancellationToken,
}

impl Receiver {
    async fn run(self) {
        let copied = tokio::select! {
            copied = self.copy() => copied,
            never = self.report_progress() => never,
        };
        let event = copied.map_or_else(|error| MoveEvent::Failed(error.to_string()), |()| MoveEvent::Synced);
        deliver(self.client, self.assignment.id, event).await;
    }

    async fn copy(&self) -> Result<(), TaskError> {
        // A previous daemon may have already reported completion, so the copies must not change.
        if self.copies.iter().all(|copy| copy.lock().is_complete()) {
            return Ok(());
        }
        // The daemon restart lost the checksums, and a full recopy would keep the services down too long.
        if self.assignment.phase != MovePhase::Copying {
            return Err(MoveError::Restarted.into());
        }
        for image in &self.assignment.images {
            self.images.ensure_main(image).await?;
        }
        // Each pass copies the changes made during the previous one. Repeat while each takes at most half as
        // long.
        let mut previous = Duration::MAX;
        loop {
            let begun = Instant::now();
            self.pass(false).await?;
            let took = begun.elapsed();
            if took < SHORT_PASS || took > previous / 2 {
                break;
            }
            previous = took;
        }
        let (id, mut active) = (&self.assignment.id, self.active.clone());
        deliver(self.client.clone(), id.clone(), MoveEvent::Copied).await;
        active
            .wait_for(|moves| moves.get(id).is_some_and(|it| it.assignment.phase >= MovePhase::Syncing))
            .await
            .map(drop)?;
        self.pass(true).await
    }

    async fn pass(&self, is_final: bool) -> Result<(), TaskError> {
        let max_attempts = if is_final { MAX_FINAL_ATTEMPTS } else { MAX_ATTEMPTS };
        for (volume, copy) in self.assignment.volumes.iter().zip(&self.copies) {
            let mut attempts = 1..max_attempts;
            while let Err(error) = self.receive(volume, copy, is_final).await {
                let is_broken = matches!(error, MoveError::Copy { source: TransferError::Stream(_), .. });
                if !is_broken || attempts.next().is_none() {
                    return Err(error.into());
                }
                tracing::info!(error = chain(&error), "volume transfer interrupted; reconnecting");
                sleep(RETRY_DELAY).await;
            }
        }
        Ok(())
    }

    async fn receive(
        &self,
        volume: &MovedVolume,
        copy: &Arc<Mutex<Staging>>,
        is_final: bool,
    ) -> Result<(), MoveError> {
        let failed = |source: TransferError| MoveError::Copy { volume: volume.name.clone(), source };
        let broken = |error: io::Error| failed(TransferError::Stream(error));
        let MoveAssignment { id, peer, peer_addr, .. } = &self.assignment;
        let opened = self.client.open_stream(peer, peer_addr, STREAM_SERVICE).await;
        let mut stream = opened.map_err(|error| broken(io::Error::other(error)))?;
        let request = PassRequest { move_id: id.clone(), volume: volume.name.clone(), is_final };
        write_json(&mut stream, &request).await.map_err(broken)?;
        if let Some(reason) = read_json::<Option<String>>(&mut stream).await.map_err(broken)? {
            return Err(MoveError::Refused(reason));
        }
        let stream = BlockingStream::new(stream, self.cancel.clone());
        let (copy, progress) = (Arc::clone(copy), Arc::clone(&self.progress));
        let received =
            gantry_task::spawn_blocking(move || copy.lock().receive(stream, is_final, &progress)).await;
        received.map_err(|_| gantry_engine::Error::Cancelled("receiving a volume"))?.map_err(failed)
    }

    /// Periodically reports progress to the leader. Never returns.
    async fn report_progress(&self) -> Result<(), TaskError> {
        let (begun, mut reported) = (Instant::now(), (0, 0));
        loop {
            sleep((begun.elapsed() / 20).clamp(MIN_PROGRESS_INTERVAL, MAX_PROGRESS_INTERVAL)).await;
            let (copied, total) = self.progress.get();
            let report =
                MoveReport { id: self.assignment.id.clone(), event: MoveEvent::Progress { copied, total } };
            if (copied, total) != reported && self.client.report(&report).await.is_ok() {
                reported = (copied, total);
            }
        }
    }
}

pub(crate) async fn write_json(stream: &mut NodeStream, value: &(impl Serialize + Sync)) -> io::Result<()> {
    let json = serde_json::to_vec(value)?;
    let length = u16::try_from(json.len()).map_err(io::Error::other)?;
    stream.write_u16(length).await?;
    stream.write_all(&json).await?;
    stream.flush().await
}

pub(crate) async fn read_json<T: DeserializeOwned>(stream: &mut NodeStream) -> io::Result<T> {
    let length = stream.read_u16().await?;
    let mut json = vec![0; usize::from(length)];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// Blocking adapter for a stream. Unlike `SyncIoBridge`, it can be canceled while waiting for the peer.
pub(crate) struct BlockingStream {
    stream: NodeStream,
    runtime: Handle,
    cancel: CancellationToken,
}

impl BlockingStream {
    pub fn new(stream: NodeStream, cancel: CancellationToken) -> Self {
        Self { stream, runtime: Handle::current(), cancel }
    }
}

fn block_on<T>(
    runtime: &Handle,
    cancel: &CancellationToken,
    operation: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(io::Error::from(io::ErrorKind::ConnectionAborted)),
            result = operation => result,
        }
    })
}

impl io::Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        block_on(&self.runtime, &self.cancel, self.stream.read(buffer))
    }
}

impl io::Write for BlockingStream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        block_on(&self.runtime, &self.cancel, self.stream.write(data))
    }

    fn flush(&mut self) -> io::Result<()> {
        block_on(&self.runtime, &self.cancel, self.stream.flush())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_target_of_a_current_move_gets_only_its_volumes() {
        let node = |id: &str| NodeId::parse(id).unwrap();
        let is_allowed = |is_source: bool,
                          phase: MovePhase,
                          [id, peer, volume]: [&str; 3],
                          is_final: bool| {
            let volumes = vec![MovedVolume { name: "data".into(), ..MovedVolume::default() }];
            let assignment = MoveAssignment {
                phase,
                is_source,
                peer: node("target"),
                volumes,
                ..MoveAssignment::default()
            };
            let current = ActiveMove { assignment, cancel: CancellationToken::new(), pass: Arc::default() };
            let request = PassRequest { move_id: id.into(), volume: volume.into(), is_final };
            find_allowed(&ActiveMoves::from([("move".to_owned(), current)]), &node(peer), &request).is_some()
        };
        let right = ["move", "target", "data"];
        assert!(is_allowed(true, MovePhase::Copying, right, false));
        assert!(is_allowed(true, MovePhase::Syncing, right, true));
        assert!(!is_allowed(true, MovePhase::Stopping, right, true), "the volume is not fenced yet");
        assert!(!is_allowed(false, MovePhase::Copying, right, false));
        for wrong in [["earlier", "target", "data"], ["move", "third", "data"], ["move", "target", "other"]] {
            assert!(!is_allowed(true, MovePhase::Copying, wrong, false), "{wrong:?}");
        }
    }
}
