//! When garbage is collected, and what counts as garbage.

use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Things that exist only here, and may go although somebody seems to want them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExtraTarget {
    /// Stopped containers with a name, or with a long life.
    Containers,
    /// Images that no registry has.
    Images,
    /// Anonymous volumes with files and a long life.
    Volumes,
}

/// What is collected, and when. Marks are percent of the disk, and an age of `None` is never reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcSettings {
    /// Whether the daemon collects by itself.
    pub is_enabled: bool,
    /// Above this mark it makes room, …
    pub high: u64,
    /// … down to this one.
    pub low: u64,
    /// It warns if more than this can't be collected.
    pub warn: u64,
    /// Time between two collections on a disk that has room.
    pub interval: Duration,
    /// What a pull or a build brings back does not go for the disk so long after its use.
    pub min_age: Duration,
    /// The same for what exists only here.
    pub scratch_min_age: Duration,
    /// Images go when they were not used for so long.
    pub image_age: Option<Duration>,
    /// The same for stopped containers.
    pub container_age: Option<Duration>,
    /// The same for anonymous volumes.
    pub volume_age: Option<Duration>,
    /// The same for parts of the build cache.
    pub build_cache_age: Option<Duration>,
    /// Bytes that the build cache may take; `None`: it depends on the disk.
    pub build_cache_size: Option<u64>,
    /// Labels that keep a thing: `key` or `key=value`.
    pub keep_labels: Vec<String>,
    /// What may go, too.
    pub also: Vec<ExtraTarget>,
}

impl Default for GcSettings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            high: 85,
            low: 80,
            warn: 75,
            interval: HOUR / 4,
            min_age: HOUR,
            scratch_min_age: DAY,
            image_age: Some(90 * DAY),
            container_age: Some(30 * DAY),
            volume_age: Some(30 * DAY),
            build_cache_age: Some(60 * DAY),
            build_cache_size: None,
            keep_labels: Vec::new(),
            also: Vec::new(),
        }
    }
}
