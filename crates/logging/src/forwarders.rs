//! The queues of a node, each in a folder that is named after its container, and each with one forwarder.
//!
//! A queue begins with a start of its container. It ends when the container does not run and everything is delivered, which
//! may be after the container's removal, or under a later daemon.

use crate::driver::{Driver, Plan};
use crate::error::{Result, in_queue};
use crate::forwarder::{End, Ended, Forwarder, Listener, Node, Subject};
use crate::origin::Origin;
use crate::route::Connection;
use crate::stalls::Stalls;
use gantry_model::error::chain;
use gantry_plugin::Plugins;
use gantry_runtime::monitor::QueueConfig;
use gantry_runtime::monitor::queue::BELL;
use rustix::fs::{CWD, Mode};
use std::collections::HashMap;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Name of the file with the [`Origin`]. It holds secrets, so only its owner can read it.
const ORIGIN: &str = "origin.json";
/// How long the lines of a container that has ended wait for their receiver.
const PATIENCE: Duration = Duration::from_secs(24 * 60 * 60);
/// How long they wait at least under a later daemon, which may be the first one to find the receiver.
const LAST_TRY: Duration = Duration::from_secs(60);
/// Name of the empty file whose time is that of the container's end.
const ENDED: &str = "ended";
/// Bytes that the queues of all ended containers may take together.
const ROOM: u64 = 1 << 30;
/// How long a daemon that ends goes on sending.
const LAST_CALL: Duration = Duration::from_secs(2);

/// See the module's text. Cloning is cheap.
#[derive(Clone)]
pub struct Forwarders {
    folder: PathBuf,
    node: Node,
    patience: Duration,
    room: u64,
    /// By container id. A folder is removed only under this lock.
    subjects: Arc<Mutex<HashMap<String, watch::Sender<Subject>>>>,
    tasks: TaskTracker,
}

impl Forwarders {
    /// The queues in a folder. Those that exist wait for [`Forwarders::resume`].
    pub fn new(folder: PathBuf, plugins: Plugins, listener: Listener) -> Forwarders {
        let node = Node { plugins, listener, closing: CancellationToken::new(), stalls: Stalls::default() };
        Forwarders {
            folder,
            node,
            patience: PATIENCE,
            room: ROOM,
            subjects: Arc::default(),
            tasks: TaskTracker::new(),
        }
    }

