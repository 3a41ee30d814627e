//! The event stream, which has one JSON object per line.

use gantry_model::nullable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An event from `GET /events`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventMessage {
    /// Legacy copy of the action, for container and image events.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// Legacy copy of the actor ID, for container and image events.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Legacy copy of the image name, for container events.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// Object type: `container`, `image`, `network`, `volume`, `daemon`, `service`, `node`, `secret` or
    /// `config`.
    #[serde(rename = "Type")]
    pub r#type: String,
    /// Action that occurred, such as `start`.
    #[serde(rename = "Action")]
    pub action: String,
    /// Object that the event refers to.
    #[serde(rename = "Actor")]
    pub actor: EventActor,
    /// Event scope: `local` or `swarm`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scope: String,
    /// Unix timestamp in seconds.
    pub time: i64,
    /// Unix timestamp in nanoseconds.
    #[serde(rename = "timeNano")]
    pub time_nano: i64,
}

/// The object that an event refers to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventActor {
    /// Object ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Attributes such as the name, image, labels and exit code.
    #[serde(rename = "Attributes", deserialize_with = "nullable")]
    pub attributes: BTreeMap<String, String>,
}

impl EventMessage {
    /// Populates the legacy fields, which API 1.52 removed.
    pub fn with_legacy_keys(mut self) -> Self {
        if matches!(self.r#type.as_str(), "container" | "image") {
            self.status.clone_from(&self.action);
            self.id.clone_from(&self.actor.id);
            if self.r#type == "container" {
                self.from = self.actor.attributes.get("image").cloned().unwrap_or_default();
            }
        }
        self
    }
}
