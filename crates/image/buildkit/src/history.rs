//! Build history records. The backend is responsible for their storage and retention.

use crate::failure::Failure;
use crate::proto::moby::buildkit::v1::build_history_event::Type;
use crate::proto::moby::buildkit::v1::{
    BuildHistoryEvent, BuildHistoryRecord, BuildHistoryRequest, Exporter,
};
use crate::status::moment;
use gantry_model::build::Step;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The history record of a build. `Debug` omits the options, because build arguments may contain passwords.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Client-assigned build ID.
    pub build: String,
    /// Raw frontend options.
    pub options: BTreeMap<String, String>,
    /// Type and raw attributes of each exporter.
    pub exporters: Vec<(String, BTreeMap<String, String>)>,
    /// Start time.
    pub started: Timestamp,
    /// Completion time, or `None` while the build is running.
    pub ended: Option<Timestamp>,
    /// The error, if the build failed.
    pub failure: Option<Failure>,
    /// Exporter response sent to the client.
    pub response: BTreeMap<String, String>,
    /// Total, completed and cached step counts.
    pub steps: StepCounts,
    /// Whether the record is exempt from automatic removal.
    pub pinned: bool,
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("build", &self.build)
            .field("started", &self.started)
            .field("ended", &self.ended)
            .field("failure", &self.failure)
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

/// Step statistics of a build.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StepCounts {
    /// Total number of steps.
    pub total: u32,
    /// Number of completed steps.
    pub completed: u32,
    /// Number of cache hits.
    pub cached: u32,
}

impl StepCounts {
    pub(crate) fn count(steps: &[Step]) -> StepCounts {
        let count = |wanted: fn(&&Step) -> bool| u32::try_from(steps.iter().filter(wanted).count());
        StepCounts {
            total: u32::try_from(steps.len()).unwrap_or(u32::MAX),
            completed: count(|step| step.completed.is_some()).unwrap_or(u32::MAX),
            cached: count(|step| step.cached).unwrap_or(u32::MAX),
        }
    }
}

/// A history query. Filters are omitted because clients apply them locally.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Query {
    /// If set, selects only the build with this ID.
    pub build: Option<String>,
    /// Whether to select only running builds.
    pub only_running: bool,
    /// Maximum number of finished builds, or `None` for no limit.
    pub limit: Option<u32>,
}

/// An update to a history record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Exempt the record from automatic removal.
    Pin,
    /// Allow automatic removal.
    Unpin,
    /// Delete the record.
    Remove,
}

impl From<BuildHistoryRequest> for Query {
    fn from(request: BuildHistoryRequest) -> Query {
        Query {
            build: Some(request.r#ref).filter(|build| !build.is_empty()),
            only_running: request.active_only,
            // Applying the limit before the client's filters would hide matching records.
            limit: u32::try_from(request.limit).ok().filter(|limit| *limit > 0 && request.filter.is_empty()),
        }
    }
}

impl From<Record> for BuildHistoryEvent {
    fn from(record: Record) -> BuildHistoryEvent {
        let number = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        let kind = if record.ended.is_some() { Type::Complete } else { Type::Started };
        let exporters = record.exporters.into_iter().map(|(r#type, attrs)| Exporter { r#type, attrs });
        let record = BuildHistoryRecord {
            r#ref: record.build,
            frontend: "dockerfile.v0".to_owned(),
            frontend_attrs: record.options,
            exporters: exporters.collect(),
            error: record.failure.map(|failure| failure.to_wire()),
            created_at: Some(moment(record.started)),
            completed_at: record.ended.map(moment),
            exporter_response: record.response,
            pinned: record.pinned,
            cached_steps: number(record.steps.cached),
            total_steps: number(record.steps.total),
            completed_steps: number(record.steps.completed),
            warnings: 0,
        };
        BuildHistoryEvent { r#type: kind.into(), record: Some(record) }
    }
}
