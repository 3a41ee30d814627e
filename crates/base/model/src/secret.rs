//! Secrets and configs of the cluster.

use crate::id::{ConfigId, SecretId};
use crate::list::Keyed;
use crate::service::{LogDriver as DriverRef, Version};
use crate::time::Time;
use crate::{empty_as_none, nullable};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A secret or config that is mounted as the file NAME in this directory also becomes the environment
/// variable NAME. The value is not stored in the container's configuration.
pub const ENVIRONMENT_DIR: &str = "/run/gantry/env/";

/// A secret (Docker API: `Secret`). The API never shows its data.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Secret {
    /// Secret ID.
    #[serde(rename = "ID")]
    pub id: SecretId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// The secret's name, labels and data.
    pub spec: DataSpec,
    /// The application that owns the secret. Only a deployment sets it.
    #[serde(rename = "GantryApplication", skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    /// Whether the managers generated the content. The application's data may depend on such a secret, so it
    /// is removed only together with the volumes.
    #[serde(rename = "GantryGenerated", skip_serializing_if = "crate::is_zero")]
    pub generated: bool,
    /// For a generated secret, the sources of the volume mounts that were deployed with it. The secret is not
    /// removed with its application while one of these volumes remains.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
}

/// A config (Docker API: `Config`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Config {
    /// Config ID.
    #[serde(rename = "ID")]
    pub id: ConfigId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// The config's name, labels and data.
    pub spec: DataSpec,
    /// The application that owns the config. Only a deployment sets it.
    #[serde(rename = "GantryApplication", skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
}

/// The spec of a secret or config.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DataSpec {
    /// Unique name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Base64-encoded data. The decoded size is limited to 500 KiB for secrets and 1000 KiB for configs.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub data: String,
    /// External driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<DriverRef>,
    /// Template driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<DriverRef>,
}

impl DataSpec {
    /// Encodes `content` as base64 for the `data` field.
    pub fn encoded(content: &[u8]) -> String {
        STANDARD.encode(content)
    }

    /// Returns the decoded data, or `None` if it is not valid base64.
    pub fn content(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.data).ok()
    }
}

/// Omits the data so that secrets never appear in logs.
impl fmt::Debug for DataSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataSpec")
            .field("name", &self.name)
            .field("labels", &self.labels)
            .finish_non_exhaustive()
    }
}

impl Keyed for Secret {
    type Key = SecretId;

    fn key(&self) -> SecretId {
        self.id.clone()
    }
}

impl Keyed for Config {
    type Key = ConfigId;

    fn key(&self) -> ConfigId {
        self.id.clone()
    }
}