    /// Goes on with the queues that an earlier daemon has left. A container that may run counts as running until
    /// [`Forwarders::end`].
    pub fn resume(&self, may_run: impl Fn(&str) -> bool) {
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let origin =
                fs::read(entry.path().join(ORIGIN)).and_then(|text| Ok(serde_json::from_slice(&text)?));
            let origin: Result<Origin> = origin.map_err(in_queue("read", &entry.path()));
            match origin.and_then(|origin| Ok((Plan::of(&origin)?, origin))) {
                Ok((plan, origin)) => {
                    let ended = (!may_run(&origin.id)).then(|| self.note_end(&origin.id));
                    self.spawn(plan.driver, None, Subject { origin: Arc::new(origin), ended });
                }
                // The rest of a removal, or of a start that never came.
                Err(_) if !entry.path().join(ORIGIN).exists() => remove(&entry.path()),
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
        let (plan, folder) = (Plan::of(&origin)?, self.folder.join(&origin.id));
        let queue = QueueConfig { folder: folder.clone(), limit: plan.limit, when_full: plan.when_full };
        let subject = Subject { origin: Arc::new(origin), ended: None };
        // The lines of an earlier run may still be on their way. The new ones follow them.
        if let Some(known) = self.subjects().get(&subject.origin.id) {
            prepare(&folder, &subject.origin).map_err(in_queue("make", &folder))?;
            known.send_replace(subject);
            return Ok(queue);
        }
        let begun = plan.driver.route.begin(&self.node.plugins, plan.needs_receiver()).await;
        let prepared = |connection| {
            prepare(&folder, &subject.origin).map(|()| connection).map_err(in_queue("make", &folder))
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

    /// A container's monitor writes no more lines.
    pub fn end(&self, id: &str) {
        let subjects = self.subjects();
        if let Some(subject) = subjects.get(id).filter(|subject| subject.borrow().ended.is_none()) {
            let ended = self.note_end(id);
            subject.send_modify(|subject| subject.ended = Some(ended));
            make_room(&subjects, self.room);
        }
    }

    /// Notes the time of a container's end in its queue, unless an earlier daemon has.
    fn note_end(&self, id: &str) -> Ended {
        let folder = self.folder.join(id);
        // Without the file, the time begins again with the next daemon.
        let _ = fs::File::create_new(folder.join(ENDED));
        let noted = folder.join(ENDED).metadata().and_then(|file| file.modified()).ok();
        let waited = noted.and_then(|time| time.elapsed().ok()).unwrap_or_default();
        let left = self.patience.saturating_sub(waited).max(LAST_TRY.min(self.patience));
        let files = fs::read_dir(&folder).into_iter().flatten().flatten().flat_map(|entry| entry.metadata());
        Ended { deadline: Instant::now() + left, bytes: files.map(|file| file.blocks() * 512).sum() }
    }

    /// Whose lines can't be delivered now, since when, and why.
    pub fn warnings(&self) -> Vec<String> {
        self.node.stalls.sentences()
    }

    /// Sends what can be sent in a moment. The rest is left to the next daemon.
    pub async fn close(&self) {
        self.node.closing.cancel();
        self.tasks.close();
        let _ = tokio::time::timeout(2 * LAST_CALL, self.tasks.wait()).await;
    }

    fn subjects(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<Subject>>> {
        self.subjects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn spawn(&self, driver: Driver, connection: Option<Connection>, subject: Subject) {
        let id = subject.origin.id.clone();
        let (sender, subject) = watch::channel(subject);
        let forwarder =
            Forwarder::new(self.node.clone(), self.folder.join(&id), driver, connection, subject.clone());
        self.subjects().insert(id.clone(), sender);
        self.tasks.spawn(self.clone().keep(id, forwarder, subject));
    }

    /// Runs a forwarder, and removes its queue at the end.
    async fn keep(self, id: String, mut forwarder: Forwarder, mut subject: watch::Receiver<Subject>) {
        loop {
            let end = tokio::select! {
                biased;
                end = forwarder.run() => Some(end),
                () = ended_long_ago(&mut subject) => None,
                () = async { self.node.closing.cancelled().await; tokio::time::sleep(LAST_CALL).await } => return,
            };
            forwarder.close().await;
            match end {
                Some(End::Closing) => return,
                Some(End::Drained) => {}
                None => forwarder.give_up(),
            }
            let mut subjects = self.subjects();
            // The container may have been started again just now.
            if !forwarder.has_news() {
                subjects.remove(&id);
                return remove(&self.folder.join(&id));
            }
        }
    }
}

async fn ended_long_ago(subject: &mut watch::Receiver<Subject>) {
    loop {
        let ended =
            subject.wait_for(|subject| subject.ended.is_some()).await.ok().and_then(|subject| subject.ended);
        let Some(Ended { deadline, .. }) = ended else { return };
        if tokio::time::timeout_at(deadline.into(), subject.changed()).await.is_err() {
            return;
        }
    }
}

/// Gives up the oldest queues of ended containers until the others fit. A receiver that is away must not fill the disk.
fn make_room(subjects: &HashMap<String, watch::Sender<Subject>>, room: u64) {
    let mut all: Vec<_> =
        subjects.values().filter_map(|subject| Some((subject.borrow().ended?, subject))).collect();
    all.sort_unstable_by_key(|(ended, _)| std::cmp::Reverse(ended.deadline));
    // The newest one stays, however large its buffer is.
    let mut taken = all.first().map_or(0, |(newest, _)| newest.bytes);
    for (ended, subject) in all.into_iter().skip(1) {
        taken += ended.bytes;
        if taken > room && ended.bytes > 0 {
            subject.send_modify(|subject| subject.ended = Some(Ended { deadline: Instant::now(), bytes: 0 }));
        }
    }
}

/// Makes what a queue needs. The origin comes last and in one step, so a folder with it is whole.
fn prepare(folder: &Path, origin: &Origin) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    if !folder.join(BELL).exists() {
        rustix::fs::mkfifoat(CWD, folder.join(BELL), Mode::RUSR | Mode::WUSR)?;
    }
    let _first_run = fs::remove_file(folder.join(ENDED));
    let half = folder.join("origin.half");
    let mut file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&half)?;
    file.write_all(&serde_json::to_vec(origin)?)?;
    fs::rename(half, folder.join(ORIGIN))
}

/// The origin goes first. Otherwise the next daemon could find segments without their cursor, and send them again.
fn remove(folder: &Path) {
    let _none = fs::remove_file(folder.join(ORIGIN));
    if let Err(error) = fs::remove_dir_all(folder) {
        tracing::warn!(%error, folder = %folder.display(), "remove a log queue");
    }
}

#[cfg(test)]
mod tests;
