//! Docker Engine API volume types.

use crate::nullable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The body of `POST /volumes/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeSpec {
    /// Volume name. If empty, a name is generated.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Volume driver: `local` or empty.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable")]
    pub driver_opts: BTreeMap<String, String>,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// A volume on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Volume {
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// Volume driver name.
    pub driver: String,
    /// User-defined key-value metadata.
    pub labels: Option<BTreeMap<String, String>>,
    /// Path of the volume's directory on the host.
    pub mountpoint: String,
    /// Volume name.
    pub name: String,
    /// Driver-specific options.
    pub options: Option<BTreeMap<String, String>>,
    /// Volume scope. Always `local`.
    pub scope: String,
}
