//! Garbage collection of unused images, containers, volumes and build cache records
//! (docs/guides/garbage-collection.md).
//!
//! A [`Collector`] runs periodically, when disk usage exceeds the high watermark, before a pull that would
//! not fit, and on request. Only one run is active at a time. [`watch`] drives automatic runs, [`collect`]
//! starts a manual one, and [`forecast`] is a dry run.
//!
//! Each run has three stages:
//!
//! 1. `inventory` lists the node's resources, and `eviction_cost` classifies them.
//! 2. `plan` assigns each resource a [`Disposition`], based on [`GcSettings`].
//! 3. `removal` deletes the selected resources unless they changed since the scan.
//!
//! Then `snapshots` expires the snapshots of releases, which go last if space is short.
//!
//! # Examples
//!
//! ```
//! use gantry_gc::{ExtraTarget, GcSettings};
//!
//! // Also collect images that cannot be pulled again.
//! let settings = GcSettings { also: vec![ExtraTarget::Images], ..GcSettings::default() };
//! assert_eq!((settings.high, settings.low), (85, 80));
//! ```

mod config;
mod eviction_cost;
mod inventory;
mod plan;
mod removal;
mod snapshots;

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

/// Interval between disk usage checks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Delay between runs while the disk stays above the high watermark.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum time that a pull waits for free space before proceeding anyway.
const PULL_WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Minimum idle time that applies when a pull is about to run out of disk space. Images and build steps that
/// have been unused for this long may then be evicted. The value matches the kubelet's default.
const MIN_AGE: Duration = Duration::from_secs(120);
/// If a pull would leave fewer free bytes than this, the collector assumes that the pull will fail. On small
/// disks, the threshold is 2% of the disk size instead.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// How long data from interrupted pulls is kept when there is no disk pressure.
const LEFTOVER_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// An error that aborts a garbage collection run.
#[derive(Debug, thiserror::Error)]
pub enum GcError {
    /// Disk usage could not be read for this path.
    #[error("failed to read disk usage for {}", .0.display())]
    Disk(PathBuf),
    /// The engine could not list volumes.
    #[error("failed to list volumes")]
    Engine(#[from] gantry_engine::Error),
    /// The image store could not remove images or layers.
    #[error("failed to remove images and layers")]
    Images(#[from] gantry_images::Error),
    /// The builder could not access its cache.
    #[error("failed to access the build cache")]
    Builder(#[from] gantry_builder::Error),
    /// A background task panicked or was canceled.
    #[error("garbage collection was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, GcError> {
    Ok(gantry_task::spawn_blocking(work).await?)
}

/// The node subsystems that the collector operates on.
pub struct GcNode {
    /// Daemon ID reported in events.
    pub id: String,
    /// Node name reported in events.
    pub name: String,
    /// The directory whose file system is watched.
    pub data_root: PathBuf,
    /// Containers and volumes.
    pub engine: gantry_engine::Engine,
    /// Images and layers.
    pub images: Arc<gantry_images::Store>,
    /// The build cache.
    pub builder: gantry_builder::Builder,
    /// Cluster handle, used to find the images and volumes that services still need.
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

/// Garbage collection statistics since the daemon started.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Bytes still reclaimable after the last run, or `None` before the first run.
    pub reclaimable: Option<u64>,
    /// Count and total bytes of removed resources, by kind.
    pub removed: BTreeMap<Kind, (u64, u64)>,
}

impl Collector {
    /// Creates a collector. It does nothing until [`watch`] or [`collect`] is called.
    pub fn new(node: GcNode, settings: Settings) -> Self {
        Self { node, settings, turn: Default::default(), wake: Notify::new(), status: Mutex::default() }
    }

    /// Returns the collector's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn lock(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// Returns a snapshot of the statistics.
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

/// The result of a garbage collection run or dry run.
#[derive(Debug)]
pub struct Report {
    /// Disk usage after the run.
    pub disk: Disk,
    /// The decision for each resource.
    pub verdicts: Vec<Verdict>,
}

fn measure(gc: &Collector) -> Result<Disk, GcError> {
    let root = &gc.node.data_root;
    Disk::usable(root).ok_or_else(|| GcError::Disk(root.clone()))
}

/// Waits for background deletions to finish and then reads the disk usage. An earlier reading would include
/// data that is being deleted, so the collector would remove more than necessary.
async fn measure_settled(gc: &Collector) -> Result<Disk, GcError> {
    let (images, engine) = (Arc::clone(&gc.node.images), gc.node.engine.clone());
    blocking(move || {
        images.await_trash();
        engine.await_trash();
    })
    .await?;
    measure(gc)
}

/// Returns a target that frees enough space to satisfy the disk usage watermarks. Bytes that running pulls
/// have yet to write count as already used. If those bytes exceed twice the disk size, they are ignored
/// because the pulls cannot succeed.
pub fn watermarks(gc: &Collector) -> ReclaimTarget {
    let size = measure(gc).map_or(0, |disk| disk.size);
    ReclaimTarget::Watermarks(
        Some(gc.node.images.pending_bytes()).filter(|coming| coming / 2 <= size).unwrap_or(0),
    )
}

/// Reports what a run would remove, without removing anything.
///
/// # Errors
///
/// Fails if volumes or the build cache cannot be listed, disk usage cannot be read, or a background task
/// panics.
pub async fn forecast(gc: &Collector, demand: ReclaimTarget) -> Result<Report, GcError> {
    let (resources, _) = inventory::scan(gc, Sizes::OfAll).await?;
    let disk = measure(gc)?;
    Ok(Report { disk, verdicts: plan::decide(resources, disk, demand, &gc.settings, Timestamp::now()) })
}

/// Runs garbage collection on request. The run completes even if the returned future is dropped.
///
/// # Errors
///
/// Fails if resources cannot be listed, disk usage cannot be read, data from interrupted pulls cannot be
/// removed, or a background task panics. Failures to remove individual resources appear in the [`Report`]
/// instead.
pub async fn collect(gc: Arc<Collector>, demand: ReclaimTarget) -> Result<Report, GcError> {
    let whole = async move {
        let _turn = gc.turn.lock().await;
        run(&gc, demand, &gc.settings, Sizes::OfAll).await
    };
    gantry_task::spawn(whole).await?
}

/// Runs garbage collection once. The caller must hold the `turn` lock.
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
    snapshots::expire(gc, settings).await?;
    Ok(Report { disk: measure_settled(gc).await?, verdicts })
}

/// Monitors disk usage and collects garbage until `stop` is canceled.
pub async fn watch(gc: Arc<Collector>, stop: CancellationToken) {
    let settings = &gc.settings;
    if !settings.is_enabled {
        return;
    }
    gc.node.images.set_reclaimer(Arc::new(PullReclaimer(Arc::downgrade(&gc))));
    // Schedule the first run early, because the daemon may never stay up for a full interval.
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

/// Runs garbage collection and logs any error. Returns `true` if the run removed something or if there is
/// already enough free space.
async fn collect_in_background(gc: &Collector, settings: &Settings) -> bool {
    match run(gc, watermarks(gc), settings, Sizes::OfCandidates).await {
        Ok(Report { disk, verdicts }) => {
            watermarks(gc).missing(disk, settings) == 0
                || verdicts.iter().any(|verdict| matches!(verdict.fate, Disposition::Goes(_)))
        }
        Err(error) => {
            tracing::warn!(error = gantry_model::error::chain(&error), "garbage collection failed");
            false
        }
    }
}

/// Returns a warning if unreclaimable data exceeds the warning threshold.
pub fn warning(gc: &Collector) -> Option<String> {
    let settings = &gc.settings;
    let reclaimable = if settings.is_enabled { gc.lock().reclaimable? } else { 0 };
    let disk = measure(gc).ok()?;
    let staying = disk.used().saturating_sub(reclaimable);
    (staying > disk.share(settings.warn)).then(|| {
        format!(
            "The disk containing {} is filling up: {}% is used by data that cannot be reclaimed ({} free)",
            gc.node.data_root.display(),
            staying / (disk.size / 100).max(1),
            human_size(disk.free)
        )
    })
}

/// Hook that frees disk space for image pulls.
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
            // Spawn the run so that canceling the pull does not interrupt it.
            let _ = tokio::time::timeout(PULL_WAIT_TIMEOUT, gantry_task::spawn(reclaim_space(gc))).await;
        })
    }
}

/// Returns how many bytes should remain free after a pull. If a pull would leave less, the pull first waits
/// for garbage collection. The result is a third of the disk space above the high watermark, or
/// `min_free_bytes` if that is larger.
fn reserve(disk: Disk, settings: &Settings) -> u64 {
    (disk.share(100 - settings.high) / 3).max(min_free_bytes(disk, settings))
}

fn min_free_bytes(disk: Disk, _: &Settings) -> u64 {
    disk.share(2).min(MIN_FREE_BYTES)
}

/// Returns whether the pulls in progress would leave less free space than `margin`.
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
        // Another pull may have freed space in the meantime.
        if is_tight(&gc, margin) {
            collect_in_background(&gc, settings).await;
        }
    }
}
