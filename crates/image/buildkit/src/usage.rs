//! Types for build cache disk usage and pruning.

use crate::proto::moby::buildkit::v1::{PruneRequest, UsageRecord};
use crate::status::moment;
use jiff::Timestamp;
use std::time::Duration;

/// The disk usage record of a build cache entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// Unique ID of the entry.
    pub id: String,
    /// IDs of the entries that this one builds on.
    pub parents: Vec<String>,
    /// BuildKit record type: `regular`, `source.local`, `exec.cachemount`, `internal`, `frontend` or
    /// `source.git.checkout`.
    pub kind: String,
    /// Human-readable description.
    pub description: String,
    /// Size in bytes.
    pub size: u64,
    /// Whether the content can change.
    pub mutable: bool,
    /// Whether a running build is using the entry.
    pub in_use: bool,
    /// Whether an image also uses this entry's files. If so, pruning the entry frees no disk space.
    pub shared: bool,
    /// Number of times the entry was used.
    pub uses: u64,
    /// Creation time.
    pub created: Timestamp,
    /// Time of last use, if any.
    pub last_used: Option<Timestamp>,
}

/// A request to prune the build cache.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Prune {
    /// Filters in BuildKit syntax, such as `type==exec.cachemount` or `until=24h`.
    pub filters: Vec<String>,
    /// Whether to include internal entries and those shared with images.
    pub all: bool,
    /// Entries used within this period are kept.
    pub keep: Duration,
    /// Bytes that may be kept regardless of the other limits.
    pub reserved_space: u64,
    /// Maximum number of bytes to keep, or 0 if unset.
    pub max_used_space: u64,
    /// Target amount of free disk space in bytes, or 0 if unset.
    pub min_free_space: u64,
}

impl From<PruneRequest> for Prune {
    fn from(request: PruneRequest) -> Prune {
        let number = |value: i64| u64::try_from(value).unwrap_or_default();
        Prune {
            filters: request.filter,
            all: request.all,
            keep: Duration::from_nanos(number(request.keep_duration)),
            reserved_space: number(request.reserved_space),
            max_used_space: number(request.max_used_space),
            min_free_space: number(request.min_free_space),
        }
    }
}

impl From<Usage> for UsageRecord {
    fn from(usage: Usage) -> UsageRecord {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        UsageRecord {
            id: usage.id,
            mutable: usage.mutable,
            in_use: usage.in_use,
            size: number(usage.size),
            created_at: Some(moment(usage.created)),
            last_used_at: usage.last_used.map(moment),
            usage_count: number(usage.uses),
            description: usage.description,
            record_type: usage.kind,
            shared: usage.shared,
            parents: usage.parents,
        }
    }
}
