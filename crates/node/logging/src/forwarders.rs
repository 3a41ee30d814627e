//! Manages the node's log queues. Each queue has one forwarder task and a directory named after the container
//! ID.
//!
//! A queue is created when its container starts. The queue is removed once the container has stopped and all
//! lines are delivered. A queue can therefore outlive its container and survive a daemon restart.

use crate::driver::Driver;
use crate::error::{Result, in_queue};
use crate::forwarder::{ContainerState, EndedQueue, Forwarder, Listener, Shared, StopReason};
use crate::origin::Origin;
use crate::route::Connection;
use crate::settings::LogSettings;
use crate::stalls::Stalls;
use gantry_model::error::chain;
use gantry_plugin::Plugins;
use gantry_runtime::monitor::QueueConfig;
use gantry_runtime::monitor::queue::WAKEUP_FIFO;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{CWD, Mode};
use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// File that stores the [`Origin`]. Readable only by its owner because it contains secrets.
const ORIGIN_FILE: &str = "origin.json";
/// How long undelivered lines are kept after a container exits.
const QUEUE_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// Minimum time to keep undelivered lines after a daemon restart. The receiver may have recovered while the
/// daemon was down, so the forwarder gets another chance to deliver the lines.
const MIN_RETENTION_AFTER_RESTART: Duration = Duration::from_secs(60);
/// Empty file whose mtime records when the container exited.
const ENDED_MARKER: &str = "ended";
/// Combined size limit for the queues of all exited containers.
const MAX_ENDED_QUEUE_BYTES: u64 = 1 << 30;
/// How long delivery continues during daemon shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Handle for the node's log queues and their forwarder tasks. Cheap to clone.
#[derive(Clone)]
pub struct Forwarders {
    dir: PathBuf,
    node: Shared,
    retention: Duration,
    capacity: u64,
    /// State by container ID. Queue directories are only removed under this lock.
    states: Arc<Mutex<HashMap<String, watch::Sender<ContainerState>>>>,
    tasks: TaskTracker,
}

impl Forwarders {
    /// Creates a manager for the queues in `dir`. Existing queues stay idle until [`Forwarders::resume`] is
    /// called.
    pub fn new(dir: PathBuf, plugins: Plugins, listener: Listener) -> Forwarders {
        let node = Shared { plugins, listener, closing: CancellationToken::new(), stalls: Stalls::default() };
        Forwarders {
            dir,
            node,
            retention: QUEUE_RETENTION,
            capacity: MAX_ENDED_QUEUE_BYTES,
            states: Arc::default(),
            tasks: TaskTracker::new(),
        }
    }

