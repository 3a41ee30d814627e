//! Checks for new images behind an application's tags (docs/guides/image-updates.md).

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The image update settings of the application with the same name. A deployment writes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageUpdate {
    /// When the maintenance window opens, in the format of a job's schedule. If empty, new images are only
    /// reported.
    pub window: String,
    /// How long the window stays open, in seconds.
    pub duration_seconds: u32,
    /// The time zone of the window.
    pub zone: String,
    /// Whether the release records a snapshot, if the application has data.
    pub snapshot: bool,
}

impl Default for ImageUpdate {
    fn default() -> Self {
        Self { window: String::new(), duration_seconds: 3600, zone: "UTC".to_owned(), snapshot: true }
    }
}

/// The result of the latest check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageUpdateStatus {
    /// When the check began. Unset if a check is due at once.
    pub checked_at: Option<Time>,
    /// The number of the release whose images were checked.
    pub release: u64,
    /// The images that follow a tag, by service key.
    pub images: BTreeMap<String, CheckedImage>,
    /// Since when every check has failed for some tag.
    pub failing_since: Option<Time>,
    /// When a deployment was last attempted.
    pub attempted_at: Option<Time>,
    /// Why that deployment did not start. Empty if it did.
    pub error: String,
}

/// The image of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CheckedImage {
    /// The name and tag.
    pub tag: String,
    /// The digest in the release.
    pub current: String,
    /// The digest in the registry, if it is another one. Otherwise empty.
    pub available: String,
    /// Whether a release has had the available digest. It has then failed or was rolled back, and is not
    /// deployed automatically.
    pub was_deployed: bool,
    /// Why the tag could not be checked. Empty if it could.
    pub error: String,
}

impl Resource for ImageUpdate {
    const KIND: &'static str = "image-update";
    const DESCRIPTION: &'static str = "Checks for new images behind the tags of applications";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Service;
    type Spec = Self;
    type Status = ImageUpdateStatus;

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}
