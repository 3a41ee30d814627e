//! The stored history. `gantry_planner::history` writes it.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::history::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A part of the history of one application, of one team's other services, or of the cluster. A page is
/// written and removed as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct HistoryPage {
    /// The events, which all have the same team and application.
    pub events: Vec<Event>,
}

impl Resource for HistoryPage {
    const KIND: &'static str = "history-page";
    const DESCRIPTION: &'static str = "The events that `gantry timeline` shows";
    // The timeline filters the events for other readers.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Swarm;
    type Spec = Self;
    type Status = ();

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}