    /// Resumes forwarding from the existing queues after a daemon restart. If `may_run` returns `true` for a
    /// container, the container is treated as running until [`Forwarders::end`] is called.
    pub fn resume(&self, may_run: impl Fn(&str) -> bool) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let origin =
                fs::read(entry.path().join(ORIGIN_FILE)).and_then(|text| Ok(serde_json::from_slice(&text)?));
            let origin: Result<Origin> = origin.map_err(in_queue("read", &entry.path()));
            match origin.and_then(|origin| Ok((LogSettings::parse(&origin)?, origin))) {
                Ok((plan, origin)) => {
                    let ended = (!may_run(&origin.id)).then(|| self.record_end(&origin.id));
                    self.spawn(plan.driver, None, ContainerState { origin: Arc::new(origin), ended });
                }
                // Left over from an interrupted removal or start.
                Err(_) if !entry.path().join(ORIGIN_FILE).exists() => remove(&entry.path()),
                Err(error) => {
                    tracing::warn!(error = chain(&error), "failed to resume log forwarding");
                    if !may_run(&entry.file_name().to_string_lossy()) {
                        remove(&entry.path());
                    }
                }
            }
        }
    }

    /// Sets up forwarding for a starting container and returns the queue configuration for its monitor. Must
    /// not be called concurrently for the same container.
    ///
    /// # Errors
    ///
    /// Fails if the options or TLS files are invalid, the plugin rejects the container, a required receiver
    /// is unreachable, or the queue cannot be created.
    pub async fn begin(&self, origin: Origin) -> Result<QueueConfig> {
        let (plan, dir) = (LogSettings::parse(&origin)?, self.dir.join(&origin.id));
        let queue = QueueConfig { dir: dir.clone(), limit: plan.limit, when_full: plan.when_full };
        let subject = ContainerState { origin: Arc::new(origin), ended: None };
        // Reuse the queue if lines from an earlier run are still pending, to preserve ordering.
        if let Some(known) = self.states().get(&subject.origin.id) {
            prepare(&dir, &subject.origin).map_err(in_queue("create", &dir))?;
            known.send_replace(subject);
            return Ok(queue);
        }
        let begun = plan.driver.route.begin(&self.node.plugins, plan.needs_receiver()).await;
        let prepared = |connection| {
            prepare(&dir, &subject.origin).map(|()| connection).map_err(in_queue("create", &dir))
        };
        match begun.and_then(prepared) {
            Ok(connection) => self.spawn(plan.driver, connection, subject),
            Err(error) => {
                plan.driver.route.close(&self.node.plugins, None).await;
                return Err(error);
            }
        }
        Ok(queue)
    }

    /// Marks a container as exited, so that its queue is removed once drained.
    pub fn end(&self, id: &str) {
        let subjects = self.states();
        if let Some(subject) = subjects.get(id).filter(|subject| subject.borrow().ended.is_none()) {
            let ended = self.record_end(id);
            subject.send_modify(|subject| subject.ended = Some(ended));
            evict_oldest(&subjects, self.capacity);
        }
    }

    /// Records the container's exit time in its queue, unless it is already recorded.
    fn record_end(&self, id: &str) -> EndedQueue {
        let dir = self.dir.join(id);
        // If this fails, the retention period merely restarts with the daemon.
        let _ = fs::File::create_new(dir.join(ENDED_MARKER));
        let noted = dir.join(ENDED_MARKER).metadata().and_then(|file| file.modified()).ok();
        let waited = noted.and_then(|time| time.elapsed().ok()).unwrap_or_default();
        let left = self.retention.saturating_sub(waited).max(MIN_RETENTION_AFTER_RESTART.min(self.retention));
        let files = fs::read_dir(&dir).into_iter().flatten().flatten().flat_map(|entry| entry.metadata());
        EndedQueue { deadline: Instant::now() + left, bytes: files.map(|file| file.blocks() * 512).sum() }
    }

    /// Returns warnings about stalled deliveries, each with the container, start time and cause.
    pub fn warnings(&self) -> Vec<String> {
        self.node.stalls.warnings()
    }

    /// Gives the forwarders a short time to deliver queued lines, then stops them. Remaining lines are
    /// delivered after the daemon restarts.
    pub async fn close(&self) {
        self.node.closing.cancel();
        self.tasks.close();
        let _ = tokio::time::timeout(2 * SHUTDOWN_TIMEOUT, self.tasks.wait()).await;
    }

    fn states(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<ContainerState>>> {
        self.states.lock()
    }

    fn spawn(&self, driver: Driver, connection: Option<Connection>, subject: ContainerState) {
        let id = subject.origin.id.clone();
        let (sender, subject) = watch::channel(subject);
        let forwarder =
            Forwarder::new(self.node.clone(), self.dir.join(&id), driver, connection, subject.clone());
        self.states().insert(id.clone(), sender);
        self.tasks.spawn(self.clone().keep(id, forwarder, subject));
    }

    /// Runs a forwarder and removes its queue once it is drained or expired.
    async fn keep(self, id: String, mut forwarder: Forwarder, mut subject: watch::Receiver<ContainerState>) {
        loop {
            let end = tokio::select! {
                biased;
                end = forwarder.run() => Some(end),
                () = ended_long_ago(&mut subject) => None,
                () = async { self.node.closing.cancelled().await; tokio::time::sleep(SHUTDOWN_TIMEOUT).await } => return,
            };
            forwarder.close().await;
            match end {
                Some(StopReason::Closing) => return,
                Some(StopReason::Drained) => {}
                None => forwarder.give_up(),
            }
            let mut subjects = self.states();
            // The container may have just been restarted.
            if !forwarder.has_state_changed() {
                subjects.remove(&id);
                return remove(&self.dir.join(&id));
            }
        }
    }
}

async fn ended_long_ago(subject: &mut watch::Receiver<ContainerState>) {
    loop {
        let ended =
            subject.wait_for(|subject| subject.ended.is_some()).await.ok().and_then(|subject| subject.ended);
        let Some(EndedQueue { deadline, .. }) = ended else { return };
        if tokio::time::timeout_at(deadline.into(), subject.changed()).await.is_err() {
            return;
        }
    }
}

/// Limits the total size of the queues of exited containers to `room` bytes by evicting the oldest queues.
/// Without this limit, undelivered logs could fill the disk while a receiver is unreachable.
fn evict_oldest(subjects: &HashMap<String, watch::Sender<ContainerState>>, room: u64) {
    let mut all: Vec<_> =
        subjects.values().filter_map(|subject| Some((subject.borrow().ended?, subject))).collect();
    all.sort_unstable_by_key(|(ended, _)| std::cmp::Reverse(ended.deadline));
    // Always keep the newest queue, regardless of size.
    let mut taken = all.first().map_or(0, |(newest, _)| newest.bytes);
    for (ended, subject) in all.into_iter().skip(1) {
        taken += ended.bytes;
        if taken > room && ended.bytes > 0 {
            subject.send_modify(|subject| {
                subject.ended = Some(EndedQueue { deadline: Instant::now(), bytes: 0 })
            });
        }
    }
}

/// Creates a queue directory. The origin file is written last and atomically, so its presence marks the queue
/// as complete.
fn prepare(dir: &Path, origin: &Origin) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    if !dir.join(WAKEUP_FIFO).exists() {
        rustix::fs::mkfifoat(CWD, dir.join(WAKEUP_FIFO), Mode::RUSR | Mode::WUSR)?;
    }
    let _first_run = fs::remove_file(dir.join(ENDED_MARKER));
    gantry_linux::file::replace_private(&dir.join(ORIGIN_FILE), &serde_json::to_vec(origin)?)
}

/// Deletes a queue. The origin file is deleted first, because a queue without that file is never resumed. A
/// daemon crash during the deletion therefore cannot cause lines to be sent again.
fn remove(dir: &Path) {
    let _none = fs::remove_file(dir.join(ORIGIN_FILE));
    if let Err(error) = fs::remove_dir_all(dir) {
        tracing::warn!(%error, dir = %dir.display(), "failed to remove log queue");
    }
}

#[cfg(test)]
mod tests;
