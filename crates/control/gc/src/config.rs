//! Garbage collection settings.

use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Kinds of resources that cannot be recovered after removal. Garbage collection removes these resources only
/// if the operator opts in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExtraTarget {
    /// Stopped containers that are named or long-lived.
    Containers,
    /// Images that cannot be pulled from a registry.
    Images,
    /// Long-lived anonymous volumes that contain files.
    Volumes,
}

/// Garbage collection policy. Thresholds are percentages of the disk size. Setting a maximum age to `None`
/// disables age-based removal for that kind of resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcSettings {
    /// Whether garbage collection runs automatically.
    pub is_enabled: bool,
    /// High watermark: the disk usage above which space is reclaimed.
    pub high: u64,
    /// Low watermark: the disk usage at which reclaiming stops.
    pub low: u64,
    /// Warning threshold: the percentage of the disk that unreclaimable data may occupy.
    pub warn: u64,
    /// Interval between runs when there is no disk pressure.
    pub interval: Duration,
    /// How long a resource must be unused before it may be removed to relieve disk pressure. Applies to
    /// resources that can be pulled or built again.
    pub min_age: Duration,
    /// How long a resource must be unused before it may be removed to relieve disk pressure. Applies to
    /// resources that exist only on this node.
    pub scratch_min_age: Duration,
    /// Idle time after which images are removed.
    pub image_age: Option<Duration>,
    /// Idle time after which stopped containers are removed.
    pub container_age: Option<Duration>,
    /// Idle time after which anonymous volumes are removed.
    pub volume_age: Option<Duration>,
    /// Age at which the snapshots of releases are removed.
    pub snapshot_age: Option<Duration>,
    /// Idle time after which build cache records are removed.
    pub build_cache_age: Option<Duration>,
    /// Build cache limit in bytes, or `None` to derive it from the disk size.
    pub build_cache_size: Option<u64>,
    /// Labels that protect a resource, as `key` or `key=value`.
    pub keep_labels: Vec<String>,
    /// Additional categories of resources to collect.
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
            snapshot_age: Some(7 * DAY),
            build_cache_age: Some(60 * DAY),
            build_cache_size: None,
            keep_labels: Vec::new(),
            also: Vec::new(),
        }
    }
}
