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
use std::collections::BTreeMap;
use std::fmt;

/// A secret (Docker API: `Secret`). The API never shows its data.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Secret {
    /// Id.
    #[serde(rename = "ID")]
    pub id: SecretId,
    /// Version.
    pub version: Version,
    /// When it was created in the store.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// When it last changed in the store.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Name, labels, data.
    pub spec: DataSpec,
}

/// A config (Docker API: `Config`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Config {
    /// Id.
    #[serde(rename = "ID")]
    pub id: ConfigId,
    /// Version.
    pub version: Version,
    /// When it was created in the store.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// When it last changed in the store.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Name, labels, data.
    pub spec: DataSpec,
}

/// The specification of a secret or config.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DataSpec {
    /// Unique name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The data in base64. Decoded, it has at most 500 KiB (secrets) or 1000 KiB (configs).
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
    /// The form of a content for the field `data`.
    pub fn encoded(content: &[u8]) -> String {
        STANDARD.encode(content)
    }

    /// The content; `None` if it is no base64.
    pub fn content(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.data).ok()
    }
}

/// Prints everything except the data, so that no log ever contains a secret.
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
