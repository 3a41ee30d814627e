//! The history has a record of each build that runs or has ended. The backend keeps it, as long as it likes.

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

/// What is kept of a build. Its options are not printed, since people put passwords into build arguments.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The id that the client chose.
    pub build: String,
    /// Options as the client sent them.
    pub options: BTreeMap<String, String>,
    /// Kinds of the exporters with their attributes, in the client's words.
    pub exporters: Vec<(String, BTreeMap<String, String>)>,
    /// When it began.
    pub started: Timestamp,
    /// When it ended.
    pub ended: Option<Timestamp>,
    /// Why it failed.
    pub failure: Option<Failure>,
    /// What the client was answered.
    pub response: BTreeMap<String, String>,
    /// How many of its steps there were, had ended, and had been done before.
    pub steps: StepCounts,
    /// Whether it must not be removed by itself.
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

/// Numbers of steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StepCounts {
    /// All of them.
    pub total: u32,
    /// Those that ended.
    pub completed: u32,
    /// Those whose result was there already.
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

/// Which records a client wants. Clients also send filters, but apply those themselves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Query {
    /// One build.
    pub build: Option<String>,
    /// Only builds that have not ended.
    pub only_running: bool,
    /// At most so many that have ended.
    pub limit: Option<u32>,
}

/// What a client changes in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It must stay.
    Pin,
    /// It may go.
    Unpin,
    /// It goes now.
    Remove,
}

impl From<BuildHistoryRequest> for Query {
    fn from(request: BuildHistoryRequest) -> Query {
        Query {
            build: Some(request.r#ref).filter(|build| !build.is_empty()),
            only_running: request.active_only,
            // A limit before the client's filters would hide records that match.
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
