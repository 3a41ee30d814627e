//! The collection of images, containers, volumes and parts of the build cache that nothing uses (docs/disk.md).
//!
//! A collection has three steps: `survey` lists what there is, with its `worth`; `plan` decides; `removal` acts. It runs
//! from time to time, when the disk passes its high watermark, before a pull that would not fit, and on request. Only one
//! runs at a time.

mod config;
mod eviction_cost;
mod inventory;
mod plan;
mod removal;

pub use config::{ExtraTarget, GcSettings};
pub use plan::{Disposition, Kind, ReclaimTarget, Verdict};

use crate::config::GcSettings as Settings;
use futures_util::future::BoxFuture;
use gantry_api::progress::human_size;
use gantry_engine::Event;
use gantry_images::eviction::SpaceReclaimer;
use gantry_linux::host::Disk;
use inventory::Sizes;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Time between two looks at the disk.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two surveys of a disk that stays too full.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// A pull waits for room at most so long. Then it tries its luck.
const PULL_WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// If a pull would fail otherwise, images and steps are safe only for so long after their use. It is kubelet's default.
const MIN_AGE: Duration = Duration::from_secs(120);
/// A pull that would leave less than this, or 2 % of a small disk, is taken to fail.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// What interrupted pulls have left is kept so long on a disk that has room.
const LEFTOVER_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Why a collection fails as a whole.
#[derive(Debug, thiserror::Error)]
pub enum GcError {
    /// The kernel does not tell how full the disk is.
    #[error("measure the disk with {}", .0.display())]
    Disk(PathBuf),
    /// The engine failed.
    #[error("list the volumes")]
    Engine(#[from] gantry_engine::Error),
    /// The store failed.
    #[error("remove images and layers")]
    Images(#[from] gantry_images::Error),
    /// The builder failed.
    #[error("go through the build cache")]
    Builder(#[from] gantry_builder::Error),
    /// A thread died.
    #[error("the collection was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, GcError> {
    Ok(gantry_task::spawn_blocking(work).await?)
}

/// The parts of a node that the collector works on.
pub struct GcNode {
    /// The daemon's id, for events.
    pub id: String,
    /// The node's name, for events.
    pub name: String,
    /// The directory whose file system is watched.
    pub data_root: PathBuf,
    /// Containers and volumes.
    pub engine: gantry_engine::Engine,
    /// Images and layers.
    pub images: Arc<gantry_images::Store>,
    /// The build cache.
    pub builder: gantry_builder::Builder,
    /// Knows what services may need again.
    pub cluster: gantry_cluster::Cluster,
}

/// The garbage collector of a node.
pub struct Collector {
    node: GcNode,
    settings: Settings,
    turn: tokio::sync::Mutex<()>,
    wake: Notify,
    status: Mutex<Status>,
}

/// What the collections have found and done since the daemon started.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Bytes that could go after the last one; `None` before the first.
    pub reclaimable: Option<u64>,
    /// How many things were removed, and their bytes.
    pub removed: BTreeMap<Kind, (u64, u64)>,
}

impl Collector {
    /// Creates a collector. It does nothing until [`watch`] or [`collect`] is called.
    pub fn new(node: GcNode, settings: Settings) -> Self {
        Self { node, settings, turn: Default::default(), wake: Notify::new(), status: Mutex::default() }
    }

    /// Returns its settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn lock(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// The present status.
    pub fn status(&self) -> Status {
        self.lock().clone()
    }

    fn record(&self, verdicts: &[Verdict]) {
        let mut status = self.lock();
        let could_go = verdicts.iter().filter(|verdict| verdict.fate == Disposition::CouldGo);
        status.reclaimable = Some(could_go.map(|verdict| verdict.bytes).sum());
        for verdict in verdicts.iter().filter(|verdict| matches!(verdict.fate, Disposition::Goes(_))) {
            let (count, bytes) = status.removed.entry(verdict.resource.kind).or_default();
            (*count, *bytes) = (*count + 1, *bytes + verdict.bytes);
        }
    }
}

/// The result of a collection, or its forecast.
#[derive(Debug)]
pub struct Report {
    /// The disk at the end.
    pub disk: Disk,
    /// The fate of everything.
    pub verdicts: Vec<Verdict>,
}

fn measure(gc: &Collector) -> Result<Disk, GcError> {
    let root = &gc.node.data_root;
    Disk::usable(root).ok_or_else(|| GcError::Disk(root.clone()))
}

/// Measures when all that was removed is really gone. Otherwise more would be collected for the same bytes.
async fn measure_settled(gc: &Collector) -> Result<Disk, GcError> {
    let (images, engine) = (Arc::clone(&gc.node.images), gc.node.engine.clone());
    blocking(move || {
        images.await_trash();
        engine.await_trash();
    })
    .await?;
    measure(gc)
}

/// The usual demand. It includes the pulls in progress, unless a registry has named a size that can't fit anyway.
pub fn watermarks(gc: &Collector) -> ReclaimTarget {
    let size = measure(gc).map_or(0, |disk| disk.size);
    ReclaimTarget::Watermarks(
        Some(gc.node.images.pending_bytes()).filter(|coming| coming / 2 <= size).unwrap_or(0),
    )
}

/// What a collection would do now.
pub async fn forecast(gc: &Collector, demand: ReclaimTarget) -> Result<Report, GcError> {
    let (resources, _) = inventory::scan(gc, Sizes::OfAll).await?;
    let disk = measure(gc)?;
    Ok(Report { disk, verdicts: plan::decide(resources, disk, demand, &gc.settings, Timestamp::now()) })
}

/// Collects for a client. A client that goes away does not leave it half done.
pub async fn collect(gc: Arc<Collector>, demand: ReclaimTarget) -> Result<Report, GcError> {
    let whole = async move {
        let _turn = gc.turn.lock().await;
        run(&gc, demand, &gc.settings, Sizes::OfAll).await
    };
    gantry_task::spawn(whole).await?
}

/// One collection. The caller has the turn.
async fn run(
    gc: &Collector,
    demand: ReclaimTarget,
    settings: &Settings,
    sizes: Sizes,
) -> Result<Report, GcError> {
    let is_short = demand.missing(measure(gc)?, settings) > 0;
    let (images, age) = (Arc::clone(&gc.node.images), if is_short { settings.min_age } else { LEFTOVER_AGE });
    let before = SystemTime::now().checked_sub(age).unwrap_or(SystemTime::UNIX_EPOCH);
    blocking(move || images.remove_leftovers(before)).await??;
    let (resources, seen) = inventory::scan(gc, sizes).await?;
    let mut verdicts =
        plan::decide(resources, measure_settled(gc).await?, demand, settings, Timestamp::now());
    removal::execute(gc, &mut verdicts, &seen).await;
    gc.record(&verdicts);
    Ok(Report { disk: measure_settled(gc).await?, verdicts })
}

/// Looks after the disk until the daemon stops.
pub async fn watch(gc: Arc<Collector>, stop: CancellationToken) {
    let settings = &gc.settings;
    if !settings.is_enabled {
        return;
    }
    gc.node.images.set_reclaimer(Arc::new(PullReclaimer(Arc::downgrade(&gc))));
    // The first one comes soon, because a daemon may never live for a whole interval.
    let mut next = Instant::now() + settings.interval.min(RETRY_INTERVAL);
    let (mut not_before, mut was_warned) = (Instant::now(), false);
    let pause = || tokio::time::timeout(POLL_INTERVAL.min(settings.interval), gc.wake.notified());
    while stop.run_until_cancelled(pause()).await.is_some() {
        let is_short = measure(&gc).is_ok_and(|disk| watermarks(&gc).missing(disk, settings) > 0);
        if next <= Instant::now() || is_short && not_before <= Instant::now() {
            let _turn = gc.turn.lock().await;
            let has_helped = collect_in_background(&gc, settings).await;
            not_before = Instant::now() + if has_helped { Duration::ZERO } else { RETRY_INTERVAL };
            next = Instant::now() + settings.interval;
        }
        let warning = warning(&gc);
        if let Some(text) = warning.as_ref().filter(|_| !was_warned) {
            let event = Event::local("daemon", "disk-filling", &gc.node.id).with("name", &gc.node.name);
            gc.node.engine.publish(event.with("message", text));
        }
        was_warned = warning.is_some();
    }
}

/// A collection that no client waits for. Returns whether it has removed something, or the disk has room anyway.
async fn collect_in_background(gc: &Collector, settings: &Settings) -> bool {
    match run(gc, watermarks(gc), settings, Sizes::OfCandidates).await {
        Ok(Report { disk, verdicts }) => {
            watermarks(gc).missing(disk, settings) == 0
                || verdicts.iter().any(|verdict| matches!(verdict.fate, Disposition::Goes(_)))
        }
        Err(error) => {
            tracing::warn!(error = gantry_model::error::chain(&error), "collect what nothing uses");
            false
        }
    }
}

/// A sentence if the disk fills with what no collection will remove.
pub fn warning(gc: &Collector) -> Option<String> {
    let settings = &gc.settings;
    let reclaimable = if settings.is_enabled { gc.lock().reclaimable? } else { 0 };
    let disk = measure(gc).ok()?;
    let staying = disk.used().saturating_sub(reclaimable);
    (staying > disk.share(settings.warn)).then(|| {
        format!(
            "The disk with {} fills up: {} % of it can't be collected, and {} are free",
            gc.node.data_root.display(),
            staying / (disk.size / 100).max(1),
            human_size(disk.free)
        )
    })
}

/// Makes room for the pulls of a daemon.
#[derive(Debug)]
struct PullReclaimer(Weak<Collector>);

impl SpaceReclaimer for PullReclaimer {
    fn reclaim(&self) -> BoxFuture<'static, ()> {
        let gc = self.0.upgrade();
        Box::pin(async move {
            let Some(gc) = gc else { return };
            if !is_tight(&gc, reserve) {
                return gc.wake.notify_one();
            }
            // A pull that is given up does not leave the collection half done.
            let _ = tokio::time::timeout(PULL_WAIT_TIMEOUT, gantry_task::spawn(reclaim_space(gc))).await;
        })
    }
}

/// Pulls wait if they would leave less than a third of the room above the high watermark.
fn reserve(disk: Disk, settings: &Settings) -> u64 {
    (disk.share(100 - settings.high) / 3).max(min_free_bytes(disk, settings))
}

fn min_free_bytes(disk: Disk, _: &Settings) -> u64 {
    disk.share(2).min(MIN_FREE_BYTES)
}

/// Whether the pulls in progress would leave less than a margin.
fn is_tight(gc: &Collector, margin: fn(Disk, &Settings) -> u64) -> bool {
    let (Ok(disk), ReclaimTarget::Watermarks(coming)) = (measure(gc), watermarks(gc)) else {
        return false;
    };
    disk.free < coming.saturating_add(margin(disk, &gc.settings))
}

async fn reclaim_space(gc: Arc<Collector>) {
    let _turn = gc.turn.lock().await;
    let usual = &gc.settings;
    let urgent = Settings { min_age: usual.min_age.min(MIN_AGE), ..usual.clone() };
    for (settings, margin) in [(usual, reserve as fn(Disk, &Settings) -> u64), (&urgent, min_free_bytes)] {
        // Another pull may have made room meanwhile.
        if is_tight(&gc, margin) {
            collect_in_background(&gc, settings).await;
        }
    }
}
