//! Usage is what a part of the build cache takes up on the disk; pruning removes such parts.

use crate::proto::moby::buildkit::v1::{PruneRequest, UsageRecord};
use crate::status::moment;
use jiff::Timestamp;
use std::time::Duration;

/// One part of the build cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// Its identity.
    pub id: String,
    /// Parts that it builds upon.
    pub parents: Vec<String>,
    /// BuildKit's word for what it is: `regular`, `source.local`, `exec.cachemount`, `internal`, `frontend`, `source.git.checkout`.
    pub kind: String,
    /// What it holds, for people.
    pub description: String,
    /// Bytes.
    pub size: u64,
    /// Whether it can still change.
    pub mutable: bool,
    /// Whether a build uses it now.
    pub in_use: bool,
    /// Whether images have it too, so that removing it frees nothing.
    pub shared: bool,
    /// How often it was used.
    pub uses: u64,
    /// When it was made.
    pub created: Timestamp,
    /// When it was last used.
    pub last_used: Option<Timestamp>,
}

/// What to remove of the build cache.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Prune {
    /// Conditions in BuildKit's words: `type==exec.cachemount`, `until=24h`.
    pub filters: Vec<String>,
    /// Also what images or BuildKit itself need.
    pub all: bool,
    /// Nothing that was used since.
    pub keep: Duration,
    /// Bytes that may stay whatever else is asked.
    pub reserved_space: u64,
    /// Bytes that may stay at most; 0: no such limit.
    pub max_used_space: u64,
    /// Bytes that should be free on the disk afterwards; 0: no such wish.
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
