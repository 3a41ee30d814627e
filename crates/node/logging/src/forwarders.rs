//! The queues of a node, each in a folder that is named after its container, and each with one forwarder.
//!
//! A queue begins with a start of its container. It ends when the container does not run and everything is delivered, which
//! may be after the container's removal, or under a later daemon.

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
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Name of the file with the [`Origin`]. It holds secrets, so only its owner can read it.
const ORIGIN_FILE: &str = "origin.json";
/// How long the lines of a container that has ended wait for their receiver.
const QUEUE_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// How long they wait at least under a later daemon, which may be the first one to find the receiver.
const MIN_RETENTION_AFTER_RESTART: Duration = Duration::from_secs(60);
/// Name of the empty file whose time is that of the container's end.
const ENDED_MARKER: &str = "ended";
/// Bytes that the queues of all ended containers may take together.
const MAX_ENDED_QUEUE_BYTES: u64 = 1 << 30;
/// How long a daemon that ends goes on sending.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// See the module's text. Cloning is cheap.
#[derive(Clone)]
pub struct Forwarders {
    dir: PathBuf,
    node: Shared,
    retention: Duration,
    capacity: u64,
    /// By container id. A folder is removed only under this lock.
    states: Arc<Mutex<HashMap<String, watch::Sender<ContainerState>>>>,
    tasks: TaskTracker,
}

impl Forwarders {
    /// The queues in a folder. Those that exist wait for [`Forwarders::resume`].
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

    /// Goes on with the queues that an earlier daemon has left. A container that may run counts as running until
    /// [`Forwarders::end`].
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
                // The rest of a removal, or of a start that never came.
                Err(_) if !entry.path().join(ORIGIN_FILE).exists() => remove(&entry.path()),
                Err(error) => {
                    tracing::warn!(error = chain(&error), "the lines of a container can't be delivered");
                    if !may_run(&entry.file_name().to_string_lossy()) {
                        remove(&entry.path());
                    }
                }
            }
        }
    }

    /// A container starts. Returns the instructions for its monitor. One container is started by one caller at a time.
    pub async fn begin(&self, origin: Origin) -> Result<QueueConfig> {
        let (plan, dir) = (LogSettings::parse(&origin)?, self.dir.join(&origin.id));
        let queue = QueueConfig { dir: dir.clone(), limit: plan.limit, when_full: plan.when_full };
        let subject = ContainerState { origin: Arc::new(origin), ended: None };
        // The lines of an earlier run may still be on their way. The new ones follow them.
        if let Some(known) = self.states().get(&subject.origin.id) {
            prepare(&dir, &subject.origin).map_err(in_queue("make", &dir))?;
            known.send_replace(subject);
            return Ok(queue);
        }
        let begun = plan.driver.route.begin(&self.node.plugins, plan.needs_receiver()).await;
        let prepared =
            |connection| prepare(&dir, &subject.origin).map(|()| connection).map_err(in_queue("make", &dir));
        match begun.and_then(prepared) {
            Ok(connection) => self.spawn(plan.driver, connection, subject),
            Err(error) => {
                plan.driver.route.close(&self.node.plugins, None).await;
                return Err(error);
            }
        }
        Ok(queue)
    }

    /// A container's monitor writes no more lines.
    pub fn end(&self, id: &str) {
        let subjects = self.states();
        if let Some(subject) = subjects.get(id).filter(|subject| subject.borrow().ended.is_none()) {
            let ended = self.record_end(id);
            subject.send_modify(|subject| subject.ended = Some(ended));
            evict_oldest(&subjects, self.capacity);
        }
    }

    /// Notes the time of a container's end in its queue, unless an earlier daemon has.
    fn record_end(&self, id: &str) -> EndedQueue {
        let dir = self.dir.join(id);
        // Without the file, the time begins again with the next daemon.
        let _ = fs::File::create_new(dir.join(ENDED_MARKER));
        let noted = dir.join(ENDED_MARKER).metadata().and_then(|file| file.modified()).ok();
        let waited = noted.and_then(|time| time.elapsed().ok()).unwrap_or_default();
        let left = self.retention.saturating_sub(waited).max(MIN_RETENTION_AFTER_RESTART.min(self.retention));
        let files = fs::read_dir(&dir).into_iter().flatten().flatten().flat_map(|entry| entry.metadata());
        EndedQueue { deadline: Instant::now() + left, bytes: files.map(|file| file.blocks() * 512).sum() }
    }

    /// Whose lines can't be delivered now, since when, and why.
    pub fn warnings(&self) -> Vec<String> {
        self.node.stalls.warnings()
    }

    /// Sends what can be sent in a moment. The rest is left to the next daemon.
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

    /// Runs a forwarder, and removes its queue at the end.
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
            // The container may have been started again just now.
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

/// Gives up the oldest queues of ended containers until the others fit. A receiver that is away must not fill the disk.
fn evict_oldest(subjects: &HashMap<String, watch::Sender<ContainerState>>, room: u64) {
    let mut all: Vec<_> =
        subjects.values().filter_map(|subject| Some((subject.borrow().ended?, subject))).collect();
    all.sort_unstable_by_key(|(ended, _)| std::cmp::Reverse(ended.deadline));
    // The newest one stays, however large its buffer is.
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

/// Makes what a queue needs. The origin comes last and in one step, so a folder with it is whole.
fn prepare(dir: &Path, origin: &Origin) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    if !dir.join(WAKEUP_FIFO).exists() {
        rustix::fs::mkfifoat(CWD, dir.join(WAKEUP_FIFO), Mode::RUSR | Mode::WUSR)?;
    }
    let _first_run = fs::remove_file(dir.join(ENDED_MARKER));
    let half = dir.join("origin.half");
    let mut file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&half)?;
    file.write_all(&serde_json::to_vec(origin)?)?;
    fs::rename(half, dir.join(ORIGIN_FILE))
}

/// The origin goes first. Otherwise the next daemon could find segments without their cursor, and send them again.
fn remove(dir: &Path) {
    let _none = fs::remove_file(dir.join(ORIGIN_FILE));
    if let Err(error) = fs::remove_dir_all(dir) {
        tracing::warn!(%error, dir = %dir.display(), "remove a log queue");
    }
}

#[cfg(test)]
mod tests;
